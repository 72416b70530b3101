"""
Run and cut off each command that only reads, on old and new releases of etcd and their proxies.

`make test-real-life` runs it, and writes the table in docs/installing.md. CI cuts off less often.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from release.tables import ROOT, write_table
from tests.e2e.real_life.examine import every_command
from tests.e2e.real_life.scene import Scene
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
CUTS = 20
"""The number for the table, which less runs do not write."""


def old(line: str) -> Path:
    """Find a release whose proxy panics at calls that later ones refuse, or the next best."""
    try:
        return from_conda_forge("3.4.16")
    except NotHereError:
        return installed(line)


RELEASES: dict[str, Callable[[str], Path]] = {
    "3.4": old,
    "3.5.1": installed,  # ends when a transaction that only reads is cut off
    "3.5.6": built,  # does so if that takes over 100 ms
    "3.6": built,
    "3.7": built,
}


def main() -> int:
    """Run all of it; return 1 where something is wrong, or where CI lacks a release."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cuts", type=int, default=CUTS, help="of each command (%(default)s)")
    parser.add_argument("releases", nargs="*", help=f"some of {', '.join(RELEASES)}")
    given = parser.parse_args()
    cuts = given.cuts
    rows, missing = [], []
    for release in given.releases or RELEASES:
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
    if cuts >= CUTS and not (missing or given.releases):
        header = ("etcd", "directly", "through its gRPC proxy")
        write_table(ROOT / "docs" / "installing.md", "make test-real-life", header, rows)
    is_right = all(cell == RIGHT for _, *cells in rows for cell in cells)
    return 0 if is_right and not (missing and os.environ.get("CI")) else 1


RIGHT = "lives, report each time"


def outcome(binary: Path, cuts: int, has_proxy: bool) -> str:  # noqa: FBT001  # is mapped
    """Return what came of the runs on one server: right, or the first fault."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Scene(Path(folder), binary, ttl_s=TTL_S, has_proxy=has_proxy) as scene,
    ):
        faults = every_command(scene, cuts)
    if faults:
        say(*faults)
    return faults[0].partition("\n")[0].replace("|", "\\|") if faults else RIGHT


if __name__ == "__main__":
    sys.exit(main())
