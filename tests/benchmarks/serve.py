"""
Measure the CPU time of `serve` beside many locks, while a finding opens every second.

Each finding asks for an early save of the history, so this is the worst case for those saves. All
checkouts watch one etcd at the same time, so other load on the machine affects them alike.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from lockdoctor.commands.demo.clients import LockClient
from lockdoctor.scan.continuous_scan import RUN_DURATION_S
from tests.benchmarks.usage import BenchError, cpu_s
from tests.benchmarks.writes import leak_locks, take_locks
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

TTL_S = 36_000
"""A TTL long enough for the other locks to survive without keepalives."""
SCRAPE_INTERVAL_S = 15
CONFIG = """
[[prefix]]
prefix = "/bench/"

[[lock]]
pattern = "/bench/leaks/*"
max_hold = "5s"
"""


@contextmanager
def serving(
    checkout: Path, endpoint: str, config: Path, history: Path
) -> Iterator[tuple[int, str]]:
    """Run a checkout's `serve` during the block, and return its PID and URL."""
    files = ("--config", str(config), "--history", str(history))
    flags = ("--endpoints", endpoint, "--listen", "127.0.0.1:0", "--max-ttl", f"{TTL_S}s", *files)
    command = [sys.executable, "-m", "lockdoctor", "serve", *flags]  # -m imports from the cwd
    with subprocess.Popen(command, cwd=checkout, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            line = process.stderr.readline()
            if not (url := re.search(r"http://\S+/", line)):
                raise BenchError(f"{checkout} did not start: {line}")
            yield process.pid, url[0]
        finally:
            process.terminate()


def _get(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=120) as response:  # noqa: S310  # our own server
        body: bytes = response.read()
        return body


def measure(checkouts: Sequence[Path], size: int, seconds: int) -> list[float]:
    """Return the CPU seconds of each checkout, from its start."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        endpoint = stack.enter_context(EtcdServer(directory)).address
        take_locks(endpoint, b"/bench/held/", size, TTL_S)
        client = stack.enter_context(closing(LockClient(endpoint)))
        (config := directory / "lockdoctor.toml").write_text(CONFIG)
        servers = [
            stack.enter_context(serving(checkout, endpoint, config, directory / f"history{number}"))
            for number, checkout in enumerate(checkouts)
        ]
        began_at = time.monotonic()
        for second in range(1, seconds + 1):
            leak_locks(endpoint, b"/bench/leaks/%d-" % second, 1, client.open_session(60).lease_id)
            for _, url in servers if second % SCRAPE_INTERVAL_S == 0 else ():
                _get(f"{url}metrics")
            time.sleep(max(0.0, began_at + second - time.monotonic()))
        used_s = [cpu_s(pid) for pid, _ in servers]
        for checkout, (_, url) in zip(checkouts, servers, strict=True):
            findings = json.loads(_get(f"{url}api/v1/report"))["findings"]
            if not seconds / 2 <= len(findings) <= seconds:
                raise BenchError(
                    f"{checkout} reported {len(findings)} findings for {seconds} leaks"
                )
        return used_s


def main() -> None:
    """Print each checkout's CPU time, and its ratio to that of the first."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkouts", nargs="*", type=Path, default=[ROOT], help="source trees")
    parser.add_argument("--size", type=int, default=10_000, help="number of locks")
    parser.add_argument("--seconds", type=int, default=int(RUN_DURATION_S) + 60)
    arguments = parser.parse_args()
    used_s = measure(arguments.checkouts, arguments.size, arguments.seconds)
    for checkout, own_s in zip(arguments.checkouts, used_s, strict=True):
        sys.stdout.write(f"{own_s:7.1f}s of CPU  {own_s / used_s[0]:5.2f}x  {checkout}\n")


if __name__ == "__main__":
    main()
