"""One seeded shift with three replicas whose requests wait for each other's leaks and jobs."""

import itertools
import re
import shlex
from functools import partial
from typing import NamedTuple

from tests.simulation.clients.layouts import Layout, acquire, release
from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.crontab import CONFIG, CronLine
from tests.simulation.obedient.properties import CRON_S, Referee, Violation
from tests.simulation.obedient.services import PREFIX, Service, compact_every, open_session
from tests.simulation.obedient.shift import Shift, Site
from tests.simulation.obedient.terminal import Output, find_named
from tests.simulation.truth import START, KeyLife, LeaseLife, Purpose, Truth

ADDRESS = "127.0.0.1:2379"
LEAKS, JOBS = ("wallet", "invoice", "render"), ("export", "payroll")
"""A job's name sorts first, so that it is the lock under which a deadlock is listed."""
WARNING_S, JOB_LIMIT_S = 120, 5400
REQUEST_S = 0.2
JOBS_AT_S = 60.0
LEAKS_AT_S = 2 * CRON_S + 20.0
"""By then, a cycle of two jobs has been mailed."""


class Requests(NamedTuple):
    """How long a request waits for a lock, and how long it is until the next one."""

    patience_s: float | None
    pause_s: float


REQUESTS = {
    "block": Requests(None, 7.3),
    "time out": Requests(9.0, 1.3),
    "rare": Requests(5.0, 85.0),
}


class Variant(NamedTuple):
    """One way in which the leaking replicas can be deployed, and in which the user arrives."""

    leak_count: int
    requests: str
    has_election: bool
    has_limits: bool
    """Whether each lock has its own `max_hold`. Otherwise there is only an early warning."""
    source: str
    """Where the user finds the steps."""
    is_compacted: bool


VARIANTS = [
    # Compaction follows the parity of the other choices, so that it meets every value of each.
    Variant(leak_count, requests, has_election, has_limits, source, is_compacted)
    for leak_count, requests, has_election, has_limits, source in itertools.product(
        (1, 2, 3), REQUESTS, (True, False), (True, False), ("mail", "scan", "show")
    )
    for is_compacted in [bool((leak_count + has_election + has_limits) % 2)]
]


class CycleStory:
    """Each replica has one session, and holds one lock for long: a job or a leak."""

    def __init__(self, seed: int) -> None:
        self.shift = Shift()
        self._variant = variant = VARIANTS[seed % len(VARIANTS)]
        self._truth = truth = Truth(START)
        self._sessions = [open_session(truth) for _ in range(3)]
        words = (*JOBS[: 3 - variant.leak_count], *LEAKS[: variant.leak_count])
        services = [
            Service(truth, f"{PREFIX}locks/{word}", REQUEST_S, shares_session=True)
            for word in words
        ]
        self._leaks = [service for service in services if service.word in LEAKS]
        self._jobs = [service for service in services if service.word in JOBS]
        cluster = LiveCluster(self.shift.clock, truth, services)
        self._site = Site(cluster, (ADDRESS,), Referee(cluster, self.shift.exercised))
        self.shift.sites.append(self._site)

    def play(self) -> None:
        """Play the shift on a host of its own."""
        with self.shift.open_host():
            check = ["check", PREFIX, "--config", self._write_config(), "--changes"]
            self._site.crontab.append(CronLine(check))
            self._start_replicas()
            if self._variant.is_compacted:
                compact_every(self._truth, CRON_S)
            outputs = self._collect_mails()
            if self._variant.source == "scan":
                outputs = [self.shift.enter(self._site, ["scan", PREFIX])]
            elif self._variant.source == "show":
                outputs = (self.shift.enter(self._site, ["show", it.lock]) for it in self._leaks)
            for output in outputs:
                self._follow_steps(output)
            stuck = (leak.lock for leak in self._leaks if leak.is_stuck)
            self.shift.report((Violation.NO_STEP, lock) for lock in stuck)
            ended = (f"{session.id:x}" for session in self._sessions if session.end)
            self.shift.report((Violation.SESSION_ENDED, lease) for lease in ended)

    def _write_config(self) -> str:
        tables = []
        for service in self._site.cluster.services:
            setting = f'suspect_after = "{WARNING_S}s"'
            if self._variant.has_limits:
                setting = f'max_hold = "{WARNING_S if service in self._leaks else JOB_LIMIT_S}s"'
            tables.append(f'[[lock]]\nname = "{service.lock}"\n{setting}\n')
        CONFIG.write_text("".join(tables), encoding="utf-8")
        return str(CONFIG.absolute())

    def _start_replicas(self) -> None:
        """Send requests for every lock to every replica. One for each lock never ends."""
        services = self._site.cluster.services
        for number, (session, own) in enumerate(zip(self._sessions, services, strict=True)):
            if self._variant.has_election:
                key, name = b"/election/%x" % session.id, b"replica-%d" % number
                self._truth.put(key, name, session, Purpose.ELECTION)
            for service in services:
                keeps_at = JOBS_AT_S if service in self._jobs else LEAKS_AT_S
                request = partial(self._request, session, service, keeps_at, service is own)
                self._truth.after(1.1 * number, request)

    def _request(
        self,
        session: LeaseLife,
        service: Service,
        keeps_at_s: float,
        may_keep: bool,  # noqa: FBT001
    ) -> None:
        truth, (patience_s, pause_s) = self._truth, REQUESTS[self._variant.requests]

        def send_next() -> None:
            truth.after(pause_s, partial(self._request, session, service, keeps_at_s, may_keep))

        def hold(life: KeyLife) -> None:
            if not (may_keep and truth.now >= START + keeps_at_s):
                truth.after(REQUEST_S, partial(release, truth, life))
                truth.after(2 * REQUEST_S, send_next)
            elif service in self._leaks:
                life.forgotten_at = truth.now

        name = service.lock.encode()
        acquire(truth, Layout.GO, name, session, hold, patience_s=patience_s, on_give_up=send_next)

    def _collect_mails(self) -> list[Output]:
        """Return the mails until each leak is past its warning. Each must have its own entry."""
        mails = []
        while self.shift.clock.now() < START + LEAKS_AT_S + WARNING_S + CRON_S:
            self._site.mail = None
            self.shift.wait(CRON_S)
            mails += filter(None, [self._site.mail])
        text = "".join(mail.text for mail in mails)
        # A step's condition claims nothing: only a person can tell these leaks from a deadlock.
        claims = re.sub(r"If \S+ has leaked or is deadlocked", "", text)
        if REQUESTS[self._variant.requests].patience_s and "deadlock" in claims:
            self.shift.report([(Violation.FALSE_DEADLOCK, PREFIX)])
        for leak in self._leaks:
            if not re.search(rf"{leak.lock} (is )?(likely )?(blocking|leaked|suspect)", text):
                self.shift.report([(Violation.SILENCE, leak.lock)])
        return mails

    def _follow_steps(self, output: Output) -> None:
        """Paste each `revoke`, and each one that it prints in turn. Scan again if it says so."""
        revokes = [step for step in output.steps if step[0] == "revoke"]
        if len(set(map(tuple, revokes))) < len(revokes):
            self.shift.report([(Violation.REPEATED_STEP, shlex.join(revokes[0]))])
        for step in revokes:
            named = find_named(step[1], self._site.cluster.services)
            is_job = bool(named) and self._variant.has_limits and named[0] in self._jobs
            if is_job or not (named or step[1] == "--prefix"):
                self.shift.report([(Violation.JOB_OFFERED, shlex.join(step))])
            stuck = [leak for leak in self._leaks if leak.is_stuck]
            revoked = self.shift.enter(self._site, step)
            for further in revoked.steps:
                if further[0] == "revoke" and "--force" not in further:
                    self.shift.enter(self._site, further)
            freed = sum(not leak.is_stuck for leak in stuck)
            self.shift.exercised["leaks freed by a printed step"] += freed
            self._judge_questions(revoked)
            if freed and revoked.says_to_scan_again:
                (scan,) = (further for further in revoked.steps if further[0] == "scan")
                self._follow_steps(self.shift.enter(self._site, scan))

    def _judge_questions(self, revoked: Output) -> None:
        """A prefix may ask about a declared job of unknown age, but only after every leak."""
        names = re.findall(
            r"^\[\d+/\d+] (?:Free|Revoke|Skipping) (/[^\s:]+)", revoked.text, re.MULTILINE
        )
        jobs = {job.lock for job in self._jobs if self._variant.has_limits}
        if names != sorted(names, key=jobs.__contains__):
            self.shift.report([(Violation.JOB_OFFERED, shlex.join(revoked.words))])
