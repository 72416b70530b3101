"""Factories for locks, verdicts and reports, with defaults for every field."""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import Held, KeptOut
from lockdoctor.core.evidence.keys import Keyless
from lockdoctor.core.evidence.queue import GaveUp, GaveUpEarlier, NoHandOver, Waiters
from lockdoctor.core.evidence.renewals import Renewed
from lockdoctor.core.inference import ttl_resets
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.locks import Kind, Lock, LockKey, Recipe
from lockdoctor.core.model.verdict import Advice, Confidence, Remedy, Severity, Verdict, VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport, SessionReport
from lockdoctor.core.report.report import ClusterInfo, Report
from lockdoctor.remediation.plan.journal_entry import Actor, EntryId, Intent, OutcomeLine, Reason

NOON = 1_767_268_800.0
"""2026-01-01 12:00:00 UTC."""

HOLDER = LeaseId(0x32698F1C0A1B2C3D)


def a_lease_sample(
    *,
    at: float = NOON,
    remaining_ttl_s: int = 59,
    granted_ttl_s: int = 60,
    lease_id: int = HOLDER,
    took_s: float = 0.0,
    raft_term: int = 2,
    attached_keys: tuple[bytes, ...] | None = None,
) -> LeaseSample:
    return LeaseSample(
        lease_id=LeaseId(lease_id),
        asked_at=at,
        answered_at=at + took_s,
        granted_ttl_s=granted_ttl_s,
        remaining_ttl_s=remaining_ttl_s,
        raft_term=raft_term,
        attached_keys=attached_keys,
    )


def a_key(
    key: bytes | None = None,
    *,
    lock: bytes = b"/my-lock/orders",
    lease_id: int = HOLDER,
    create_revision: int = 10,
    version: int = 1,
    value: bytes = b"",
) -> LockKey:
    return LockKey(
        key=b"%s/%x" % (lock, lease_id) if key is None else key,
        create_revision=create_revision,
        mod_revision=create_revision + version - 1,
        version=version,
        lease_id=LeaseId(lease_id),
        value=value,
        value_size=len(value),
    )


def a_lock(
    name: bytes = b"/my-lock/orders",
    *,
    holder: LockKey | None = None,
    waiters: int = 0,
    recipe: Recipe = Recipe.GO_MUTEX,
    kind: Kind = Kind.LOCK,
    **fields: Any,
) -> Lock:
    """Build a mutex whose waiters have the leases 0xa1, 0xa2 and so on."""
    fields.setdefault("has_queue", holder is None or holder.key != name)
    return Lock(
        name=name,
        recipe=recipe,
        kind=kind,
        holder=holder or a_key(lock=name),
        waiters=tuple(
            a_key(lock=name, lease_id=0xA0 + n, create_revision=10 + n)
            for n in range(1, waiters + 1)
        ),
        **fields,
    )


def a_trace(
    *remaining: tuple[float, int],
    lease_id: int = HOLDER,
    granted_ttl_s: int = 60,
    samples: Iterable[Sample] | None = None,
) -> RenewalTrace:
    """Build a trace from (seconds after `NOON`, remaining TTL) pairs, with no leader change."""
    points = remaining or ((0.0, 44), (21.8, 57), (42.0, 56))
    built = [
        a_lease_sample(
            at=NOON + at,
            remaining_ttl_s=left,
            granted_ttl_s=granted_ttl_s,
            lease_id=lease_id,
            attached_keys=(b"/my-lock/orders/%x" % lease_id,) if lease_id > 0 else (b"key",),
        )
        for at, left in points
    ]
    leadership = Leadership({}, (), {}, assumes_confirmed=True)
    return ttl_resets.build_trace(LeaseId(lease_id), list(samples or built), leadership)


def a_verdict(
    kind: VerdictKind = VerdictKind.LEAKED_LOCK,
    *,
    lock: Lock | None = None,
    severity: Severity | None = None,
    confidence: Confidence = Confidence.PROVEN,
    evidence: tuple[Evidence, ...] | None = None,
    remedy: Remedy = Advice.FREE_AND_FIX,
    **fields: Any,
) -> Verdict:
    """Build a verdict on a lock's holder, by default a leak."""
    subject = lock or a_lock()
    holder = subject.holder
    evidence = _leak(subject) if evidence is None else evidence
    has_queue = any(
        isinstance(fact, Waiters | GaveUp | GaveUpEarlier | KeptOut) for fact in evidence
    )
    return Verdict(
        kind=kind,
        severity=_severity(kind) if severity is None else severity,
        confidence=confidence,
        **{
            "lock": subject.id,
            "key": holder.key if holder else None,
            "leases": (holder.lease_id,) if holder and holder.has_lease else (),
            "reason": evidence[0] if evidence else NoHandOver(45.2),
            "has_blocked": kind is VerdictKind.SUSPECTED_LEAK and has_queue,
            **fields,
        },
        evidence=evidence,
        remedy=remedy,
    )


def a_lock_report(
    lock: Lock | None = None,
    *verdicts: Verdict,
    prefix: bytes = b"/my-lock/",
    trace: RenewalTrace | None = None,
    age: HoldAge | None = None,
    activity: QueueActivity | None = None,
) -> LockReport:
    """Build a lock report, by default of a leak."""
    subject = lock or a_lock()
    holder = subject.holder
    holder_trace = trace or a_trace(lease_id=holder.lease_id if holder else HOLDER)
    return LockReport(
        lock=subject,
        prefix=prefix,
        verdicts=verdicts or (a_verdict(lock=subject),),
        age=age or HoldAge(at_least_s=45.2),
        activity=activity or QueueActivity(watched_s=45.2),
        traces={holder_trace.lease_id: holder_trace} if holder is None or holder.has_lease else {},
    )


def a_finding(lock: LockReport | None = None) -> Finding:
    """Build a finding from a lock's first verdict."""
    report = lock or a_lock_report()
    return Finding(report.verdict, report)


def a_session(
    lease_id: int = 0x51, kind: VerdictKind = VerdictKind.IDLE_SESSION, **fields: Any
) -> SessionReport:
    """Build the report on a keyless lease."""
    trace = fields.pop("trace", None) or a_trace(lease_id=lease_id)
    return SessionReport(
        trace=trace,
        verdict=Verdict(
            kind=kind,
            severity=Severity.OK,
            confidence=Confidence.PROVEN,
            lock=None,
            key=None,
            leases=(LeaseId(lease_id),),
            reason=Keyless(),
            evidence=(Keyless(),),
            remedy=Advice.NOTHING,
        ),
        **{"is_new": False, "gave_up": False, **fields},
    )


def a_report(*locks: LockReport, **fields: Any) -> Report:
    """Build the report of a 45s scan of /my-lock/ that saw only these locks."""
    return Report(
        **{
            "started_at": NOON,
            "watched_s": 45.2,
            "window_s": 60.0,
            "lookups": 36,
            "interrupted": None,
            "cluster": ClusterInfo(
                cluster_id=0xCDF818194E3A8C32,
                version="3.4.23",
                endpoint="http://127.0.0.1:2379",
                raft_term=2,
                revision=4321,
                leader_changes=0,
            ),
            "prefixes": (b"/my-lock/",),
            "lock_groups": locks,
            "sessions": (),
            "session_verdicts": (),
            "coverage_gaps": (),
            **fields,
        }
    )


def _severity(kind: VerdictKind) -> Severity:
    fine = {
        VerdictKind.HEALTHY,
        VerdictKind.EXPIRING,
        VerdictKind.SHARED_LEASE,
        VerdictKind.IDLE_SESSION,
        VerdictKind.UNDETERMINED,
    }
    return Severity.OK if kind in fine else Severity.WARNING


def _leak(lock: Lock) -> tuple[Evidence, ...]:
    queue = (Waiters(len(lock.waiters), 45.2),) if lock.waiters else ()
    return (Held(45.2, None), Renewed(3, 45.2, 20.4), NoHandOver(45.2), *queue)


def an_intent(entry_id: str = "e1", action: Action = Action.REVOKE, **fields: Any) -> Intent:
    """Build a journal intent to revoke the holder of /my-lock/orders."""
    key = a_key()
    defaults: dict[str, Any] = {
        "at": NOON,
        "who": Actor(user="ops", host="bastion", pid=4711),
        "why": Reason(verdict="leaked-lock", confidence="proven", evidence=("It was renewed.",)),
        "cluster_id": 0xC1,
        "lease_id": key.lease_id,
        "granted_ttl_s": 60,
        "locks": (b"/my-lock/orders",),
        "keys": (key,),
    }
    return Intent(entry_id=EntryId(entry_id), action=action, **defaults | fields)


def an_outcome(entry_id: str = "e1", result: Result = Result.DONE, **fields: Any) -> OutcomeLine:
    defaults: dict[str, Any] = {"at": NOON + 1, "detail": "The lease is gone.", "took_s": 0.25}
    return OutcomeLine(entry_id=EntryId(entry_id), result=result, **defaults | fields)


def with_alarms(report: Report, *alarms: ClusterAlarm) -> Report:
    return replace(report, cluster=replace(report.cluster, alarms=alarms))
