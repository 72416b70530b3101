"""
Run and interrupt each read-only command against old and new etcd releases and their proxies.

Before that, scan repeatedly on a terminal with the default flags, beside writers.
"""

import argparse
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from lockdoctor.etcd.local_server import find_etcd
from tests.e2e.real_life.examine import every_command, scans
from tests.e2e.real_life.scene import WRITES_PER_S, open_scene
from tests.integration.etcd_matrix import (
    NotHereError,
    built,
    from_conda_forge,
    installed,
    say,
    version_of,
)
from tests.support.go_programs import BuildError, NoGoError

TTL_S = 10
DEFAULT_TTL_S = 60
"""That of a Go session. A scan then takes about 42s."""
SCANS_AT_ONCE = 20
CUTS = 20
"""Interruptions per command."""


def old_release(line: str) -> Path:
    """Return a release whose proxy panics on calls that later ones reject, or the installed one."""
    try:
        return from_conda_forge("3.4.16")
    except NotHereError:
        return installed(line)


RELEASES: dict[str, Callable[[str], Path]] = {
    "3.4": old_release,
    "3.5.1": installed,  # crashes when a read-only transaction is canceled
    "3.5.6": built,  # also crashes if that transaction takes over 100ms
    "3.6": built,
    "3.7": built,
}


def scan_often(times: int) -> bool:
    """Print the faults of these scans, and return whether each ended with a true report."""
    with open_scene(find_etcd(), ttl_s=DEFAULT_TTL_S) as scene:
        faults = scans(scene, times, SCANS_AT_ONCE)
    say(*faults, f"{times - len(faults)} of {times} scans were right at {WRITES_PER_S} writes/s")
    return not faults


def main() -> int:
    """Test every release. Return 1 on any failure, or if a release is missing in CI."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cuts", type=int, default=CUTS, help="of each command (%(default)s)")
    parser.add_argument("--scans", type=int, default=100, help="beside writers (%(default)s)")
    parser.add_argument("releases", nargs="*", help=f"some of {', '.join(RELEASES)}")
    args = parser.parse_args()
    cuts = args.cuts
    scans_passed = scan_often(args.scans)
    rows, missing = [], []
    for release in args.releases or RELEASES:
        try:
            binary = RELEASES[release](release)
        except (NotHereError, NoGoError, BuildError) as error:
            missing.append(f"etcd {release} is missing: {error}")
            continue
        with ThreadPoolExecutor() as pool:
            row = (version_of(binary), *pool.map(partial(outcome, binary, cuts), (False, True)))
        say(" | ".join(row))
        rows.append(row)
    if missing:
        say(*missing)
    all_passed = scans_passed and all(cell == PASSED for _, *cells in rows for cell in cells)
    return 0 if all_passed and not (missing and os.environ.get("CI")) else 1


PASSED = "lives, report each time"


def outcome(binary: Path, cuts: int, has_proxy: bool) -> str:  # noqa: FBT001  # is mapped
    """Run all commands against one server, and return the success text or the first failure."""
    with open_scene(binary, ttl_s=TTL_S, has_proxy=has_proxy) as scene:
        faults = every_command(scene, cuts)
    if faults:
        say(*faults)
    return faults[0].partition("\n")[0] if faults else PASSED


if __name__ == "__main__":
    sys.exit(main())
