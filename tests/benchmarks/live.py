"""Benchmark the CPU usage of `lockdoctor watch` with many locks that are kept alive."""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from lockdoctor.demo.clients import LockClient, Mutex
from tests.benchmarks.scans import LOCKDOCTOR, PREFIX
from tests.support.etcd.servers import EtcdServer
from tests.support.terminal import ForegroundProcess

TTL_S = 60
"""The Go client's default TTL. Keepalives are sent every third of it."""


def main() -> None:
    """Acquire the locks, run `watch` on a terminal, and print its CPU utilization."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=1_000)
    parser.add_argument("--warm-up", type=float, default=60, help="seconds before the measurement")
    parser.add_argument("--seconds", type=float, default=60, help="of the measurement")
    args = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        EtcdServer(Path(directory)) as server,
        closing(LockClient(server.address)) as client,
    ):
        for number in range(args.locks):
            Mutex(client.open_session(TTL_S), b"%s%d" % (PREFIX, number)).enqueue()
        command = [LOCKDOCTOR, "watch", PREFIX.decode(), "--endpoints", server.address]
        with ForegroundProcess(
            [*command, "--history", f"{directory}/history"], columns=120, rows=40
        ) as screen:
            screen.wait_for(f"{args.locks:,} locks below")
            screen.read_for(args.warm_up)
            before = cpu_s(screen.process.pid)
            printed = screen.read_for(args.seconds)
            share = (cpu_s(screen.process.pid) - before) / args.seconds
            reports = set(re.findall(rb"\d\d:\d\d:\d\d  [\d,]+ locks", printed))
            sys.stdout.write(
                f"{args.locks:,} locks: {share:.1%} of a core,"
                f" a new report every {args.seconds / max(1, len(reports)):.1f} s\n"
            )


def cpu_s(pid: int) -> float:
    """Return a process's user and system CPU seconds so far. See proc(5)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    main()
