"""One seeded shift with two jobs that acquire two locks in opposite orders."""

import itertools
import math
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.crontab import CronLine
from tests.simulation.obedient.properties import BLOCKING_S, CRON_S, Referee, Violation
from tests.simulation.obedient.services import PREFIX, Service, compact_every, open_session
from tests.simulation.obedient.shift import Shift, Site
from tests.simulation.obedient.terminal import Output
from tests.simulation.truth import START, KeyLife, LeaseLife, Purpose, Truth

ADDRESS = "127.0.0.1:2379"
CREW, VESSEL = f"{PREFIX}roster/crew", f"{PREFIX}roster/vessel"
DEADLOCK_AT_S = 60.0
WORK_S = 3000.0
"""Longer than the rest of the shift, so that the other printed steps meet a healthy winner."""


class Variant(NamedTuple):
    """How the jobs use their sessions, and where the user finds the steps."""

    jobs: str
    source: str
    is_compacted: bool


VARIANTS = [
    Variant(*values)
    for values in itertools.product(
        ("own session", "reused session", "registered", "retrying"),
        ("mail", "scan", "show"),
        (False, True),
    )
]


@dataclass
class Job(Service):
    """It acquires its own lock and then another, and works until it releases both."""

    second: str = ""
    session: LeaseLife | None = None
    keys: list[KeyLife] = field(default_factory=list)
    expendable: list[KeyLife] = field(default_factory=list)
    """The session's other keys that the user may give up to end the deadlock."""
    has_worked: bool = False
    had_both_locks: bool = False

    @property
    def is_deadlocked(self) -> bool:
        """Return whether the lock is stuck. These jobs never leak."""
        return self.is_stuck

    def register(self, number: int) -> None:
        """Register the job's process on its session."""
        key = b"/services/roster/%d" % number
        life = self.truth.put(key, b"192.0.2.1:80", self.session, Purpose.REGISTRATION)
        self.expendable.append(life)

    def lock_first(self) -> None:
        """Acquire the first lock, and pause so that the other job gets its own."""
        acquire(self.truth, Layout.GO, self.lock.encode(), self.session, self.keys.append)
        self.truth.after(1.0, self._lock_second)

    def _lock_second(self) -> None:
        if self.session.end:
            return
        truth, retry = self.truth, partial(self.truth.after, self.rest_s, self._lock_second)
        name, patience_s = self.second.encode(), self.patience_s
        acquire(
            truth,
            Layout.GO,
            name,
            self.session,
            self._work,
            patience_s=patience_s,
            on_give_up=retry,
        )
        if not self.has_worked:  # until someone steps in, the job will release neither key
            own = (truth.keys[key] for key in self.session.keys)
            for life in own:
                if life.queue in {self.lock.encode(), name} or life in self.expendable:
                    life.forgotten_at = truth.now

    def _work(self, life: KeyLife) -> None:
        self.keys.append(life)
        self.has_worked, self.had_both_locks = True, all(key.end is None for key in self.keys)
        for key in (*self.keys, *self.expendable):
            key.forgotten_at = math.inf
        for key in self.keys:
            self.truth.after(WORK_S, partial(release, self.truth, key))


class DeadlockStory:
    """The user pastes every printed `revoke`. One job must lose, and the other must run safely."""

    def __init__(self, seed: int) -> None:
        self.shift = Shift()
        self._variant = variant = VARIANTS[seed % len(VARIANTS)]
        self._truth = truth = Truth(START)
        patience_s = 5.0 if variant.jobs == "retrying" else None
        self._jobs = [
            Job(truth, own, WORK_S, rest_s=0.01, patience_s=patience_s, second=other)
            for own, other in itertools.permutations((CREW, VESSEL))
        ]
        for job in self._jobs:
            job.session = open_session(truth)
        cluster = LiveCluster(self.shift.clock, truth, self._jobs)
        self._site = Site(cluster, (ADDRESS,), Referee(cluster, self.shift.exercised))
        self._site.crontab.append(CronLine(["check", PREFIX, "--changes"]))
        self.shift.sites.append(self._site)

    def play(self) -> None:
        """Play the shift on a host of its own."""
        with self.shift.open_host():
            self._start_jobs()
            output = self._wait_for_mail()
            if self._variant.source != "mail":
                words = ["scan", PREFIX] if self._variant.source == "scan" else ["show", CREW]
                output = self.shift.enter(self._site, words)
            self._follow_steps(output)
            self.shift.wait(CRON_S)
            self._judge_outcome()

    def _start_jobs(self) -> None:
        truth = self._truth
        if self._variant.is_compacted:
            compact_every(truth, CRON_S)
        for number, job in enumerate(self._jobs):
            if self._variant.jobs == "reused session":
                acquire(truth, Layout.GO, job.lock.encode(), job.session, partial(release, truth))
            elif self._variant.jobs == "registered":
                job.register(number)
            truth.after(DEADLOCK_AT_S, job.lock_first)

    def _wait_for_mail(self) -> Output:
        """Return the first mail. It is due at the second check, or like any blocked lock's."""
        is_retrying = self._variant.jobs == "retrying"
        self.shift.wait(2 * CRON_S + BLOCKING_S * is_retrying)
        mail = self._site.mail
        assert mail, "\n".join(self.shift.transcript)
        if mail.text.startswith("CRITICAL") and "deadlocked" in mail.text:
            self.shift.exercised["alarms for a deadlock"] += 1
        return mail

    def _follow_steps(self, output: Output) -> None:
        for step in output.steps:
            if step[0] == "revoke":
                self.shift.enter(self._site, step)

    def _judge_outcome(self) -> None:
        working = [job for job in self._jobs if job.has_worked]
        if not working:
            self.shift.report([(Violation.NO_STEP, CREW)])
        self.shift.report((Violation.UNLOCKED, it.lock) for it in working if not it.had_both_locks)
