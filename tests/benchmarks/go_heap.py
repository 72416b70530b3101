"""
Measure the CPU time of `scan --local` on Go processes: small, of 1 GB, of 50,000 goroutines.

Usage: python -m tests.benchmarks.go_heap [CHECKOUT...]

The checkouts take turns, so other load on the machine affects them alike.
"""

import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.benchmarks.scans import EXAMINED
from tests.benchmarks.usage import BenchError, measured
from tests.support.etcd.servers import EtcdServer
from tests.support.processes import programs

ROUNDS = 3

WITHOUT_TIME_LIMITS = """
from lockdoctor.cli.main import run
from lockdoctor.processes.local import local_source as source
source.PROCESS_TIMEOUT_S = source.SESSIONS_TIMEOUT_S = source.TOTAL_TIMEOUT_S = 600
run()
"""
"""On a busy machine, a search that ran out of time would look cheap."""


def measure_scan(checkout: str, endpoint: str, pid: int) -> float:
    """Return the CPU seconds of one scan. It has no window, which would only add to both sides."""
    command = [
        "env",
        "-C",
        checkout,
        sys.executable,
        "-c",
        WITHOUT_TIME_LIMITS,
        "scan",
        "/sessions/",
    ]
    command += [f"--endpoints={endpoint}", "--no-history", "--window=0", "--timeout=10m"]
    usage = measured([*command, "--local", "-o", "json"], statuses=EXAMINED)
    report = json.loads(usage.output)
    if not any(found["pid"] == pid and found["leases"] for found in report["local_processes"]):
        raise BenchError(f"{checkout} did not find the process: {report['unseen']}")
    return usage.cpu_s


def measure_mode(mode: str, checkouts: Sequence[str]) -> list[float]:
    """Return each checkout's median CPU seconds for a mode of tests/support/clients/sessions."""
    with (
        tempfile.TemporaryDirectory() as directory,
        EtcdServer(Path(directory)) as etcd,
        subprocess.Popen([programs.sessions(), etcd.endpoint, mode], stdout=subprocess.PIPE) as app,
    ):
        try:
            assert app.stdout is not None
            next(line for line in app.stdout if b'"ready"' in line)
            rounds = [
                [measure_scan(checkout, etcd.endpoint, app.pid) for checkout in checkouts]
                for _ in range(ROUNDS)
            ]
        finally:
            app.kill()
    return [statistics.median(times) for times in zip(*rounds, strict=True)]


def main() -> None:
    """Print one line for each size and checkout."""
    checkouts = sys.argv[1:] or ["."]
    for mode in ("calm", "large", "crowd"):
        for checkout, cpu_s in zip(checkouts, measure_mode(mode, checkouts), strict=True):
            print(f"{mode:6} {cpu_s:5.2f} CPU seconds  {checkout}", flush=True)  # noqa: T201


if __name__ == "__main__":
    main()
