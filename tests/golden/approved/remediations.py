"""The output of `revoke`, `revoke --undo` and `journal restore`."""

import io
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace
from rich.console import RenderableType

from lockdoctor.commands.journal import restore
from lockdoctor.commands.revoke.next_commands import RevokeSuggestions
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.render import (
    render_revoke_plan,
    render_undo_result,
    render_verification,
)
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from lockdoctor.remediation.plan.journal_entry import Entry, EntryId
from lockdoctor.remediation.plan.model import (
    ActionResult,
    QueueState,
    Reacquired,
    RemediationReport,
    RestorePlan,
    RestoreSkipReason,
    RevokePlan,
    SkippedKey,
    VerifiedLock,
)
from lockdoctor.remediation.plan.refusals import KeyGone, NoSuchLease
from lockdoctor.remediation.prompt import confirm_plan
from tests.support.factories.output import page
from tests.support.factories.plans import (
    a_plan,
    a_refusal,
    a_session_target,
    a_target,
    an_action_result,
    an_approved_hold,
    an_undo_result,
    full_plan,
    full_remediation_report,
    left_alone,
    report_parts,
)
from tests.support.factories.reports import a_key, an_intent, an_outcome

CONFIG = a_key(b"/app/\x1b[31mconfig", value=b"v")
SKIPPED = tuple(SkippedKey(a_key(), why) for why in RestoreSkipReason)

Parts = Callable[[], Iterable[RenderableType]]


def treatment(parts: Parts, width: int = 80) -> str:
    return page(parts(), width)


def _plan(plan: Callable[[], Any], **flags: Any) -> Parts:
    return lambda: render_revoke_plan(
        plan(), RevokeSuggestions(RevokeFlags(prefix=["/my-lock/"], **flags))
    )


def _suspect(name=b"/my-lock/", lease=0x0AA7A2AF21901807, status="blocking", waiters=5, **fields):
    key = a_key(lock=name, lease_id=lease)
    hold = an_approved_hold(name, hold=key, held_at_least_s=385.0, status=status, waiters=waiters)
    return a_target(
        lease_id=LeaseId(lease),
        approved_holds=(hold,),
        verdict=VerdictKind.SUSPECTED_LEAK,
        confidence=Confidence.POSSIBLE,
        **fields,
    )


class _EchoingInput(io.StringIO):
    """Answers that are echoed to the screen, as on a terminal."""

    def __init__(self, typed, screen):
        super().__init__(typed)
        self.screen = screen

    def readline(self, *_):
        line = super().readline()
        self.screen.write(line)
        return line


def _dialog(plan: RevokePlan, typed: str, width: int):
    screen = io.StringIO()
    screen.write(page(render_revoke_plan(plan), width))
    return confirm_plan(plan, _EchoingInput(typed, screen), screen), screen


def revoke_screen(width: int) -> str:
    """Return the full screen of `revoke /my-lock/ --verify 30s` on the per-request leak."""
    plan, screen = _dialog(
        replace(a_plan(), targets=(), offered=(_suspect(),)), "/my-lock/\n", width
    )
    lock = {"lock": b"/my-lock/", "lease_id": 0x0AA7A2AF219021F1}
    queue = QueueState(**lock, holder=b"/my-lock//aa7a2af219021f1", was_waiting=True)
    relapse = Reacquired(
        **lock, key=queue.holder, was_waiting=True, renewals=1, held_s=30.0, waiters=5, gave_up=29
    )
    result = an_action_result(target=plan.targets[0], queues=(queue,))
    report = RemediationReport(plan=plan, results=(result,), watched_s=30.0, relapses=(relapse,))
    screen.write(page(report_parts(report, RevokeSuggestions(RevokeFlags(verify_s=30.0))), width))
    return screen.getvalue()


def offers_screen(width: int) -> str:
    """`revoke --prefix --local` with a confirmed leak, suspects and keyless leases."""
    offered = (
        _suspect(b"/my-lock/billing", process="billing (pid 4711)"),
        _suspect(b"/my-lock/tenants/eu-west/nightly-report", 0x3F9BA2AF21905215, "suspect", 0),
        _suspect("/my-lock/订单".encode(), 0x3F9BA2AF21905216, "suspect", 0),
        *[a_session_target()] * 12,
    )
    typed = "/my-lock/orders\n/my-lock/billing\n\ny\nq\n"
    plan, screen = _dialog(a_plan(offered=offered), typed, width)
    results = tuple(an_action_result(target=target) for target in plan.targets)
    screen.write(page(report_parts(RemediationReport(plan=plan, results=results)), width))
    return screen.getvalue()


def _verified(**fields: Any) -> Parts:
    def lock(name, ended_holds, lease_id, held_s, *, is_usual=False):
        return VerifiedLock(
            lock=name,
            ended_holds=ended_holds,
            lease_id=lease_id,
            held_s=held_s,
            is_usual_hold=is_usual,
        )

    waiter, stranger = full_remediation_report().relapses
    report = RemediationReport(
        plan=a_plan(),
        results=(),
        watched_s=30.0,
        relapses=(waiter, stranger, replace(waiter, waiters=2), replace(waiter, gave_up=29)),
        verified=(
            lock(b"/free", 0, None, 0.0),
            lock(b"/used", 3, None, 0.0),
            lock(b"/busy", 34, 0xA1, 0.5, is_usual=True),
            lock(b"/held", 0, 0xA1, 12.0),
        ),
        **fields,
    )
    return lambda: render_verification(report)


def _undone(*args: Any, **fields: Any) -> Parts:
    return lambda: render_undo_result(an_undo_result(*args, **fields))


TREATMENTS: dict[str, Parts] = {
    "plan": _plan(a_plan),
    "plan_left_alone": _plan(
        lambda: replace(a_plan(), targets=(), left_alone=(left_alone(b"/my-lock/a", "blocking"),)),
        yes=True,
    ),
    "plan_sessions": _plan(
        lambda: a_plan(a_session_target(), beyond_most=14, idle_sessions=485),
        sessions=True,
        yes=True,
    ),
    "verified": _verified(),
    "verified_partly": _verified(stopped="etcd is unreachable"),
    "plan_everything": _plan(full_plan),
    "plan_nothing_left": _plan(
        lambda: replace(a_plan(), targets=(), refused=(a_refusal(),), too_young=1)
    ),
    "plan_nothing_found": _plan(lambda: replace(a_plan(), targets=())),
    "plan_no_such_lease": _plan(
        lambda: replace(
            a_plan(),
            targets=(),
            refused=(a_refusal(reasons=(NoSuchLease(),), lock=None, key=None),),
        )
    ),
    "plan_alarm": _plan(lambda: a_plan(alarms=(ClusterAlarm("NOSPACE", 0xA1),))),
    "plan_full": _plan(
        lambda: a_plan(
            a_target(Action.RELEASE),
            alarms=(ClusterAlarm("NOSPACE", 0xA1),),
            might_refuse_deletes=True,
        )
    ),
    "plan_full_revoke": _plan(
        lambda: a_plan(alarms=(ClusterAlarm("NOSPACE", 0xA1),), might_refuse_deletes=True)
    ),
    "treated_everything": lambda: report_parts(full_remediation_report()),
    "treated": lambda: report_parts(
        RemediationReport(plan=a_plan(), results=(an_action_result(),))
    ),
    "undone": _undone(),
    "undone_gone": _undone(Result.REFUSED, changed=(KeyGone(b"/k"),)),
    "undone_partly": _undone(Result.PARTLY, failure="no"),
    "undone_unrecorded": _undone(unrecorded="no room"),
}


def restore_plan(*, will_act: bool = False, **fields: Any) -> str:
    entry = Entry(an_intent(keys=(CONFIG, a_key())), an_outcome())
    values = {"entry": entry, "keys": (CONFIG,), "left": (), "ttl_s": None, **fields}
    return page(restore.render_restore_plan(RestorePlan(**values), will_act=will_act))


def restored(result: Result = Result.DONE, **fields: Any) -> str:
    values: dict[str, Any] = {
        "entry_id": EntryId("f00d"),
        "result": result,
        "put": (CONFIG,),
        "skipped": (),
        "failure": None,
        "unrecorded": None,
        "took_s": 0.1,
        **fields,
    }
    keys = (*values.pop("put"), *(skipped_key.key for skipped_key in values["skipped"]))
    values["target"] = RestorePlan(
        entry=Entry(an_intent(), an_outcome()), keys=keys, left=(), ttl_s=None
    )
    return page(restore.render_restore_result(ActionResult(**values)))


PAGES: dict[str, Callable[[], str]] = {
    **{f"treatment/{name}": partial(treatment, parts) for name, parts in TREATMENTS.items()},
    "treatment/plan_everything_140": partial(treatment, TREATMENTS["plan_everything"], 140),
    "treatment/treated_everything_140": partial(treatment, TREATMENTS["treated_everything"], 140),
    **{f"treatment/revoke_{width}": partial(revoke_screen, width) for width in (80, 140)},
    **{f"treatment/offers_{width}": partial(offers_screen, width) for width in (80, 140)},
    "restore/plan": partial(restore_plan, left=SKIPPED),
    "restore/plan_that_acts": partial(restore_plan, will_act=True),
    "restore/plan_of_a_hold": partial(restore_plan, keys=(a_key(), CONFIG), ttl_s=600),
    "restore/plan_of_an_unknown_outcome": partial(restore_plan, entry=Entry(an_intent(), None)),
    "restore/nothing": partial(restore_plan, keys=(), left=SKIPPED[:1]),
    "restore/done": restored,
    "restore/unknown": partial(
        restored, Result.UNKNOWN, skipped=SKIPPED, failure="no \x1banswer", unrecorded="no room"
    ),
    "restore/failed": partial(restored, Result.FAILED, put=(), skipped=SKIPPED, failure="denied"),
}
