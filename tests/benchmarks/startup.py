"""Compare the CPU time of a `check` of one lock with that of importing its libraries."""

import argparse
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from tests.benchmarks.figures import Spread, ratios
from tests.benchmarks.jobs import CHECK, LONG, TTL_S, Job, run_job, run_python
from tests.benchmarks.scans import PREFIX
from tests.benchmarks.writes import take_locks
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

# `import google.protobuf` alone would load nothing but a version number.
IMPORTS = "import grpc, typer, google.protobuf.descriptor_pb2, sqlite3, msgspec"
JOB = Job("check", f"{CHECK} {LONG}", " locks={0};")


def main() -> None:
    """Print the CPU seconds of each, and the check's ratios to the others."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=21)
    parser.add_argument("--before", type=Path, help="another checkout, for the same rounds")
    args = parser.parse_args()
    checkouts = {"check": ROOT} | ({"check before": args.before} if args.before else {})
    cpu_s: dict[str, list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as directory, EtcdServer(Path(directory)) as server:
        take_locks(server.address, PREFIX, 1, TTL_S)
        for _ in range(args.rounds):
            cpu_s["imports"].append(run_python(ROOT, "-c", IMPORTS).cpu_s)
            for name, checkout in checkouts.items():
                usage = run_job(JOB, 1, checkout, server.address, Path(directory, name))
                cpu_s[name].append(usage.cpu_s)
    for name, series in cpu_s.items():
        sys.stdout.write(f"{name}: {Spread.of(series):.2f} s of CPU\n")
    for name, ratio in ratios(cpu_s, "check").items():
        sys.stdout.write(f"check / {name}: {ratio:.2f}\n")


if __name__ == "__main__":
    main()
