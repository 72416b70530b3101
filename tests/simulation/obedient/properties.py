"""What must hold after every command: nothing healthy has ended, and no due leak is hidden."""

from __future__ import annotations

import enum
import re
from collections import Counter
from collections.abc import Iterator

from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.services import PREFIX, Service, is_kept_alive
from tests.simulation.obedient.terminal import Output, find_named
from tests.simulation.truth import KeyLife

CRON_S = 300.0
BLOCKING_S, SUSPECT_S = 600.0, 3600.0
"""When `check` must warn of a hold with waiters, and of one without. See docs/guides/checks.md."""

UNRECOGNIZED = f"{PREFIX}jobs/nightly"
"""A leaked lock that nothing identifies as one."""

_ENDED = re.compile(r"RESOLVED|no longer reported", re.IGNORECASE)


class Violation(enum.Enum):
    """A broken promise."""

    HARM = "a healthy key was deleted"
    ALL_CLEAR = "an all-clear during a leak"
    SILENCE = "cron has not reported a leak"
    UNNAMED = "an all-clear does not name what it skipped"
    SPREAD = "a printed step applies --kind to more than the named keys"
    FAILURE = "a command crashed, or was refused as bad usage"


def judge_status(output: Output) -> Iterator[tuple[Violation, str]]:
    """Judge whether a command ran at all. One that did not would keep every other promise."""
    is_refused = output.status == (3 if output.words[0] == "check" else 2)
    if is_refused or "Internal error" in output.text:
        yield Violation.FAILURE, output.words[0]


def judge_steps(output: Output) -> Iterator[tuple[Violation, str]]:
    """Judge the printed steps. The user gives --kind only for one key."""
    for step in output.steps:
        is_wide = step[0] in {"scan", "list", "check"} or {"--prefix", "--all-keys"} & {*step}
        if is_wide and "--kind" in step:
            yield Violation.SPREAD, " ".join(step)


class Referee:
    """Compares what the commands on one cluster said and did with its ground truth."""

    def __init__(self, cluster: LiveCluster, exercised: Counter[str]) -> None:
        self._cluster, self._exercised = cluster, exercised
        self._first_checked_at: dict[KeyLife, float] = {}
        self._open: set[str] = set()
        """The locks whose latest mail was a warning."""
        self.limits: dict[str, int] = {}
        """The limits that the user has set. Nothing else may postpone a warning."""

    def judge_writes(self) -> Iterator[tuple[Violation, str]]:
        """Judge the writes since the last call."""
        while self._cluster.ended:
            key, was_healthy = self._cluster.ended.pop(0)
            self._exercised["writes"] += 1
            if was_healthy:
                yield Violation.HARM, key.decode()

    def judge_overview(self, output: Output, began_at: float) -> Iterator[tuple[Violation, str]]:
        """Judge a `scan` or `revoke` that the user expects to cover the whole prefix."""
        command = output.words[0]
        is_clear = output.status == 0
        for service in self.list_due(began_at):
            # `revoke` also exits with 0 if it frees other locks, or says that it left this one.
            if is_clear and (command == "scan" or service.word not in output.text):
                yield Violation.ALL_CLEAR, service.lock
        if is_clear and command == "scan" and UNRECOGNIZED.encode() in self._cluster.truth.keys:
            self._exercised["all-clears beside an unknown key"] += 1
            if UNRECOGNIZED.rpartition("/")[0] not in output.text:
                yield Violation.UNNAMED, UNRECOGNIZED

    def judge_check(self, output: Output, began_at: float) -> Iterator[tuple[Violation, str]]:
        """Judge a run of the cron line, whose output is the mail."""
        for paragraph in output.text.split("\n\n"):
            locks = {service.lock for service in find_named(paragraph, self._cluster.services)}
            if _ENDED.match(paragraph):
                self._open -= locks
            elif re.search(r"WARNING|CRITICAL", paragraph):
                self._open |= locks
        for service in self._cluster.services:
            if service.holder and service.holder.held_from <= began_at:
                self._first_checked_at.setdefault(service.holder, began_at)
        for service in self.list_due(began_at):
            self._exercised["checks during a leak"] += 1
            if output.status == 0:
                yield Violation.ALL_CLEAR, service.lock
            elif service.lock not in self._open:
                yield Violation.SILENCE, service.lock

    def list_due(self, at: float) -> Iterator[Service]:
        """Yield the services whose leak was due a warning at that time, and still lasts."""
        for service in self._cluster.services:
            if service.is_stuck and is_kept_alive(service.truth, service.holder):
                default_s = BLOCKING_S if service.shows_waiters else SUSPECT_S
                limit_s = self.limits.get(service.lock, default_s)
                # The first waiter may come after the first check of the hold.
                if at - self._first_checked_at.get(service.holder, at) > limit_s + CRON_S:
                    yield service
