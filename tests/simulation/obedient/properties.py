"""What must hold after every command: no harm, no hidden leak, and no worse monitoring."""

import enum
import re
from collections import Counter
from collections.abc import Iterator, Sequence

from lockdoctor.commands.check.summary import EMPTY_HISTORY
from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.crontab import CronLine, list_prefixes, read_config_text
from tests.simulation.obedient.services import PREFIX, Service, is_kept_alive, list_waits
from tests.simulation.obedient.terminal import Output, find_named
from tests.simulation.truth import KeyLife

CRON_S = 300.0
BLOCKING_S, SUSPECT_S = 600.0, 3600.0
"""When `check` must warn of a hold with waiters, and of one without. See docs/guides/checks.md."""

UNRECOGNIZED = f"{PREFIX}jobs/nightly"
"""A leaked lock that nothing identifies as one."""

_ENDED = re.compile(r"RESOLVED|no longer reported", re.IGNORECASE)
_FIRST_MAIL = re.compile(r"\((?:new|\w+ time in \w+)\)")


class Violation(enum.Enum):
    """A broken promise."""

    HARM = "a healthy key was deleted"
    CUT_SHORT = "a worker lost its lock after waiting for another"
    UNFREED = "a script has not freed a leak in time"
    REPEATED = "a leak was mailed twice"
    UNCHECKED = "a lock with a limit is not checked, and nothing says so"
    NARROWED = "a bare scan no longer reads a lock"
    RIGHTS = "cron has more rights than it needs"
    ALL_CLEAR = "an all-clear during a leak"
    SILENCE = "cron has not reported a leak"
    UNNAMED = "an all-clear does not name what it skipped"
    SPREAD = "a printed step applies --kind to more than the named keys"
    BUNDLED = "a printed step does not free a leak without the job on its session"
    NO_STEP = "the printed steps do not free a leak, or end a deadlock"
    UNLOCKED = "a job of a deadlock works without one of its locks"
    JOB_OFFERED = "a printed step names a lease, or a job that is within its limit"
    FALSE_DEADLOCK = "requests that time out were reported as a deadlock"
    REPEATED_STEP = "a step is printed twice"
    SESSION_ENDED = "a shared session was ended"
    SESSION_LEFT = "the printed steps do not end a leaked session"
    FAILURE = "a command crashed, or was refused as bad usage"


def judge_status(output: Output) -> Iterator[tuple[Violation, str]]:
    """Judge whether a command ran at all. One that did not would keep every other promise."""
    is_refused = output.status == (3 if output.words[0] == "check" else 2)
    # A site whose cron line was written without `init` begins with an empty history.
    is_first_check = EMPTY_HISTORY.lower() in " ".join(output.text.lower().split())
    if (is_refused and not is_first_check) or "Internal error" in output.text:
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
        self._first_mails: dict[KeyLife, tuple[CronLine, Sequence[str]]] = {}
        """The line that announced each leak, with its arguments at that time."""
        self.limits: dict[str, int] = {}
        """The limits and warning times that the user has set. Nothing else may postpone a mail."""

    def judge_writes(self) -> Iterator[tuple[Violation, str]]:
        """Judge the writes since the last call."""
        while self._cluster.ended:
            life, was_healthy = self._cluster.ended.pop(0)
            self._exercised["writes"] += 1
            if was_healthy:
                has_waited = list_waits(self._cluster.truth, life)
                yield Violation.CUT_SHORT if has_waited else Violation.HARM, life.key.decode()

    def judge_limits(
        self, init: Output, crontab: Sequence[CronLine]
    ) -> Iterator[tuple[Violation, str]]:
        """Judge whether cron applies the limits of the locks that a run of `init` was about."""
        lines = [line for line in crontab if "--config" in line.words]
        for service in self._cluster.services:
            is_due = service.lock in self.limits and service.is_under(list_prefixes(init.words))
            if is_due and not any(line.covers(service) for line in lines):
                yield Violation.UNCHECKED, service.lock

    def judge_grants(self, init: Output) -> Iterator[tuple[Violation, str]]:
        """Judge what `init` says to give to cron: at most, read access to the keys of that run."""
        # A warning for /jobs/* makes the run about all of /jobs/.
        warned = re.findall(r'pattern = "([^*]*).*"\nsuspect_after', read_config_text())
        for permission, prefix in init.grants:
            if permission != "read" or not prefix.startswith((*list_prefixes(init.words), *warned)):
                yield Violation.RIGHTS, f"{permission} on {prefix!r}"
        if self._cluster.readable is not None:  # then the config already has cron's password
            for path in init.password_files:
                yield Violation.RIGHTS, path.name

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

    def judge_check(
        self, line: CronLine, output: Output, began_at: float
    ) -> Iterator[tuple[Violation, str]]:
        """Judge a run of a cron line, whose output is the mail."""
        for paragraph in output.text.split("\n\n"):
            locks = {service.lock for service in find_named(paragraph, self._cluster.services)}
            if _ENDED.match(paragraph):
                self._open -= locks
            elif re.search(r"WARNING|CRITICAL", paragraph):
                self._open |= locks
                yield from self._judge_headline(line, paragraph.partition("\n")[0])
        line.watched |= {service.lock for service in self._cluster.services if line.covers(service)}
        for service in self._cluster.services:
            hold = service.holder
            if service.lock in line.watched and hold and hold.held_from <= began_at:
                self._first_checked_at.setdefault(hold, began_at)
        for service in self.list_due(began_at):
            if service.lock not in line.watched:
                continue
            self._exercised["checks during a leak"] += 1
            if output.status == 0:
                yield Violation.ALL_CLEAR, service.lock
            elif service.lock not in self._open:
                yield Violation.SILENCE, service.lock

    def _judge_headline(self, line: CronLine, headline: str) -> Iterator[tuple[Violation, str]]:
        if not _FIRST_MAIL.search(headline):
            return
        for service in find_named(headline, self._cluster.services)[:1]:
            if not service.is_stuck:
                continue
            self._exercised["first mails"] += 1
            if earlier := self._first_mails.get(service.holder):
                sender, words = earlier
                # An edited line is a new job, which announces the open incidents again.
                if sender is not line or words == line.words:
                    yield Violation.REPEATED, service.lock
            self._first_mails[service.holder] = line, line.words

    def list_due(self, at: float) -> Iterator[Service]:
        """Yield the services whose leak was due a warning at that time, and still lasts."""
        for service in self._cluster.services:
            if service.is_stuck and is_kept_alive(service.truth, service.holder):
                default_s = BLOCKING_S if service.shows_waiters else SUSPECT_S
                limit_s = self.limits.get(service.lock, default_s)
                # The first waiter may come after the first check of the hold.
                if at - self._first_checked_at.get(service.holder, at) > limit_s + CRON_S:
                    yield service
