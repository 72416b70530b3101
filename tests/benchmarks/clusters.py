"""Benchmark `check --all-clusters` over many clusters, each with its own etcd."""

from __future__ import annotations

import argparse
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from tests.benchmarks.scans import EXAMINED, LOCKDOCTOR, PREFIX, TIMEOUT
from tests.benchmarks.usage import measured
from tests.benchmarks.writes import take_locks
from tests.support.etcd.servers import EtcdServer


def main() -> None:
    """Start the servers, then time three checks, the first with an empty history."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clusters", type=int, default=50)
    parser.add_argument("--locks", type=int, default=1_000, help="in each cluster")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, ExitStack() as servers:
        directory = Path(name)
        config = directory / "lockdoctor.toml"
        with config.open("w") as file:
            for number in range(args.clusters):
                server = servers.enter_context(EtcdServer(directory / f"etcd-{number}"))
                take_locks(server.address, PREFIX, args.locks)
                file.write(f'[clusters.c{number}]\nendpoints = ["{server.address}"]\n')
        command = [LOCKDOCTOR, "check", "--all-clusters", PREFIX.decode(), "--config", str(config)]
        command += ["--timeout", TIMEOUT, "--history", str(directory / "history.sqlite3")]
        for run in ("first check", "second check", "third check"):
            usage = measured(command, statuses=EXAMINED)
            took = f"{usage.seconds:.1f} s, {usage.cpu_s:.1f} s of CPU, {usage.peak_mb:.0f} MB"
            sys.stdout.write(f"{run}: {took}: {usage.output.partition(' | ')[0]}\n")


if __name__ == "__main__":
    main()
