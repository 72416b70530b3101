"""
Soak test: runs `serve`, `check` and `revoke --dry-run` beside known clients, on real etcd releases.

Every finding and planned target must belong to a leaking client, every leak must be reported in
time, and the server's memory must be stable after the first third of the run.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.benchmarks.usage import cpu_s
from tests.benchmarks.writes import take_locks
from tests.integration.etcd_matrix import LINES, NotHereError, say, version_of
from tests.simulation.real_clients import LIMIT_S, PREFIX, SETTLES_S, TTL_S, World
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import BuildError, NoGoError, build
from tests.support.lock_clients import eventually, python_lock

PROGRAM = (sys.executable, "-m", "lockdoctor")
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

    counts: Counter[str] = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)
    memory_mb: list[float] = field(default_factory=list)
    cpu_share: float = 0.0

    @property
    def growth(self) -> float:
        """Return the ratio of the final memory use to that after the first third."""
        third, last = len(self.memory_mb) // 3, max(len(self.memory_mb) // 10, 1)
        early = sorted(self.memory_mb[third : third + last])
        late = sorted(self.memory_mb[-last:])
        return late[len(late) // 2] / early[len(early) // 2]

    def judge_report(self, world: World, command: str, report: Any, *, is_due: bool) -> None:
        """Check one report against the truth. If `is_due`, it must have the leak."""
        findings = report["findings"]
        self.counts.update({"reports": 1, "findings": len(findings)})
        false = (finding for finding in findings if not world.is_true(finding))
        self.problems += [f"{command}: false: {json.dumps(finding)[:600]}" for finding in false]
        if is_due:
            self.counts[f"due in {command}"] += 1
            if not any(finding["verdict"] == "leaked-lock" for finding in findings):
                self.problems.append(f"{command}: report {self.counts['reports']} missed the leak")

    def judge_plan(self, world: World, document: Any) -> None:
        """Check that a plan has only leaked leases."""
        for target in document["plan"]["targets"]:
            self.counts["targets"] += 1
            if target["lease"] not in world.leaked_leases:
                self.problems.append(f"revoke: wrong: {json.dumps(target)[:600]}")

    def conclude(self) -> None:
        """Add the problems that only the whole run shows."""
        if not (self.counts["due in serve"] and self.counts["targets"]):
            self.problems.append("the leak was never due, or never planned")
        if self.growth > MAX_GROWTH:
            self.problems.append("serve's memory keeps growing")


def run_soak(binary: Path, minutes: float, locks: int, directory: Path) -> Soak:
    """Query the server and run a check every few seconds."""
    soak = Soak()
    with EtcdServer(directory / "etcd", binary=binary) as server, contextlib.ExitStack() as stack:
        world = World(server, build("lockclient"), stack)
        flags = ["--prefix", PREFIX, f"--max-hold={LIMIT_S}s", "--endpoints", server.address]
        pid, url = stack.enter_context(_serve(flags, directory))
        # With a history of their own, the checks cannot lean on the server's samples.
        flags += ["--format", "json", "--history", str(directory / "check.sqlite3")]
        began = load_at = time.monotonic()
        for number in itertools.count():
            if (now := time.monotonic()) >= began + minutes * 60:
                break
            if now >= load_at:
                load_at = now + LOAD_TTL_S
                take_locks(server.address, PREFIX.encode() + b"load-", locks, LOAD_TTL_S)
            crash = world.crash() if number % 7 == 3 else contextlib.nullcontext()  # now and then
            with crash, python_lock(server.address, f"soak-{number}", ttl=TTL_S) as python:
                python.wait_for("locked")
                checked = _run_json("check", *flags)
            _get(f"{url}/metrics")
            _get(f"{url}/")
            served = json.loads(_get(f"{url}/api/v1/report"))
            time.sleep(ASK_EVERY_S)  # let the clients log their earlier events
            soak.judge_report(world, "check", checked, is_due=now - began > SETTLES_S)
            soak.judge_report(world, "serve", served, is_due=now - began > SETTLES_S + LATE_S)
            if number % 10 == 9:  # a plan takes longer than a check
                soak.judge_plan(world, _run_json("revoke", "--dry-run", *flags))
            soak.memory_mb.append(_memory_mb(pid))
        soak.cpu_share = cpu_s(pid) / (time.monotonic() - began)
    soak.conclude()
    return soak


@contextlib.contextmanager
def _serve(flags: list[str], directory: Path) -> Iterator[tuple[int, str]]:
    """Run `serve`, and yield its process ID and URL once it is ready."""
    log, history = directory / "log", directory / "serve.sqlite3"
    command = [*PROGRAM, "serve", "--listen=127.0.0.1:0", f"--history={history}", *flags]
    with log.open("w") as errors, subprocess.Popen(command, stderr=errors) as process:
        try:
            url = eventually(lambda: re.findall(r"http://\S+:\d+", log.read_text()), within_s=60)[0]
            eventually(lambda: _is_ready(url), within_s=60)
            yield process.pid, url
        finally:
            process.terminate()
            say(log.read_text())


def _run_json(*args: str) -> Any:
    return json.loads(subprocess.run([*PROGRAM, *args], capture_output=True, check=False).stdout)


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
    """Run the soak test. Return 1 on a false finding or target, a missed leak or memory growth."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=40.0, help="for each etcd")
    parser.add_argument("--lines", nargs="+", default=["3.4", "3.5", "3.6"])
    parser.add_argument("--locks", type=int, default=2000, help="beside those of the clients")
    options = parser.parse_args()
    soaks = []
    for line in options.lines:
        try:
            binary = LINES[line](line)
        except (NotHereError, NoGoError, BuildError) as error:
            say(f"etcd {line} is left out: {error}")
            continue
        with tempfile.TemporaryDirectory() as directory:
            soak = run_soak(binary, options.minutes, options.locks, Path(directory))
        soaks.append(soak)
        counts = ", ".join(f"{count} {name}" for name, count in soak.counts.items())
        say(
            f"etcd {version_of(binary)}: {counts}; {len(soak.problems)} problems. serve used"
            f" {soak.memory_mb[-1]:.0f} MB, {soak.growth:.2f} times as much as after a third,"
            f" and {soak.cpu_share:.1%} of a core.",
            *soak.problems[:10],
        )
    return 0 if soaks and not any(soak.problems for soak in soaks) else 1


if __name__ == "__main__":
    sys.exit(main())
