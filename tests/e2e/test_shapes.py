"""
Every command beside services of random shapes, on Go's own client.

This is a sample of what tests/simulation/shapes.py draws. All services of a test share one etcd,
so that one run of a command covers them all.
"""

import contextlib
import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.request
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S
from tests.e2e.verdict_table.launcher import Launcher, start_launcher
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import NoGoError, build
from tests.support.lock_clients import LockClientProcess
from tests.support.shapes import EXPORT, LEDGER, Shape, draw_shape
from tests.support.terminal import ForegroundProcess

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow]

SEEDS = (0, 2, 4, 7, 9)
"""Together they have every kind of session, lock and call, and fewer sessions than a pile-up."""
SHAPES = (Shape(), *(draw_shape(Random(seed)) for seed in SEEDS))  # noqa: S311  # no secret
LEAKS = (EXPORT, LEDGER, EXPORT, LEDGER, LEDGER, EXPORT)
LEAKED = {f"/s{number}/{leak}" for number, leak in enumerate(LEAKS)}

TTL_S = 20
"""A busy machine would have to stall for a third of this to give a brief hold two keepalives."""
JOB_S = 0.4
CHECKS_MIN = (0, 5, 16, 65)
"""Cron's clock: before and after the 10m at which blocking warns, and the 1h of a suspect."""
BETWEEN_CHECKS_S = 10
"""In real time. A hold that two checks saw would seem to have lasted for minutes."""
WITHIN_S = 60
LIMIT = "--max-hold=20s"
"""`serve` has no clock to advance, so only a limit makes it report a leak in time."""
ALARMS = re.compile(r"deadlock|blocking|suspect|leaked|pile-up")
"""What the screen of `watch` says of findings."""

type Seen = dict[str, list[set[str]]]
"""For each command, what each of its reports accused; for `watch`, the alarms on its screen."""


class QuickEtcd(EtcdServer):
    waits_for_disk = False  # other tests' writes would make the holds long


def start_service(binary: Path, endpoint: str, number: int, shape: Shape) -> LockClientProcess:
    flags = {**asdict(shape), "endpoint": endpoint, "prefix": f"/s{number}/", "ttl": TTL_S}
    flags["hold"] = f"{min(JOB_S, shape.max_job_s)}s"
    command = [str(binary), *(f"-{name}={value}" for name, value in flags.items())]
    return LockClientProcess(command, read=lambda line: {"event": line})


def list_accused(report: dict[str, Any]) -> set[str]:
    """Return the locks with a finding, and the verdict of each finding that is about no lock."""
    locks = {lock["name"] for lock in report["locks"] if lock["severity"] != "ok"}
    return locks | {found["lock"] or found["verdict"] for found in report["findings"]}


@contextlib.contextmanager
def serving(flags: Sequence[str]) -> Iterator[str]:
    """Start `serve`, and yield the URL of its report."""
    command = [*PROGRAM, "serve", "--listen=127.0.0.1:0", *flags]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            started = next(line for line in process.stderr if "Serving" in line)
            yield re.findall(r"http://\S+:\d+", started)[0] + "/api/v1/report"
        finally:
            process.kill()


def read_served(url: str) -> dict[str, Any] | None:
    try:
        with urllib.request.urlopen(url, timeout=WITHIN_S) as response:  # noqa: S310  # our own server
            return dict(json.load(response))
    except urllib.error.HTTPError as error:  # before the first report
        error.close()
        return None


@dataclass
class Observer:
    """Runs all commands beside the services of one etcd."""

    launcher: Launcher
    etcd: EtcdServer
    shapes: Sequence[Shape]
    seen: Seen = field(default_factory=lambda: defaultdict(list))

    @property
    def has_leaks(self) -> bool:
        return any(shape.leak for shape in self.shapes)

    def observe(self, binary: Path) -> Seen:
        flags = ["/", f"--endpoints={self.etcd.endpoint}", "--no-history"]
        with contextlib.ExitStack() as stack:
            for number, shape in enumerate(self.shapes):
                service = start_service(binary, self.etcd.endpoint, number, shape)
                stack.enter_context(service).wait_for("ready")
            watch = ForegroundProcess([*PROGRAM, "watch", *flags], columns=160)
            screen = stack.enter_context(watch)
            url = stack.enter_context(serving([*flags, LIMIT] if self.has_leaks else flags))
            by_hand = stack.enter_context(ThreadPoolExecutor(1)).submit(self._run_by_hand)
            screen.wait_for("STATUS")
            for minutes in CHECKS_MIN:
                for _ in range(BETWEEN_CHECKS_S if minutes else 0):
                    self._look(screen, url)
                self._run("check", "cron", minutes)
            until = time.monotonic() + WITHIN_S  # a busy machine makes their reports rare
            while not self._look(screen, url):
                assert time.monotonic() < until, self.seen
            by_hand.result()
        return self.seen

    def _run_by_hand(self) -> None:
        for command in ("list", "scan", "list"):
            self._run(command, "person")

    def _run(self, command: str, user: str, minutes: float = 0) -> None:
        home = self.etcd.directory / user
        home.mkdir(exist_ok=True)
        result = self.launcher.run(
            command, "/", "-o", "json", endpoint=self.etcd.endpoint, home=home, ahead_s=minutes * 60
        )
        accused = list_accused(json.loads(result.stdout))
        has_empty_history = command == "check" and not minutes
        self.seen[command].append(accused)
        assert accused or result.code in ({0, 3} if has_empty_history else {0}), result

    def _look(self, screen: ForegroundProcess, url: str) -> bool:
        """Follow `watch` and `serve` for a second. Return whether both have had their time."""
        seen = self.seen
        seen["watch"].append(set(ALARMS.findall(screen.read_for(1.0).decode(errors="ignore"))))
        if (report := read_served(url)) is None:
            return False
        seen["serve"].append(list_accused(report))
        if self.has_leaks:
            return seen["serve"][-1] >= LEAKED and "blocking" in set.union(*seen["watch"])
        return bool(report["run"]["watched_s"] > MIN_WAIT_AGE_S)


@pytest.fixture(scope="module")
def observed(etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory) -> list[Seen]:
    """What the commands reported of the healthy services, and of the same ones with leaks."""
    try:
        binary = build("shapes")
    except NoGoError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))
    leaking = [replace(shape, leak=leak) for shape, leak in zip(SHAPES, LEAKS, strict=True)]
    with contextlib.ExitStack() as stack:
        launcher = stack.enter_context(start_launcher())
        etcds = [
            stack.enter_context(QuickEtcd(tmp_path_factory.mktemp("etcd"), binary=etcd_binary))
            for _ in range(2)
        ]
        pool = stack.enter_context(ThreadPoolExecutor(2))
        runs = [
            pool.submit(Observer(launcher, etcd, shapes).observe, binary)
            for etcd, shapes in zip(etcds, (SHAPES, leaking), strict=True)
        ]
        return [run.result() for run in runs]


@pytest.mark.parametrize("command", ["scan", "list", "check", "watch", "serve"])
def test_healthy_services_get_no_finding(observed, command: str) -> None:
    healthy, _ = observed

    assert set.union(*healthy[command]) == set()


@pytest.mark.parametrize("command", ["scan", "list", "check", "serve"])
def test_leaks_are_reported_with_only_the_locks_behind_them(observed, command: str) -> None:
    _, leaking = observed
    may_be_stuck = tuple(
        f"/s{number}/"
        for number, shape in enumerate(SHAPES)
        if shape.nested and LEAKS[number] == LEDGER
    )
    accused = set.union(*leaking[command])

    assert leaking[command][-1] >= LEAKED
    assert {name for name in accused - LEAKED if not name.startswith(may_be_stuck)} == set()


def test_watch_shows_the_leaks_and_no_deadlock(observed) -> None:
    _, leaking = observed

    assert {"blocking"} <= set.union(*leaking["watch"]) <= {"blocking", "suspect"}
