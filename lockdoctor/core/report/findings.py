"""The entries of a report (locks, sessions and findings), and how they are sorted and counted."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.code import LeakingCode
from lockdoctor.core.evidence.holder_state import HolderState
from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.evidence.queue import Blocks, Ending, HolderWaits
from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.inference.holds import HoldAge, WriteRate
from lockdoctor.core.inference.lease_origin import LeaseOrigin
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Basis, Kind, Lock, LockKey, Renewal, Seniority
from lockdoctor.core.model.hold_lengths import MIN_HEALTHY_HOLDS, MIN_HOLDS, HoldBounds, HoldRecord
from lockdoctor.core.model.verdict import (
    DEADLOCK_VERDICTS,
    FLAGGING_VERDICTS,
    LOCK_LEAKS,
    AlertStage,
    Confidence,
    Verdict,
    VerdictKind,
    first_evidence,
)

MIN_REGULAR_RELEASES = 5
"""
How many releases in one run show that a family's locks guard jobs, not leadership.

Leaders also release their locks during a deploy, but only a few times.
"""


class CyclePart(Struct, frozen=True, kw_only=True):
    """
    A lock's part in a cycle of waits between several sessions.

    The cycle may be a deadlock. But if each session serves a whole process, it may also be a leak
    and a long job, each with a request waiting for it. So the lock has the cycle's verdict first,
    followed by its own.
    """

    locks: Mapping[bytes, bytes]
    """The names of all locks in the cycle, sorted, each with the prefix that was scanned for it."""
    is_within_own_limit: bool = False
    """Whether the hold has a limit from a [[lock]] table, and is not proven to exceed it."""

    @property
    def first_lock(self) -> bytes:
        """The name that identifies the cycle in a report."""
        return next(iter(self.locks))


class SessionWaits(Struct, frozen=True):
    """The locks that sessions have queued for, even with waits that time out."""

    queued: Mapping[bytes, Collection[LeaseId]] = {}
    """The sessions that have queued for each lock, even before the scan began."""
    retry_cycles: Sequence[Sequence[bytes]] = ()
    """The sorted names of the locks in each cycle of such waits."""


class LockReport(Struct, frozen=True, kw_only=True):
    """The verdicts and measurements for one lock, and for any locks that are equivalent to it."""

    lock: Lock
    prefix: bytes
    """The scanned prefix under which the lock was found."""
    verdicts: tuple[Verdict, ...]
    """Worst first; never empty."""
    age: HoldAge | None
    """The age of the hold; None if the lock has no holder."""
    activity: QueueActivity
    waited_s: tuple[float, ...] = ()
    """A lower bound on how long each waiter has waited."""
    traces: Mapping[LeaseId, RenewalTrace]
    """The traces of all leases in the run. Every report shares this one mapping."""
    record: HoldRecord | None = None
    """The previous holds of the lock's family; None if the history has none."""
    short_holds: ShortHolds | None = None
    """The short holds of this lock or of similar keys; None if there are none."""
    is_much_longer: bool = False
    """Whether the current hold is much longer than those short holds."""
    is_stored: bool = True
    """Whether the run is saved to a history, so that the next command can use its evidence."""
    usual_max_s: float = 0.0
    """The age up to which this hold is usual for its family; 0 if no usual length applies."""
    is_reported: bool = False
    """Whether the hold has reached the point at which `check` warns. Every command sets this."""
    blocking_for_s: float = 0.0
    """A lower bound on the time since this hold first blocked a waiter; 0 if it never did."""
    gave_up_earlier: int = 0
    """A lower bound on the number of waiters that gave up behind this holder before the run."""
    last_waiter_at: float | None = None
    """When any run last saw a waiter behind this hold, if that was in the last ten minutes."""
    waits_for: HolderWaits | None = None
    """The lock or reader for which the holder's own session is waiting, whatever the verdict."""
    is_wait_mutual: bool = False
    """Whether that wait leads back to this session, in a cycle that is too young or times out."""
    cycle: CyclePart | None = None
    """Set if the lock has the verdict DEADLOCK. `waits_for` then names no lock of the cycle."""
    critical_for: tuple[LeaseId, ...] = ()
    """The waiting sessions that made the finding CRITICAL, by holding locks that others wanted."""
    is_in_grace_period: bool = False
    """Whether the holder was stuck behind another lock until less than one limit ago."""
    last_cycle_run: int = 0
    """For a leak that earlier runs reported, its `PriorFinding.last_cycle_run`."""
    max_hold_s: float | None = None
    """The configured hold limit; None if there is none."""
    has_own_limit: bool = False
    """Whether that limit is from a [[lock]], or from a command that names the lock."""
    is_running_job: bool = False
    """Whether that limit is from a [[lock]] with the exact name, and not proven to be exceeded."""
    is_released: bool = False
    """The lock was held during the run and has no keys now."""
    family_releases: int = 0
    """How often the other locks of its family were released during the run; set for leaks only."""
    leaks_sessions: bool = False
    """
    Whether the lock's waiters repeatedly give up and leave new sessions open. Set for leaks only.
    """
    is_declared_job: bool = False
    """Whether a [[lock]] sets its `max_hold`, which marks it as a job. Set for leaks and cycles."""
    has_own_table: bool = False
    """Whether a [[lock]] sets more than a warning for it. Set for leaks and cycles."""
    has_shared_limit: bool = False
    """Whether its limit is that of a pattern or a [[prefix]]. Set for leaks only."""
    has_kind_in_config: bool = False
    """Whether a table sets its kind, and not only --kind. Set for leaks only."""
    session_state: SessionState = SessionState.NOT_KNOWN
    """What Go's collector says of the holder's Session. Set only for a mutex, and never stored."""
    is_session_reused: bool = False
    """Whether another lock's key was seen to leave that session. Set only with its state."""
    holder_state: HolderState | None = None
    """What --local or --pid shows that the holder of a Go mutex is doing. Scripts ignore it."""
    equivalents: Sequence[Lock] = ()
    """Further locks that this report also covers. They sort after `lock` and were not analyzed."""
    write_rate: WriteRate | None = None
    """The cluster's write rate, for estimating the ages of the equivalent locks."""

    @property
    def released_holds(self) -> HoldBounds | None:
        """Bounds on the lengths of the family's released holds; None if too few were seen."""
        bounds = self.record.measure(Ending.RELEASED) if self.record else None
        return bounds if bounds and bounds.holds >= MIN_HOLDS else None

    @property
    def has_waited(self) -> bool:
        """Whether the hold may be long only because its session waits, or waited, for a lock."""
        return self.waits_for is not None or self.is_in_grace_period

    @property
    def lock_count(self) -> int:
        """The number of locks that this report covers."""
        return 1 + len(self.equivalents)

    def estimate_age_s(self, holder: LockKey) -> float | None:
        """Estimate the age of an equivalent lock's key; None if this lock has no estimate."""
        rate = self.write_rate if self.age and self.age.estimated_s is not None else None
        return rate.age_s(holder.create_revision) if rate else None

    def for_lock(self, lock: Lock) -> LockReport:
        """Return a report for just one of the locks that this report covers."""
        key, age = lock.holder, self.age
        # Only a report that covers a group of locks has a write rate. Any other report is already
        # about a single lock.
        if not (self.write_rate and key and age):
            return self
        if age.estimated_s is not None:
            age = replace(age, estimated_s=self.estimate_age_s(key))
        # Equivalent locks share their verdicts; only the lock, key and lease that they name differ.
        lock_id, leases = lock.id, (key.lease_id,)
        verdicts = [
            replace(verdict, lock=lock_id, key=key.key, leases=leases) for verdict in self.verdicts
        ]
        return replace(
            self, lock=lock, verdicts=tuple(verdicts), age=age, equivalents=(), write_rate=None
        )

    @property
    def verdict(self) -> Verdict:
        """The lock's primary verdict, which is the worst one."""
        return self.verdicts[0]

    @property
    def has_finding(self) -> bool:
        """Whether any of the verdicts is a finding."""
        worst = self.verdicts[0]
        if not worst.accepted:  # fast path: rendering calls this several times per lock
            return worst.is_finding
        return any(verdict.is_finding for verdict in self.verdicts)

    @property
    def leak(self) -> Verdict | None:
        """The verdict that the lock is leaked or suspect, if it has one."""
        for verdict in self.verdicts:
            if verdict.kind in LOCK_LEAKS:
                return verdict
        return None

    def without_leak_in_cycle(self) -> LockReport:
        """Return the report with only the cycle's verdict on the hold, if it is in a cycle."""
        if self.cycle is None:
            return self
        others = (verdict for verdict in self.verdicts if verdict.kind not in FLAGGING_VERDICTS)
        return replace(self, verdicts=tuple(others))

    @property
    def may_be_leader(self) -> bool:
        """
        Whether a lock that looks leaked may be a leader that was elected with a mutex.

        Waiters prove nothing, because standbys also wait, or try and give up. A leader is ruled out
        only if at least one of these is true:

        - The lock or its family is regularly released.
        - Its client never renews leases.
        - Its waiters leak sessions.
        - The config file declares what the lock is. `--kind lock` does not count, because a report
          suggests that flag for any key that may be a lock.
        """
        is_declared = self.is_declared_job or self.has_kind_in_config
        if self.leak is None or self.leaks_sessions or is_declared:
            return False
        if self.lock.renewal is Renewal.NEVER or (self.short_holds and self.short_holds.is_own):
            return False
        has_usual_length = (
            self.record is not None and len(self.record.healthy_lengths_s) >= MIN_HEALTHY_HOLDS
        )
        return not has_usual_length and self.family_releases < MIN_REGULAR_RELEASES

    @property
    def has_leader_name(self) -> bool:
        """Whether the name suggests a leader, given the lock's own short holds."""
        has_short_holds = self.short_holds is not None and self.short_holds.is_own
        return has_leader_word(self.lock.name, has_short_holds=has_short_holds)

    @property
    def is_presumed_leader(self) -> bool:
        """Whether the lock is only suspect or in a cycle, named like a leader, and undeclared."""
        if not self.has_leader_name:
            return False
        leak = self.leak
        is_declared = self.is_declared_job or self.lock.basis in {Basis.POLICY, Basis.OWN_RECIPE}
        is_suspect = leak is not None and leak.kind is VerdictKind.SUSPECTED_LEAK
        return (is_suspect or self.cycle is not None) and not is_declared

    @property
    def has_own_proof(self) -> bool:
        """Whether the lock's own sessions or source code show a leak, and not a job or a leader."""
        facts = (fact for verdict in self.verdicts for fact in verdict.evidence)
        code = (fact for fact in facts if isinstance(fact, LeakingCode))
        return self.leaks_sessions or any(fact.rules_out_normal_use for fact in code)

    @property
    def is_undetermined(self) -> bool:
        """Whether the evidence was insufficient to classify the lock."""
        return VerdictKind.UNDETERMINED in [verdict.kind for verdict in self.verdicts]

    @property
    def gave_up_count(self) -> int:
        """How many waiters are known to have given up, during the run or before it."""
        return self.activity.gave_up + self.gave_up_earlier

    @property
    def is_blocking(self) -> bool:
        """Whether the lock has waiters, or has blocked any earlier in this hold."""
        return bool(self.lock.waiters or self.gave_up_count or self.blocking_for_s)

    @property
    def held_s(self) -> float:
        """The proven minimum age of the hold; 0 if there is no holder."""
        return self.age.at_least_s if self.age else 0.0

    @property
    def observed_held_s(self) -> float:
        """The part of `held_s` that runs have observed, excluding the age inferred from the TTL."""
        return self.age.observed_s if self.age else 0.0

    @property
    def holder_trace(self) -> RenewalTrace | None:
        """The trace of the holder's lease; None if there is no holder or it was not sampled."""
        return self.traces.get(self.lock.holder.lease_id) if self.lock.holder else None

    @property
    def missing_keepalive(self) -> NotRenewed | None:
        """The evidence that the holder's lease, which still exists, is not kept alive."""
        missing = first_evidence(self.verdicts, NotRenewed)
        trace = self.holder_trace if missing and not self.is_released else None
        return missing if trace and not trace.is_gone else None

    @property
    def slow_expiry(self) -> SlowExpiry | None:
        """The evidence that a stuck hold has no proven keepalives, but will not expire soon."""
        return first_evidence(self.verdicts, SlowExpiry)

    @property
    def is_not_kept_alive(self) -> bool:
        """Whether the holder's keepalive is overdue, or will never be sent."""
        return self.missing_keepalive is not None

    @property
    def has_holder_exited(self) -> bool:
        """Whether the process that kept the holder's lease alive is proven to have exited."""
        trace = self.holder_trace if self.is_not_kept_alive else None
        return trace is not None and trace.has_client_exited


class SessionReport(Struct, frozen=True, kw_only=True):
    """The verdict on one keyless lease."""

    trace: RenewalTrace
    verdict: Verdict
    is_new: bool
    """The lease was granted during the run."""
    was_in_use: bool = False
    """The lease is older than the run, and had a key during it."""
    gave_up: bool
    """The session gave up waiting for a lock during the run."""
    gave_up_on: bytes | None = None
    """
    The lock that the session gave up waiting for, per this run, a recent run or old revisions.
    """
    is_abandoned: bool = False
    """
    Whether the session stayed open although it was no longer needed.

    Either its only lock attempt gave up, or its key was moved to another lease.
    """
    session_state: SessionState = SessionState.NOT_KNOWN
    """What Go's collector says of the lease's Session. It is never stored."""
    origin: LeaseOrigin | None = None
    """The member that granted the lease, and when, as decoded from its ID; None if none fits."""


class Finding(NamedTuple):
    """A verdict of WARNING or worse, with the lock that it is about."""

    verdict: Verdict
    lock: LockReport | None
    """None if the verdict is about keyless leases or a group of keys."""

    @property
    def cycle(self) -> CyclePart | None:
        """The cycle of waits that the finding reports, or whose hold it flags."""
        if self.lock is None or self.lock.cycle is None:
            return None
        kind = self.verdict.kind
        is_about_hold = kind is VerdictKind.DEADLOCK or kind in FLAGGING_VERDICTS
        return self.lock.cycle if is_about_hold else None

    @property
    def is_cycle(self) -> bool:
        """Whether this is the finding on a whole cycle of waits, rather than on one lock of it."""
        return self.cycle is not None and self.verdict.kind is VerdictKind.DEADLOCK

    @property
    def is_part_of_cycle(self) -> bool:
        """Whether this is the own finding of a hold in a cycle of waits."""
        return self.cycle is not None and self.verdict.kind is not VerdictKind.DEADLOCK

    @property
    def may_be_data(self) -> bool:
        """Whether the finding's key might be application data rather than part of a lock."""
        keys = self.lock.lock.keys if self.lock else ()
        own = (key for key in keys if key.key == self.verdict.key)
        return self.lock is not None and any(map(self.lock.lock.may_be_data, own))

    @property
    def blocked_waiters(self) -> int:
        """The number of waiters behind the finding's key; for a deadlock, behind all its locks."""
        if self.verdict.kind in DEADLOCK_VERDICTS:
            return self.total_blocked_waiters
        return self._direct_waiters

    @property
    def _direct_waiters(self) -> int:
        """The number of waiters behind the finding's key in the lock's own queue."""
        if self.lock is None or not self.lock.lock.waiters:
            return 0
        waiters = [key.key for key in self.lock.lock.waiters]
        if self.verdict.kind is VerdictKind.BLOCKED_QUEUE:  # its key is that of the first waiter
            return len(waiters)
        if self.verdict.kind is VerdictKind.EXPIRING_WAITERS:
            return 0
        # A waiter blocks only those queued after it.
        if self.verdict.key in waiters:
            return len(waiters) - 1 - waiters.index(self.verdict.key)
        is_holder = self.verdict.key in {key.key for key in self.lock.lock.keys}
        return len(waiters) if is_holder else 0

    @property
    def total_blocked_waiters(self) -> int:
        """The number of waiters that are blocked directly, or through a chain of other locks."""
        # The wait analysis attaches `Blocks` evidence, with the total, if a lock blocks other
        # locks.
        for evidence in self.verdict.evidence:
            if isinstance(evidence, Blocks):
                return evidence.waiters or self._direct_waiters
        return self._direct_waiters


def find_busiest_lock(locks: Iterable[LockReport]) -> LockReport | None:
    """Return the held lock with the most waiters, then the oldest. Other kinds rank below locks."""

    def rank(report: LockReport) -> tuple[bool, int, float]:
        return report.lock.kind is Kind.LOCK, len(report.lock.waiters), report.held_s

    held = (report for report in locks if report.age is not None)  # only a held lock has an age
    return max(held, key=rank, default=None)


_DELAYING_VERDICTS = {kind for kind in VerdictKind if kind.stage is AlertStage.SUSPECT} - LOCK_LEAKS
"""The verdicts that may delay waiters, but do not block them permanently."""

SORT_POSITIONS = {
    member: index
    for enum_type in (VerdictKind, Confidence)
    for index, member in enumerate(enum_type)
}
"""The sort position of each verdict kind (worst first) and confidence (most certain first)."""


def rank_finding(finding: Finding) -> tuple[int, ...]:
    """
    Return a finding's sort key, by harm: severity, then waiters that gave up, then current waiters.

    Every list of findings or locks, in every format, uses this order.

    Ties go to the key with the lowest create revision. etcd stores no times, but a leak from hours
    ago has a lower revision than a running job. A lock that is named like a leader comes last in a
    tie, because a leader is old by design.
    """
    verdict, lock = finding
    waiters = finding.total_blocked_waiters
    # A late renewal or a long TTL is not the reason why others wait or give up.
    is_cause = lock is not None and verdict.kind not in _DELAYING_VERDICTS
    # A cycle's finding counts the waiters of its locks, and comes before their own findings.
    is_cause = is_cause and not finding.is_part_of_cycle
    # Suspects that are not yet findings may be grouped into one report, so sort them by name
    # instead of by revision.
    holder = lock.lock.holder if lock and verdict.severity else None
    return (
        -verdict.severity,
        lock is not None and lock.lock.seniority is Seniority.LATER,
        -lock.gave_up_count if lock and is_cause else 0,
        -waiters if is_cause else 0,
        SORT_POSITIONS[verdict.kind],
        SORT_POSITIONS[verdict.confidence],
        not (waiters or verdict.has_blocked),
        lock is not None and lock.is_presumed_leader,
        not (lock and lock.is_much_longer),
        holder.create_revision if holder else 0,
    )


def sort_findings(findings: Iterable[Finding]) -> list[Finding]:
    """Sort findings by harm, but put a session leak right after the lock whose waiters cause it."""
    ranked = sorted(findings, key=rank_finding)
    for index, (verdict, _) in enumerate(ranked):
        if verdict.lock is not None:
            continue
        names = verdict.reason.locks if isinstance(verdict.reason, SessionLeak) else ()
        for at, (other, lock) in enumerate(ranked[:index] if names else ()):
            if lock and lock.lock.name in names and other.severity is verdict.severity:
                ranked.insert(at + 1, ranked.pop(index))
                break
    return ranked


def rank_lock(report: LockReport) -> tuple[tuple[int, ...], bytes]:
    """Return a lock's sort key: that of its worst verdict, then its name."""
    verdict = report.verdict
    if verdict.severity or verdict.kind is VerdictKind.SUSPECTED_LEAK:
        return rank_finding(Finding(verdict, report)), report.lock.name
    # The remaining locks are harmless. Ignore their waiters, so that rows do not move whenever a
    # waiter comes or goes.
    return (1, SORT_POSITIONS[verdict.kind]), report.lock.name


def expand_locks(reports: Iterable[LockReport]) -> Iterator[Lock]:
    """Yield every lock that the reports cover, including the equivalent ones."""
    for report in reports:
        yield report.lock
        yield from report.equivalents


def expand_in_order(reports: Sequence[LockReport]) -> Iterator[tuple[Lock, LockReport]]:
    """Yield (lock, report) for every lock that sorted reports cover, in the same sort order."""
    # The name is the last part of the sort key. If several reports tie on the other parts, their
    # locks must be merged by name, including the equivalent locks.
    for _, tied in groupby(reports, key=lambda report: rank_lock(report)[0]):
        pairs = [(lock, report) for report in tied for lock in (report.lock, *report.equivalents)]
        if any(report.equivalents for _, report in pairs):
            pairs.sort(key=lambda pair: pair[0].name)
        yield from pairs


def count_covered_locks(reports: Iterable[LockReport]) -> int:
    """Count the locks that the reports cover, including the equivalent ones."""
    return sum(report.lock_count for report in reports)


class CachedLocks(Struct, frozen=True, kw_only=True):
    """
    A summary of locks under one prefix that a check skipped, using their cached verdict.

    All of them have the same kind and verdict, a holder, and no waiters.
    """

    prefix: bytes
    kind: Kind
    verdict: VerdictKind
    lock_count: int
    oldest: Lock
    oldest_s: float
    """The proven minimum age of the oldest hold."""
    longest_s: float
    """An upper bound on the age of every hold; infinity if there is none."""
    warns_at_s: float = math.inf
    """The age at which `check` warns about the oldest lock, if it is a suspect."""


def count_held_locks(locks: Sequence[LockReport], cached: Sequence[CachedLocks]) -> int:
    """Count the recognized locks that have a holder, including those with a cached verdict."""
    known = (lock for lock in locks if lock.lock.kind is not Kind.UNKNOWN)
    analyzed = sum(lock.lock_count for lock in known if lock.lock.holder)
    return analyzed + sum(group.lock_count for group in cached)


def count_locks_by_verdict(
    locks: Iterable[LockReport], cached: Iterable[CachedLocks]
) -> Counter[VerdictKind]:
    """Count the locks per primary verdict, including those with a cached verdict."""
    counts: Counter[VerdictKind] = Counter()
    for lock in locks:
        counts[lock.verdict.kind] += lock.lock_count
    for group in cached:
        counts[group.verdict] += group.lock_count
    return counts
