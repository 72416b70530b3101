"""One seeded shift on a host with a deadlock of retries, a session leak, and healthy sessions."""

import itertools
import math
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

import pytest

from lockdoctor.core.evidence.process_data import LocalProcess, SessionState
from lockdoctor.processes.local.local_source import LocalProcesses
from lockdoctor.processes.source_types import ProcessData
from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.crontab import CronLine
from tests.simulation.obedient.deadlock_story import CREW, DEADLOCK_AT_S, VESSEL, WORK_S, Job
from tests.simulation.obedient.properties import BLOCKING_S, CRON_S, Referee, Violation
from tests.simulation.obedient.services import PREFIX, Service, compact_every, open_session
from tests.simulation.obedient.session_story import JOB, JOB_S, LEAK, OnSession
from tests.simulation.obedient.shift import Shift, Site
from tests.simulation.obedient.terminal import Output
from tests.simulation.truth import START, LeaseLife, Purpose, Truth

ADDRESS = "127.0.0.1:2379"
PATIENCE_S = 5.0
REQUEST_EVERY_S = {409: 53.0, 410: 131.0}
"""How often each leaking replica gets a request, by PID."""
POOL_SIZE = 4
"""Enough to get a step, if their number were taken for a leak."""


class Variant(NamedTuple):
    """Which job runs on the leader, how long it pauses, and where the user finds the steps."""

    leader: int
    pause_s: float
    source: str
    is_compacted: bool


VARIANTS = [
    # Compaction follows the parity of the other choices, so that it meets every value of each.
    Variant(leader, pause_s, source, bool((leader + (pause_s > 1) + (source == "mail")) % 2))
    for leader, pause_s, source in itertools.product((0, 1), (0.01, 15.0), ("mail", "scan"))
]


@dataclass
class Handler(Service):
    """It opens a session for each request, and leaks it if the lock times out."""

    sessions: list[LeaseLife] = field(default_factory=list)

    def _attempt(self) -> None:
        session = open_session(self.truth)
        self.sessions.append(session)
        self.truth.after(self.rest_s, self._attempt)
        lives_before = len(self.truth.lives)

        def finish() -> None:
            life = self.truth.lives[lives_before]
            is_leaked = min(life.gave_up_at, life.forgotten_at) < math.inf
            (self.truth.forget if is_leaked else self.truth.revoke)(session)

        self._acquire(session, finish)


class HostStory:
    """The user pastes every `revoke` and every search for processes, and then scans again."""

    def __init__(self, seed: int, *, pool_state: SessionState = SessionState.KEPT) -> None:
        """`pool_state` is what memory shows of the healthy pool's sessions."""
        self.shift = Shift()
        self._variant = variant = VARIANTS[seed % len(VARIANTS)]
        self._truth = truth = Truth(START)
        self._jobs = [
            Job(truth, own, WORK_S, variant.pause_s, patience_s=PATIENCE_S, second=other)
            for own, other in itertools.permutations((CREW, VESSEL))
        ]
        for job in self._jobs:
            job.session = open_session(truth)
        leader = self._jobs[variant.leader].session
        self._long_job = OnSession(truth, JOB, JOB_S, replicas=1, session=leader)
        self._handlers = {
            pid: Handler(truth, LEAK, 2.0, every_s, replicas=1, patience_s=PATIENCE_S)
            for pid, every_s in REQUEST_EVERY_S.items()
        }
        # A leaking process also has a session that it still needs, and that is mostly keyless.
        self._worker = OnSession(
            truth, f"{PREFIX}locks/wallet", 0.5, 7.0, replicas=1, session=open_session(truth)
        )
        pool, idle = [open_session(truth) for _ in range(POOL_SIZE)], open_session(truth)
        self._pool, self._pool_state = {session.id for session in pool}, pool_state
        self._processes = {
            **{pid: ("accounts", handler.sessions) for pid, handler in self._handlers.items()},
            **{pid: ("roster", [job.session]) for pid, job in enumerate(self._jobs, 411)},
            420: ("pooled", pool),
            430: ("idle", [idle]),
        }
        self._handlers[409].sessions.append(self._worker.session)
        self._healthy = [leader, self._worker.session, *pool, idle]
        services = [*self._jobs, self._long_job, self._handlers[409], self._worker]
        cluster = LiveCluster(self.shift.clock, truth, services)
        self._site = Site(cluster, (ADDRESS,), Referee(cluster, self.shift.exercised))
        self._site.crontab.append(CronLine(["check", PREFIX, "--changes"]))
        self.shift.sites.append(self._site)

    def play(self) -> None:
        """Play the shift on a host of its own."""
        with self.shift.open_host(), pytest.MonkeyPatch.context() as patch:
            patch.setattr(LocalProcesses, "search", self._search_memory)
            self._start_services()
            outputs = self._collect_mails()
            if self._variant.source == "scan":
                outputs = [self.shift.enter(self._site, ["scan", PREFIX])]
            for output in outputs:
                self._follow_steps(output)
            # Sessions leak until their lock is freed, so some may be newer than the step for them.
            self._follow_steps(self.shift.enter(self._site, ["scan", PREFIX]))
            self.shift.wait(CRON_S)
            self._judge_outcome()

    async def _search_memory(self, leases: Collection[int], *_: object) -> ProcessData:
        found = []
        for pid, (program, sessions) in self._processes.items():
            live = (session for session in sessions if session.id in leases and not session.end)
            states = frozendict({session.id: self._collect(session) for session in live})
            process = LocalProcess(
                pid=pid,
                program=program,
                user="app",
                is_go=True,
                leases=frozenset(states),
                sessions=states,
            )
            found.append(process)
        return ProcessData(local=tuple(found))

    def _collect(self, session: LeaseLife) -> SessionState:
        """Return what Go's collector finds, in a busy service where it has just run."""
        if session.forgotten_at < math.inf:
            return SessionState.DROPPED
        return self._pool_state if session.id in self._pool else SessionState.KEPT

    def _start_services(self) -> None:
        truth = self._truth
        if self._variant.is_compacted:
            compact_every(truth, CRON_S)
        leader = self._jobs[self._variant.leader]
        for number, job in enumerate(sorted(self._jobs, key=lambda job: job is not leader)):
            job.register(number)
            key = b"%selection/%x" % (PREFIX.encode(), job.session.id)
            candidacy = truth.put(key, b"roster-%d" % number, job.session, Purpose.ELECTION)
            if job is not leader:
                job.expendable.append(candidacy)
            truth.after(DEADLOCK_AT_S, job.lock_first)
        self._handlers[409].leaks_next = True
        for number, service in enumerate((self._long_job, self._worker, *self._handlers.values())):
            truth.after(3.3 * number, service.start)

    def _collect_mails(self) -> list[Output]:
        mails = []
        while self.shift.clock.now() < START + BLOCKING_S + 2 * CRON_S:
            self._site.mail = None
            self.shift.wait(CRON_S)
            mails += filter(None, [self._site.mail])
        return mails

    def _follow_steps(self, output: Output) -> None:
        """Paste each `revoke` and `scan --local`, and each `revoke` that those print in turn."""
        for step in dict.fromkeys(map(tuple, output.commands)):
            is_search = step[0] == "scan" and "--local" in step and "--local" not in output.words
            if is_search or (step[0] == "revoke" and [*step] != output.words):
                self._follow_steps(self.shift.enter(self._site, [*step]))

    def _judge_outcome(self) -> None:
        report, (leader, follower) = self.shift.report, self._jobs
        if self._variant.leader:
            leader, follower = follower, leader
        if follower.has_worked or (leader.has_worked and not leader.had_both_locks):
            report([(Violation.UNLOCKED, follower.lock)])
        if not leader.has_worked:
            report([(Violation.NO_STEP, leader.lock)])
        report((Violation.NO_STEP, LEAK) for it in self._handlers.values() if it.is_stuck)
        report((Violation.SESSION_ENDED, f"{it.id:x}") for it in self._healthy if it.end)
        leaked = [it for it in self._truth.leases.values() if it.forgotten_at < math.inf]
        report((Violation.SESSION_LEFT, f"{it.id:x}") for it in leaked if not it.end)
        self.shift.exercised["leaked sessions ended"] += sum(bool(it.end) for it in leaked)
