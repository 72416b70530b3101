"""
Scan again and again on a terminal, beside clients that write 200 times a second.

Each scan is typed as a person types it, and each must end with its report. `make test-real-life`
runs it.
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
"""Go's default: a scan takes some 42 s."""

AT_ONCE = 20


def main() -> int:
    """Print how many scans ended with a report, and what was wrong with the others."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("times", type=int, nargs="?", default=100, help="default: %(default)s")
    times = parser.parse_args().times
    binary, began_at = find_etcd(), time.monotonic()
    with tempfile.TemporaryDirectory() as folder, Scene(Path(folder), binary, ttl_s=TTL_S) as scene:
        faults = scans(scene, times, AT_ONCE)
    took_s = time.monotonic() - began_at
    beside = f"beside {WRITES_PER_S} writes a second to etcd {version_of(binary)}"
    right = f"{times - len(faults)} of {times} were right, {took_s:.0f} s"
    say(*faults, f"lockdoctor scan {PREFIX}, {beside}: {right}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
