"""Example reports, locks and verdicts shared by several tests."""

from datetime import date

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.evidence.holds import Held
from lockdoctor.core.evidence.keys import (
    AbandonedSessions,
    ByDesign,
    NoLease,
    OtherKeys,
    SessionsAlike,
    SessionsGrew,
)
from lockdoctor.core.evidence.queue import (
    Blocks,
    CycleEdge,
    GaveUp,
    HandedOver,
    HolderWaits,
    NoHandOver,
    WaitCycle,
    Waiters,
)
from lockdoctor.core.evidence.renewals import LeaseEnded, NotRenewed, Renewed, Unobservable
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, Sample
from lockdoctor.core.locks.locks import Kind, Lock, LockId, Recipe
from lockdoctor.core.model.prior_runs import ResolvedFinding
from lockdoctor.core.model.verdict import (
    Accepted,
    Advice,
    Confidence,
    Severity,
    UndeterminedReason,
    Verdict,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.report.blocking_tree import BlockedLock
from lockdoctor.core.report.findings import CyclePart, LockReport
from lockdoctor.core.report.report import Report
from tests.support.factories.reports import (
    NOON,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_trace,
    a_verdict,
)

HOSTILE = (
    b"[red]bold[/red]",
    b"[link=http://x]y[/link]",
    b"\x1b[31mred\x1b]8;;http://x\x07",
    b"two\nlines\r\n\ttab",
    "abc\u202edcba\u2066".encode(),
    "zero\u200bwidth\ufeff\u00ad".encode(),
    "e\u0301\u034f\u3164\u2800".encode(),
    b"\xff\xfe\x80 not UTF-8 \xc3",
    b"\x85\xc2\x85\xc2\x9b31m",
    b"back\\slash\\x41",
    b" spaces at the ends ",
    b"$(reboot) `reboot` ; 'quoted' \"quoted\" !! -- ~ *",
    b"-starts-with-a-dash",
    "schön 日本語 🔒".encode(),
    b"\x00",
    b"n" * 10_000,
    bytes(range(1, 256)),
)
"""Names that could break the terminal, a shell command or the layout."""


def a_leak(name: bytes = b"/my-lock/orders", waiters: int = 4) -> LockReport:
    """Build a suspected leak with waiters, as a first scan reports it."""
    lock = a_lock(name, waiters=waiters)
    verdict = a_verdict(
        VerdictKind.SUSPECTED_LEAK,
        lock=lock,
        confidence=Confidence.LIKELY,
        evidence=(
            Renewed(2, 42.0, 20.8),
            NoHandOver(45.2),
            Waiters(waiters, 45.2),
            GaveUp(2, 45.2),
            Held(45.2, None),
        ),
        remedy=Advice.STATE_LIMIT,
    )
    return a_lock_report(
        lock,
        verdict,
        age=HoldAge(at_least_s=45.2, estimated_s=12_000.0),
        activity=QueueActivity(watched_s=45.2, gave_up=2),
    )


def a_proven_leak() -> LockReport:
    """A lock known to be leaked, with four waiters."""
    lock = a_lock(waiters=4)
    evidence = (Held(4000.0, 5000.0), Renewed(3, 45.2, 20.4), NoHandOver(45.2), Waiters(4, 45.2))
    return a_lock_report(
        lock,
        a_verdict(lock=lock, evidence=evidence),
        age=HoldAge(at_least_s=4000.0, at_most_s=5000.0),
    )


def accepted(verdict: Verdict) -> Verdict:
    """Return the verdict marked as accepted by the operator."""
    why = Accepted(date(2026, 3, 31), "the importer is rewritten in March [bold]\x1b[31m")
    return replace(verdict, accepted=why)


def an_accepted_leak() -> LockReport:
    """Build a proven leak that the operator has accepted."""
    leak = a_proven_leak()
    return replace(leak, verdicts=tuple(map(accepted, leak.verdicts)))


def an_eternal_lock(name: bytes = b"/my-lock/old") -> LockReport:
    """Build a lock whose key has no lease and so never expires."""
    lock = a_lock(name, holder=a_key(name, lease_id=0), recipe=Recipe.UNLEASED_KEY)
    evidence = (NoLease(in_lock_shape=True), Held(45.2, None))
    return a_lock_report(lock, a_verdict(VerdictKind.ETERNAL_LOCK, lock=lock, evidence=evidence))


def a_healthy_lock(name: bytes = b"/my-lock/fine", lease_id: int = 0x77) -> LockReport:
    """Build a lock that was handed over during the scan."""
    lock = a_lock(name, holder=a_key(lock=name, lease_id=lease_id))
    return a_lock_report(
        lock,
        a_verdict(VerdictKind.HEALTHY, lock=lock, evidence=(HandedOver(3, 45.2),)),
        age=HoldAge(at_least_s=0.0, at_most_s=45.2, estimated_s=0.5),
        activity=QueueActivity(watched_s=45.2, releases=3, hand_overs=3),
    )


def a_passing_lock(name: bytes = b"/my-lock/brief") -> LockReport:
    """Build a lock that was both acquired and released during the scan."""
    lock = replace(a_lock(name), holder=None)
    report = a_lock_report(
        lock,
        a_verdict(VerdictKind.HEALTHY, lock=lock, evidence=(HandedOver(1, 45.2),)),
        activity=QueueActivity(watched_s=45.2, releases=1, gave_up=2),
    )
    return replace(report, age=None, traces={})


def a_freed_lock(name: bytes = b"/my-lock/crashed") -> LockReport:
    """Build a lock whose crashed holder's lease expired during the scan."""
    lock = a_lock(name, holder=a_key(lock=name, lease_id=0x7A))
    gone = LeaseNotFound(
        lease_id=LeaseId(0x7A), asked_at=NOON + 40, answered_at=NOON + 40, raft_term=2
    )
    samples: list[Sample] = [a_lease_sample(lease_id=0x7A, remaining_ttl_s=30), gone]
    evidence = (NotRenewed(29.0, 31.0, 60, 1_767_268_875.0), LeaseEnded())
    report = a_lock_report(
        lock,
        a_verdict(VerdictKind.EXPIRING, lock=lock, evidence=evidence, reason=LeaseEnded()),
        trace=a_trace(samples=samples, lease_id=0x7A),
        activity=QueueActivity(watched_s=45.2, releases=1),
    )
    return replace(report, age=None)


def an_election() -> LockReport:
    """Build a healthy election, whose key is held indefinitely by design."""
    name = b"/my-lock/leader"
    holder = a_key(lock=name, lease_id=0x78)
    lock = a_lock(name, holder=holder, recipe=Recipe.GO_ELECTION, kind=Kind.ELECTION)
    return a_lock_report(
        lock, a_verdict(VerdictKind.HEALTHY, lock=lock, evidence=(ByDesign("election"),))
    )


def a_mentioned_hold(name: bytes = b"/my-lock/backup", held_s: float = 340.0) -> LockReport:
    """Build a long hold that a check mentions without warning, as no limit is configured."""
    lock = a_lock(name)
    verdict = a_verdict(
        VerdictKind.SUSPECTED_LEAK,
        lock=lock,
        severity=Severity.OK,
        confidence=Confidence.POSSIBLE,
    )
    return a_lock_report(lock, verdict, age=HoldAge(at_least_s=held_s))


def an_undetermined_lock(waiters: int = 0, *, needed_s: int = 602) -> LockReport:
    """Build a lock whose TTL is too long for the window."""
    name = b"/my-lock/slow"
    lock = a_lock(name, holder=a_key(lock=name, lease_id=0x79), waiters=waiters)
    verdict = a_verdict(
        VerdictKind.UNDETERMINED,
        lock=lock,
        confidence=Confidence.UNDETERMINED,
        evidence=(Unobservable(needed_s, 900, 12.5, 289.9),),
        remedy=WatchLonger(needed_s),
        reason=UndeterminedReason.NO_RENEWAL_SEEN,
    )
    trace = a_trace((0.0, 880), lease_id=0x79, granted_ttl_s=900)
    return a_lock_report(lock, verdict, trace=trace, activity=QueueActivity())


def leaked_sessions(count: int = 5) -> Verdict:
    """Build the verdict on a growing number of keyless leases."""
    leases = tuple(LeaseId(0x32698F1C0A1B2C00 + number) for number in range(count))
    grew = SessionsGrew(0, count, 45.2, 3, new=count, ended=0, over_runs=False)
    verdict = a_verdict(
        VerdictKind.LEAKED_SESSION,
        confidence=Confidence.LIKELY,
        evidence=(grew, AbandonedSessions(count)),
        leases=leases,
    )
    return replace(verdict, lock=None, key=None)


def a_deadlock(
    first: bytes = b"/my-lock/a", second: bytes = b"/my-lock/b", *, is_shared: bool = False
) -> Report:
    """Build a report with two deadlocked locks and a third stuck behind them."""
    ring = (
        CycleEdge(LeaseId(0xB2), first, LeaseId(0xB1), is_holder=True),
        CycleEdge(LeaseId(0xB1), second, LeaseId(0xB2), is_holder=True),
    )
    locks = [
        a_lock(name, holder=a_key(lock=name, lease_id=lease), waiters=1)
        for name, lease in ((first, 0xB1), (second, 0xB2), (b"/my-lock/c", 0xB3))
    ]
    deadlock = a_verdict(
        VerdictKind.DEADLOCK,
        lock=locks[0],
        severity=Severity.CRITICAL,
        leases=(LeaseId(0xB1), LeaseId(0xB2)),
        evidence=(WaitCycle(ring, 2, 45.2), Blocks(3, 1)),
        remedy=Advice.CHECK_EACH_HOLDER,
    )
    stuck = a_verdict(
        VerdictKind.SUSPECTED_LEAK,
        lock=locks[2],
        confidence=Confidence.POSSIBLE,
        evidence=(Renewed(2, 42.0, 20.8), Waiters(1, 45.2), HolderWaits(second)),
        remedy=Advice.FREE_OTHER_LOCK_FIRST,
    )
    rows = [(0, None, 3), (1, locks[0].id, None), (2, locks[1].id, None)]

    def in_cycle(lock: Lock) -> LockReport:
        own = a_verdict(
            VerdictKind.SUSPECTED_LEAK,
            lock=lock,
            confidence=Confidence.POSSIBLE,
            evidence=(Renewed(2, 42.0, 20.8), Waiters(1, 45.2)),
            remedy=Advice.STATE_LIMIT,
        )
        if is_shared:
            own = own.with_evidence(OtherKeys(1, (b"/services/web-1",)))
        names = dict.fromkeys(sorted((first, second)), b"/my-lock/")
        cycle = CyclePart(locks=names)
        return replace(a_lock_report(lock, deadlock, replace(own, has_blocked=True)), cycle=cycle)

    return a_report(
        in_cycle(locks[0]),
        in_cycle(locks[1]),
        replace(a_lock_report(locks[2], stuck), waits_for=HolderWaits(second)),
        blocking=tuple(
            BlockedLock(
                lock=lock.id,
                level=level,
                behind=behind,
                session=lock.holder.lease_id if lock.holder else None,
                waiters=1,
                total_waiters=blocks,
            )
            for lock, (level, behind, blocks) in zip(locks, rows, strict=True)
        ),
    )


def everything() -> Report:
    """A report with something in every section."""
    return a_report(
        a_leak(),
        an_eternal_lock(b"/my-lock/[red]old[/red]\x1b[31m"),
        a_freed_lock(),
        a_passing_lock(),
        a_healthy_lock(),
        an_election(),
        an_undetermined_lock(),
        sessions=tuple(map(a_session, range(0x51, 0x54))),
        session_groups=(
            SessionsAlike(2, "8e9e05c52164694d", "694d", 60, 20.4, NOON),
            SessionsAlike(1, None, None, 30, None, None),
        ),
        session_verdicts=(leaked_sessions(),),
        coverage_gaps=(
            CoverageGap(what=Part.LEASE_LIST, count=None, why="etcdserver: permission denied"),
            CoverageGap(what=Part.LEASES, count=3, why="the time is over"),
        ),
        notes=("The leader changed once.",),
    )


def a_later_run() -> Report:
    """Build a later run's report with one accepted and two resolved findings."""
    return a_report(
        an_accepted_leak(),
        a_healthy_lock(),
        past_runs=12,
        resolved=(
            ResolvedFinding(
                kind=VerdictKind.LEAKED_LOCK,
                lock=LockId(b"/my-lock/[red]mail[/red]", Recipe.GO_MUTEX),
                since_at=NOON - 3600.0,
                runs=12,
                force_released_at=NOON - 60.0,
            ),
            ResolvedFinding(kind=VerdictKind.LEAKED_SESSION, lock=None, since_at=NOON, runs=1),
        ),
    )
