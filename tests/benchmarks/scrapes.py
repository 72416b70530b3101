"""How much CPU the scrapes of Prometheus take of `lockdoctor serve`, beside its watch."""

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
    """Take the locks, serve them, and print the CPU without scrapes and with them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=1_000)
    parser.add_argument("--rate", type=float, default=50, help="scrapes a second")
    parser.add_argument("--seconds", type=float, default=60, help="of each measurement")
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as name,
        EtcdServer(Path(name)) as server,
        closing(LockClient(server.address)) as client,
    ):
        for number in range(given.locks):
            Mutex(client.open_session(TTL_S), b"%s%d" % (PREFIX, number)).enqueue()
        words = ["--endpoints", server.address, "--history", f"{name}/history"]
        serving = subprocess.Popen(
            [LOCKDOCTOR, "serve", PREFIX.decode(), "--listen=127.0.0.1:0", *words],
            stderr=subprocess.PIPE,
            text=True,
        )
        assert serving.stderr is not None
        address = re.sub(r".*//|/\n", "", serving.stderr.readline())
        time.sleep(TTL_S)  # until every lease was seen to be renewed
        alone, _ = measured(serving.pid, address, given.seconds, rate=0)
        scraped, scrapes = measured(serving.pid, address, given.seconds, rate=given.rate)
        serving.terminate()
        serving.wait()
    sys.stdout.write(
        f"{given.locks:,} locks: {alone:.1%} of a core alone, {scraped:.1%} with"
        f" {scrapes / given.seconds:.0f} scrapes a second\n"
    )


def measured(pid: int, address: str, seconds: float, *, rate: float) -> tuple[float, int]:
    """Return the CPU as a share of a core, and the number of scrapes that were answered."""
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
