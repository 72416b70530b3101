"""Check results and lock reports shared by several tests."""

from typing import Any

from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult, ClusterChecks, FailedCheck
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.ranges import parse_range
from lockdoctor.core.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.core.evidence.holds import Held, KeptOut, SeenInEarlierRuns, WarnsAfter
from lockdoctor.core.evidence.queue import GaveUpEarlier, NoHandOver, Waiters
from lockdoctor.core.evidence.renewals import Renewed
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_report, a_verdict

FAILED = FailedCheck(at=NOON, took_s=2.0, reason="Cannot reach etcd at 127.0.0.1:1: nobody listens")
LIMITS = MetricLimits(
    warning={"waiters": parse_range("3"), "oldest_hold": parse_range("~:3600")},
    critical={"waiters": parse_range("20")},
)


def a_check_result(*locks: LockReport, **fields: Any) -> CheckResult:
    """Build the result of a second check of a prefix; `fields` override the defaults."""
    return CheckResult(
        took_s=fields.pop("took_s", 0.1234),
        limits=fields.pop("limits", MetricLimits(warning={}, critical={})),
        first_run_unknown=False,
        problems=fields.pop("problems", ()),
        report=a_report(*locks, **{"window_s": 0.0, "lookups": 5, "past_runs": 1, **fields}),
    )


def a_leak() -> LockReport:
    """Build a critical leak: held for hours, kept alive, with four waiters."""
    lock = a_lock(waiters=4)
    verdict = a_verdict(
        lock=lock,
        severity=Severity.CRITICAL,
        evidence=(
            Held(12_000.0, 12_300.0),
            Renewed(61, 3900.0, 63.0),
            NoHandOver(12_000.0),
            Waiters(4, 3900.0),
            SeenInEarlierRuns(3, 600.0, NOON),
        ),
    )
    return a_lock_report(lock, verdict, age=HoldAge(at_least_s=12_000.0, at_most_s=12_300.0))


def a_suspect(name=b"/my-lock/", *, held_s=970.0, warns=False, waiters=0, gave_up=0):
    """Build a suspected leak, which is also a blocked queue if it has or had waiters."""
    lock, blocks = a_lock(name, waiters=waiters), bool(waiters or gave_up)
    queue = (Waiters(waiters, 4.0), GaveUpEarlier(gave_up)) if blocks else ()
    quiet = () if warns or blocks else (WarnsAfter(3600.0),)
    hold_evidence = (Renewed(48, held_s, 21.0), NoHandOver(held_s), *queue, Held(held_s, None))
    verdicts = [
        a_verdict(
            VerdictKind.SUSPECTED_LEAK,
            lock=lock,
            severity=Severity.WARNING if warns else Severity.OK,
            confidence=Confidence.POSSIBLE,
            evidence=(*quiet, *hold_evidence),
        )
    ]
    if blocks:
        first = (
            {"key": lock.waiters[0].key, "leases": (lock.waiters[0].lease_id,)} if waiters else {}
        )
        evidence = (KeptOut(held_s), *queue)
        verdicts.insert(
            0, a_verdict(VerdictKind.BLOCKED_QUEUE, lock=lock, evidence=evidence, **first)
        )
    age, activity = HoldAge(at_least_s=held_s), QueueActivity(watched_s=0.0)
    report = a_lock_report(lock, *verdicts, age=age, activity=activity)
    return replace(report, gave_up_earlier=gave_up, blocking_for_s=held_s if blocks else 0.0)


def a_pile_up(pattern=b"/my-lock/job-*"):
    """Build a verdict on held locks that pile up under unique names."""
    pile_up = LocksPileUp(pattern, 3, 40, 900.0)
    return Verdict(
        kind=VerdictKind.LOCK_PILE_UP,
        severity=Severity.WARNING,
        confidence=Confidence.LIKELY,
        key=pattern.replace(b"*", b"1/a1"),
        leases=(0xA1, 0xA2, 0xA3),
        reason=pile_up,
        evidence=(pile_up,),
        remedy=Advice.RELEASE_EACH_LOCK,
    )


def a_duplicate(address="10.0.0.7:80"):
    """Build a verdict on an address that is registered several times."""
    repeated = RegisteredRepeatedly(b"/my-lock/services/", address, 3)
    return replace(
        a_pile_up(b"/my-lock/services/*"),
        kind=VerdictKind.DUPLICATE_REGISTRATION,
        reason=repeated,
        evidence=(repeated,),
        remedy=Advice.REGISTER_ONCE,
    )


def a_healthy_lock(name: bytes = b"/my-lock/mail") -> LockReport:
    """Build a healthy lock that was just acquired."""
    lock = a_lock(name)
    return a_lock_report(
        lock, a_verdict(VerdictKind.HEALTHY, lock=lock), age=HoldAge(at_least_s=0.0)
    )


def some_clusters() -> ClusterChecks:
    """Build checks of a healthy, a leaking and an unreachable cluster."""
    return ClusterChecks(
        by_name={
            "ams1": a_check_result(a_healthy_lock()),
            "fra1": a_check_result(a_leak()),
            "lon|1": FAILED,
        },
        took_s=2.25,
    )
