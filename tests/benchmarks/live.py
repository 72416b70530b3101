"""How much CPU `lockdoctor watch` takes while it shows many renewed locks."""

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
"""Go's default. The client renews after a third of it."""


def main() -> None:
    """Take the locks, watch them on a terminal, and print the CPU by the time."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=1_000)
    parser.add_argument("--warm-up", type=float, default=60, help="seconds before the measurement")
    parser.add_argument("--seconds", type=float, default=60, help="of the measurement")
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as name,
        EtcdServer(Path(name)) as server,
        closing(LockClient(server.address)) as client,
    ):
        for number in range(given.locks):
            Mutex(client.open_session(TTL_S), b"%s%d" % (PREFIX, number)).enqueue()
        command = [LOCKDOCTOR, "watch", PREFIX.decode(), "--endpoints", server.address]
        with ForegroundProcess(
            [*command, "--history", f"{name}/history"], columns=120, rows=40
        ) as screen:
            screen.wait_for(f"{given.locks:,} locks below")
            screen.read_for(given.warm_up)
            before = cpu_s(screen.process.pid)
            printed = screen.read_for(given.seconds)
            share = (cpu_s(screen.process.pid) - before) / given.seconds
            reports = set(re.findall(rb"\d\d:\d\d:\d\d  [\d,]+ locks", printed))
            sys.stdout.write(
                f"{given.locks:,} locks: {share:.1%} of a core,"
                f" a new report every {given.seconds / max(1, len(reports)):.1f} s\n"
            )


def cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process until now, user and kernel. Source: proc(5)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    main()
