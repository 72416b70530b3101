"""
Scan repeatedly on a terminal while clients write 200 times a second.

Every scan uses the default flags and must end with a report. `make test-real-life` runs this.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from lockdoctor.etcd.local_server import find_etcd
from tests.e2e.real_life.examine import scans
from tests.e2e.real_life.scene import PREFIX, WRITES_PER_S, Scene
from tests.integration.etcd_matrix import say, version_of

TTL_S = 60
"""The default TTL of a Go session. A scan then takes about 42s."""

AT_ONCE = 20


def main() -> int:
    """Print how many scans ended with a report, and the faults of the others."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("times", type=int, nargs="?", default=100, help="default: %(default)s")
    times = parser.parse_args().times
    binary, began_at = find_etcd(), time.monotonic()
    with (
        tempfile.TemporaryDirectory() as directory,
        Scene(Path(directory), binary, ttl_s=TTL_S) as scene,
    ):
        faults = scans(scene, times, AT_ONCE)
    took_s = time.monotonic() - began_at
    workload = f"beside {WRITES_PER_S} writes a second to etcd {version_of(binary)}"
    summary = f"{times - len(faults)} of {times} were right, {took_s:.0f} s"
    say(*faults, f"lockdoctor scan {PREFIX}, {workload}: {summary}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
