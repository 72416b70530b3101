"""Factories for revoke plans and remediation reports."""

from typing import Any

from msgspec.structs import replace

from lockdoctor.commands.revoke.next_commands import RevokeSuggestions
from lockdoctor.commands.revoke.render import (
    is_summed_up,
    render_revoke_summary,
    render_target_result,
    render_verification,
)
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from lockdoctor.core.write_policy.reasons import NotFlagged, OutsideKeys
from lockdoctor.remediation.plan.journal_entry import Entry, EntryId
from lockdoctor.remediation.plan.model import (
    ActionResult,
    ApprovedHold,
    LeftAlone,
    QueueState,
    Reacquired,
    Refusal,
    RemediationReport,
    RevokePlan,
    Target,
)
from lockdoctor.remediation.plan.refusals import KeyRecreated, LeaseGoneAlready
from tests.support.factories.report_examples import HOSTILE
from tests.support.factories.reports import HOLDER, NOON, a_key, an_intent

ORDERS = b"/my-lock/orders"
NEXT = b"/my-lock/orders/a1"
EVIDENCE = ("Held for at least 12 min 30 s. lockdoctor cannot tell when it started.",)


def an_approved_hold(name: bytes = ORDERS, **fields: Any) -> ApprovedHold:
    defaults: dict[str, Any] = {
        "hold": a_key(lock=name),
        "is_holder": True,
        "held_at_least_s": 750.0,
        "waiters": 3,
        "next_key": NEXT,
    }
    return ApprovedHold(lock=LockId(name, Recipe.GO_MUTEX), **{**defaults, **fields})


def a_target(action: Action = Action.REVOKE, **fields: Any) -> Target:
    defaults: dict[str, Any] = {
        "lease_id": HOLDER,
        "granted_ttl_s": 60,
        "approved_holds": (an_approved_hold(),),
        "verdict": VerdictKind.LEAKED_LOCK,
        "confidence": Confidence.PROVEN,
        "evidence": EVIDENCE,
    }
    return Target(action=action, **{**defaults, **fields})


def a_shared_target() -> Target:
    """Build a target whose lease has a key outside the prefix and too many keys to list."""
    others = tuple(replace(a_key(b"/my-lock/part/%d" % n), value_size=n) for n in range(12))
    registered = replace(a_key(b"/services/worker-7"), value_size=13)
    return a_target(
        approved_holds=(
            an_approved_hold(),
            an_approved_hold(b"/my-lock/invoices", held_at_least_s=None, waiters=0, next_key=None),
        ),
        others=(registered, *others),
        outside=(registered.key,),
    )


def a_session_target() -> Target:
    return a_target(
        lease_id=LeaseId(0x51),
        approved_holds=(),
        verdict=VerdictKind.SESSION_PILE_UP,
    )


def an_unleased_key() -> Target:
    hold = a_key(lock=b"/my-lock/stale", lease_id=0x694D7A1B2C3D4E5F)
    approved_hold = an_approved_hold(b"/my-lock/stale", hold=replace(hold, lease_id=NO_LEASE))
    return a_target(
        Action.RELEASE,
        lease_id=NO_LEASE,
        granted_ttl_s=None,
        approved_holds=(approved_hold,),
        verdict=VerdictKind.ETERNAL_LOCK,
    )


def a_refusal(**fields: Any) -> Refusal:
    defaults: dict[str, Any] = {
        "lease_id": LeaseId(0xB0B),
        "lock": b"/my-lock/reports",
        "key": b"/my-lock/reports/b0b",
        "reasons": (NotFlagged(VerdictKind.SUSPECTED_LEAK), OutsideKeys(2, b"/services/a")),
    }
    return Refusal(**{**defaults, **fields})


def left_alone(name: bytes, status: str = "suspect") -> LeftAlone:
    verdict = VerdictKind.SUSPECTED_LEAK
    return LeftAlone(
        lock=name,
        key=name + b"/b1",
        verdict=verdict,
        status=status,
        reason=NotFlagged(verdict, status),
        has_selector=True,
        is_asked=True,
    )


def a_plan(*targets: Target, **fields: Any) -> RevokePlan:
    """Build a plan with these targets, or with one default target."""
    defaults: dict[str, Any] = {
        "targets": targets or (a_target(),),
        "made_at": NOON,
        "cluster_id": 0xCDF818194E3A8C32,
        "raft_term": 2,
        "prefixes": (b"/my-lock/",),
        "quarantine_s": 60,
    }
    return RevokePlan(**{**defaults, **fields})


def full_plan() -> RevokePlan:
    """Build a plan with every kind of target, refusals and omitted locks."""
    return a_plan(
        a_target(),
        a_shared_target(),
        a_target(Action.QUARANTINE),
        a_target(
            Action.RELEASE,
            approved_holds=(an_approved_hold(is_holder=False, waiters=1, next_key=None),),
        ),
        an_unleased_key(),
        a_session_target(),
        refused=(a_refusal(), a_refusal(reasons=(LeaseGoneAlready(),), lock=None, key=None)),
        too_young=2,
        beyond_most=7,
        left_alone=tuple(left_alone(b"/my-lock/shard-%d" % n) for n in range(3)),
        coverage_gaps=(CoverageGap(what=Part.LEASES, count=None, why="denied"),),
    )


def hostile_plan() -> RevokePlan:
    """Build a plan whose lock names and keys contain markup and control characters."""
    approved_holds = [
        an_approved_hold(raw, hold=a_key(raw), next_key=raw) for raw in HOSTILE if raw
    ]
    return a_plan(*(a_target(approved_holds=(approved_hold,)) for approved_hold in approved_holds))


def an_action_result(
    result: Result = Result.DONE, target: Target | None = None, **fields: Any
) -> ActionResult[Target]:
    defaults: dict[str, Any] = {"entry_id": EntryId("5f0c1a2b3c4d"), "took_s": 0.0042}
    return ActionResult(target=target or a_target(), result=result, **{**defaults, **fields})


def full_remediation_report() -> RemediationReport:
    """Build a stopped run's report with every result and two reacquired locks."""
    queue = QueueState(lock=ORDERS, holder=NEXT, lease_id=LeaseId(0xA1), was_waiting=True)
    empty_queue = QueueState(lock=ORDERS, holder=None, lease_id=NO_LEASE, was_waiting=False)
    recreated = (KeyRecreated(a_key().key),)
    treated = (
        an_action_result(queues=(queue,)),
        an_action_result(target=a_shared_target(), queues=(empty_queue,), was_looked_up=True),
        an_action_result(target=a_target(Action.QUARANTINE), undo_until=NOON + 60),
        an_action_result(target=a_session_target(), unrecorded="the disk is full"),
        an_action_result(target=an_unleased_key()),
        an_action_result(Result.ALREADY_GONE, entry_id=None, took_s=0.0),
        an_action_result(Result.REFUSED, entry_id=None, took_s=0.0, changed=recreated),
        an_action_result(Result.PARTLY, changed=recreated),
        an_action_result(Result.FAILED, failure="etcd does not permit it"),
        an_action_result(Result.UNKNOWN, failure="timed out", was_looked_up=True),
    )
    plan = a_plan(*(result.target for result in treated), a_target(), refused=(a_refusal(),))
    relapses = (
        Reacquired(
            lock=ORDERS,
            key=NEXT,
            lease_id=LeaseId(0xA1),
            was_waiting=True,
            renewals=2,
            held_s=30.0,
        ),
        Reacquired(
            lock=ORDERS,
            key=NEXT,
            lease_id=LeaseId(0xC1),
            was_waiting=False,
            renewals=1,
            held_s=9.0,
        ),
    )
    return RemediationReport(
        plan=plan, results=treated, stopped="timed out", watched_s=30.0, relapses=relapses
    )


def report_parts(report: RemediationReport, commands: RevokeSuggestions | None = None):
    """Everything that `revoke` prints after its plan, in order."""
    commands = commands or RevokeSuggestions()
    for result in report.results:
        if not is_summed_up(result, report.plan, has_prompted=False):
            yield from render_target_result(result, report.plan, commands)
    yield from render_revoke_summary(report, commands)
    if report.watched_s is not None:
        yield f"\nVerifying for {report.watched_s:g}s..."
        yield from render_verification(replace(report, stopped=None))


def an_undo_result(
    result: Result = Result.DONE, *, lease_id: LeaseId = HOLDER, **fields: Any
) -> ActionResult[Entry]:
    defaults: dict[str, Any] = {
        "entry_id": EntryId("6f0c1a2b3c4d"),
        "took_s": 0.003,
    }
    intent = an_intent("5f0c1a2b3c4d", Action.QUARANTINE, lease_id=lease_id)
    return ActionResult(target=Entry(intent, None), result=result, **{**defaults, **fields})
