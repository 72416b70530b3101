"""
Soak test: runs `lockdoctor serve` beside known clients while scraping it like Prometheus.

Every finding must belong to a leaking client, every leak must be reported in time, and memory must
be stable after the first third of the run. Run it with `make soak`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.benchmarks.usage import cpu_s
from tests.benchmarks.writes import take_locks
from tests.integration.etcd_matrix import LINES, say
from tests.simulation.real import LIMIT_S, PREFIX, SETTLES_S, World
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import build
from tests.support.lock_clients import eventually

ASK_EVERY_S = 5.0
LOAD_TTL_S = 300
"""TTL of the background locks. When they expire, the same number is acquired again."""

LATE_S = 15
"""Allowed extra delay: a busy host analyzes thousands of locks less than once a second."""

MAX_GROWTH = 1.25
"""
Maximum ratio of the final memory use to that after the first third of the run.

Some growth is expected: one client leaks a session per second, and the server tracks them all.
"""

PAGE_BYTES = 4096


@dataclass
class Soak:
    """The findings, errors and resource use of a soak run."""

    asked: int = 0
    findings: int = 0
    false: list[str] = field(default_factory=list)
    missed_at: list[float] = field(default_factory=list)
    """The leak's age at each report that should have included it but did not."""
    reported: int = 0
    memory_mb: list[float] = field(default_factory=list)
    cpu_share: float = 0.0

    @property
    def growth(self) -> float:
        """Return the ratio of the final memory use to that after the first third."""
        third, last = len(self.memory_mb) // 3, max(len(self.memory_mb) // 10, 1)
        early = sorted(self.memory_mb[third : third + last])
        late = sorted(self.memory_mb[-last:])
        return late[len(late) // 2] / early[len(early) // 2]

    @property
    def is_right(self) -> bool:
        """Return whether all findings were true, the leak was reported and memory was stable."""
        return (
            bool(self.reported) and not (self.false or self.missed_at) and self.growth <= MAX_GROWTH
        )

    def analyze(self, world: World, report: dict[str, Any], age_s: float) -> None:
        """Check one report against the truth. `age_s` is the leak's age at that time."""
        self.asked += 1
        verdicts = {finding["verdict"] for finding in report["findings"]}
        self.findings += len(report["findings"])
        self.false += [
            f"after {age_s:.0f} s, of no leak:"
            f" {sorted({*finding['leases']} - world.leaked_leases)}: {json.dumps(finding)[:600]}"
            for finding in report["findings"]
            if not world.is_true(finding)
        ]
        if "leaked-lock" in verdicts:
            self.reported += 1
        elif age_s > SETTLES_S + LATE_S:
            self.missed_at.append(round(age_s))


def run_soak(minutes: float, locks: int, directory: Path) -> Soak:
    """Run the server and query it every few seconds."""
    soak = Soak()
    with EtcdServer(directory / "etcd", binary=LINES["3.5"]("3.5")) as server:
        with contextlib.ExitStack() as stack:
            world = World(server, build("lockclient"), stack)
            log = stack.enter_context((directory / "log").open("w+"))
            args = ["serve", PREFIX, "--listen=127.0.0.1:0", f"--max-hold={LIMIT_S}s"]
            args += ["--endpoints", server.address, "--history", str(directory / "history.sqlite3")]
            process = subprocess.Popen([sys.executable, "-m", "lockdoctor", *args], stderr=log)
            stack.callback(process.wait)
            stack.callback(process.terminate)
            url = eventually(
                lambda: re.findall(r"http://\S+:\d+", (directory / "log").read_text()), within_s=60
            )[0]
            eventually(lambda: _is_ready(url), within_s=60)
            began = loaded = time.monotonic()
            take_locks(server.address, PREFIX.encode() + b"load-", locks, LOAD_TTL_S)
            while (now := time.monotonic()) < began + minutes * 60:
                if now > loaded + LOAD_TTL_S:
                    loaded = now
                    take_locks(server.address, PREFIX.encode() + b"load-", locks, LOAD_TTL_S)
                _get(f"{url}/metrics")
                _get(f"{url}/")
                report, age_s = _get(f"{url}/api/v1/report"), time.monotonic() - world.leaked_at
                time.sleep(ASK_EVERY_S)  # let the clients log their earlier events
                soak.analyze(world, json.loads(report), age_s)
                soak.memory_mb.append(_memory_mb(process.pid))
            soak.cpu_share = cpu_s(process.pid) / (time.monotonic() - began)
        say((directory / "log").read_text())
    return soak


def _is_ready(url: str) -> bool:
    with contextlib.suppress(urllib.error.HTTPError):
        return bool(_get(f"{url}/-/ready"))
    return False


def _get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=60) as response:  # noqa: S310  # our own server
        text: str = response.read().decode()
        return text


def _memory_mb(pid: int) -> float:
    """Return the resident memory. Source: /proc/PID/statm in proc(5)."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * PAGE_BYTES / 1e6


def main() -> int:
    """Run the soak test. Return 1 on a false finding, a missed leak or memory growth."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=40.0)
    parser.add_argument("--locks", type=int, default=2000, help="beside those of the clients")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        soak = run_soak(options.minutes, options.locks, Path(directory))
    say(
        f"{soak.asked} reports with {soak.findings} findings: {len(soak.false)} false; the leak was"
        f" reported {soak.reported} times, and missed after {soak.missed_at} s;"
        f" {soak.memory_mb[-1]:.0f} MB, {soak.growth:.2f} times as much as after a third;"
        f" {soak.cpu_share:.1%} of a core",
        *soak.false[:10],
    )
    return 0 if soak.is_right else 1


if __name__ == "__main__":
    sys.exit(main())
