"""The JSON output of `revoke` and `journal restore`."""

from typing import TextIO

from lockdoctor.core.formatting import safe
from lockdoctor.output.json.values import (
    Json,
    encode_each,
    key_json,
    lease_id_json,
    pick_fields,
    scalar_json,
    text_and_base64,
    timestamp_json,
    write_indented,
    write_versioned,
)
from lockdoctor.remediation.messages import describe_action_result
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.messages import format_failure
from lockdoctor.remediation.plan.model import (
    ActionResult,
    AnyTarget,
    QueueState,
    Reacquired,
    RemediationReport,
    RestorePlan,
    RevokePlan,
    SkippedKey,
    Target,
)
from lockdoctor.remediation.plan.serialization import plan_to_json, reason_to_json


def write_plan_file(plan: RevokePlan, out: TextIO) -> None:
    """Write a plan as JSON, in the format of --plan and --from-plan."""
    write_indented(plan_to_json(plan), out)


def write_remediation(plan: RevokePlan, report: RemediationReport | None, out: TextIO) -> None:
    """Write a plan and its results as JSON; `report` is None if the plan was not executed."""
    treatment = _report_to_json(report) if report else None
    write_versioned({"plan": plan_to_json(plan), "treatment": treatment}, out)


def write_undo_result(undone: ActionResult[Entry], out: TextIO) -> None:
    intent = undone.target.intent
    document = {
        "undone": safe(intent.entry_id),
        "lease": lease_id_json(intent.lease_id),
        "locks": encode_each("lock", intent.locks),
        **_result_to_json(undone),
    }
    write_versioned(document, out)


def write_restore(
    plan: RestorePlan, restored: ActionResult[RestorePlan] | None, out: TextIO
) -> None:
    """Write a restore plan and its result as JSON; `restored` is None if it was not executed."""
    document = {
        "of": safe(plan.entry.intent.entry_id),
        "ttl_s": plan.ttl_s,
        "keys": list(map(key_json, plan.keys)),
        "left": list(map(_skipped_key_to_json, plan.left)),
        "restored": restored
        and {
            **_result_to_json(restored),
            "left": list(map(_skipped_key_to_json, restored.skipped)),
        },
    }
    write_versioned(document, out)


def _skipped_key_to_json(skipped: SkippedKey) -> Json:
    return {**text_and_base64("key", skipped.key.key), "why": skipped.why.value}


def _report_to_json(report: RemediationReport) -> Json:
    return {
        "all_done": report.is_successful,
        "stopped": None if report.stopped is None else format_failure(report.stopped),
        "untouched": len(report.plan.targets) - len(report.results),
        "targets": list(map(_target_result_to_json, report.results)),
        "watched_s": report.watched_s,
        "relapses": list(map(_reacquired_to_json, report.relapses)),
    }


def _target_result_to_json(result: ActionResult[Target]) -> Json:
    until = result.undo_until
    return {
        "action": result.target.action.value,
        "lease": lease_id_json(result.target.lease_id),
        "locks": encode_each("lock", (hold.lock.name for hold in result.target.approved_holds)),
        **_result_to_json(result),
        "queues": list(map(_queue_to_json, result.queues)),
        "undo_until": None if until is None else timestamp_json(until),
    }


def _result_to_json(result: ActionResult[AnyTarget]) -> Json:
    return {
        "result": result.result.value,
        "text": describe_action_result(result),
        "entry": scalar_json(result.entry_id),
        "changed": list(map(reason_to_json, result.changed)),
        "failure": None if result.failure is None else format_failure(result.failure),
        "looked_up": result.was_looked_up,
        "took_s": round(result.took_s, 6),
        "unrecorded": scalar_json(result.unrecorded),
    }


def _queue_to_json(queue: QueueState) -> Json:
    return {
        **text_and_base64("lock", queue.lock),
        **text_and_base64("holder", queue.holder),
        "lease": lease_id_json(queue.lease_id),
        "was_next": queue.was_waiting,
    }


def _reacquired_to_json(relapse: Reacquired) -> Json:
    return {
        **text_and_base64("lock", relapse.lock),
        **text_and_base64("key", relapse.key),
        "lease": lease_id_json(relapse.lease_id),
        **pick_fields(
            relapse, "was_waiting", "renewals", "held_s", "waiters", "gave_up", "came_back"
        ),
    }
