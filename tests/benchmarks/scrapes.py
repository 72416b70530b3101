"""Benchmark the CPU that Prometheus scrapes add to `lockdoctor serve`."""

from __future__ import annotations

import argparse
import http.client
import re
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from lockdoctor.demo.clients import LockClient, Mutex
from tests.benchmarks.live import TTL_S, cpu_s
from tests.benchmarks.scans import LOCKDOCTOR, PREFIX
from tests.support.etcd.servers import EtcdServer


def main() -> None:
    """Acquire the locks, run `serve`, and print its CPU usage without and with scrapes."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=1_000)
    parser.add_argument("--rate", type=float, default=50, help="scrapes a second")
    parser.add_argument("--seconds", type=float, default=60, help="of each measurement")
    args = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        EtcdServer(Path(directory)) as server,
        closing(LockClient(server.address)) as client,
    ):
        for number in range(args.locks):
            Mutex(client.open_session(TTL_S), b"%s%d" % (PREFIX, number)).enqueue()
        flags = ["--endpoints", server.address, "--history", f"{directory}/history"]
        serving = subprocess.Popen(
            [LOCKDOCTOR, "serve", PREFIX.decode(), "--listen=127.0.0.1:0", *flags],
            stderr=subprocess.PIPE,
            text=True,
        )
        assert serving.stderr is not None
        address = re.sub(r".*//|/\n", "", serving.stderr.readline())
        time.sleep(TTL_S)  # wait until every lease has shown a renewal
        alone, _ = measured(serving.pid, address, args.seconds, rate=0)
        scraped, scrapes = measured(serving.pid, address, args.seconds, rate=args.rate)
        serving.terminate()
        serving.wait()
    sys.stdout.write(
        f"{args.locks:,} locks: {alone:.1%} of a core alone, {scraped:.1%} with"
        f" {scrapes / args.seconds:.0f} scrapes a second\n"
    )


def measured(pid: int, address: str, seconds: float, *, rate: float) -> tuple[float, int]:
    """Return CPU usage as a fraction of one core, and the number of completed scrapes."""
    connection = http.client.HTTPConnection(address, timeout=60)
    began, before, scrapes = time.monotonic(), cpu_s(pid), 0
    while (passed_s := time.monotonic() - began) < seconds:
        if scrapes < passed_s * rate:
            connection.request("GET", "/metrics")
            connection.getresponse().read()
            scrapes += 1
        else:
            time.sleep(0.005)
    connection.close()
    return (cpu_s(pid) - before) / (time.monotonic() - began), scrapes


if __name__ == "__main__":
    main()
