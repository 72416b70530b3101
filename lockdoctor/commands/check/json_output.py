"""Write the result of `check` as JSON."""

from typing import TextIO

from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckOutcome,
    ClusterChecks,
    FailedCheck,
)
from lockdoctor.commands.check.metrics import ExceededLimit
from lockdoctor.commands.check.summary import status_line
from lockdoctor.core.formatting import safe
from lockdoctor.output.json.report import report_fields
from lockdoctor.output.json.values import (
    SCHEMA_VERSION,
    Json,
    Streamed,
    encode_each,
    lease_id_json,
    round_to_ms,
    scalar_json,
    text_and_base64,
    write_streamed,
)
from lockdoctor.remediation.messages import describe_action_result
from lockdoctor.remediation.plan.messages import (
    format_failure,
    format_refusal_reasons,
)
from lockdoctor.remediation.plan.model import ActionResult, Refusal, Target
from lockdoctor.remediation.plan.unattended import SkippedLock, UnattendedResult


def write_check_json(check: CheckOutcome, out: TextIO) -> None:
    """
    Write the result of a check as one JSON document.

    For one cluster this is the document of `scan` with an added `check` object; a failed check has
    no scan data. For several clusters, their documents are nested under `clusters`.
    """
    document = _clusters_json(check) if isinstance(check, ClusterChecks) else _cluster_json(check)
    write_streamed(document, out)


def _clusters_json(checks: ClusterChecks) -> Streamed:
    """Return the overall status, then each cluster's full document, worst first."""
    return Streamed(
        schema_version=SCHEMA_VERSION,
        status=checks.health.name.lower(),
        summary=status_line(checks),
        took_s=round(checks.took_s, 3),
        problems=[safe(problem) for problem in checks.problems],
        clusters=(
            Streamed(
                cluster=safe(name), status=check.health.name.lower(), document=_cluster_json(check)
            )
            for name, check in checks.worst_first
        ),
    )


def _cluster_json(check: AnyCheckResult) -> Streamed:
    scan = {} if isinstance(check, FailedCheck) else report_fields(check.report)
    return Streamed(schema_version=SCHEMA_VERSION, check=_check_json(check), **scan)


def _check_json(check: AnyCheckResult) -> Json:
    """Return the `check` object of the document. It has the same keys if the check failed."""
    common = {
        "status": check.health.name.lower(),
        "summary": status_line(check),
        "took_s": round(check.took_s, 3),
    }
    if isinstance(check, FailedCheck):
        placeholders: Json = {"is_first": None, "metrics": None, "alarms": []}
        return {**common, **placeholders, "problems": [safe(check.reason)], "treatment": None}
    return {
        **common,
        "is_first": check.is_first_run,
        "metrics": {name: round_to_ms(value) for name, value in check.metrics.by_name.items()},
        "alarms": [_exceeded_limit_json(exceeded) for exceeded in check.exceeded_limits],
        "problems": [safe(problem) for problem in check.problems],
        "treatment": _remediation_json(check.remediation) if check.remediation else None,
    }


def _exceeded_limit_json(exceeded: ExceededLimit) -> Json:
    return {
        "metric": exceeded.metric,
        "severity": exceeded.severity.name.lower(),
        "value": round(exceeded.value, 3),
        "range": exceeded.limit.text,
    }


def _remediation_json(unattended: UnattendedResult) -> Json:
    """Return the `treatment` object: the locks that --treat freed or skipped, and any failure."""
    return {
        "count": unattended.action_count,
        "treated": list(map(_treated_json, unattended.results)),
        "spared": [
            *map(_refusal_json, unattended.refused),
            *map(_skipped_json, unattended.skipped),
        ],
        "failure": None if unattended.failure is None else format_failure(unattended.failure),
    }


def _treated_json(treated: ActionResult[Target]) -> Json:
    return {
        "locks": encode_each("lock", (hold.lock.name for hold in treated.target.approved_holds)),
        "lease": lease_id_json(treated.target.lease_id),
        "action": treated.target.action.value,
        "result": treated.result.value,
        "text": describe_action_result(treated),
        "entry": scalar_json(treated.entry_id),
    }


def _refusal_json(refusal: Refusal) -> Json:
    lock = refusal.lock or refusal.key or b""
    return {**text_and_base64("lock", lock), "why": format_refusal_reasons(refusal.reasons)}


def _skipped_json(skipped: SkippedLock) -> Json:
    return {
        **text_and_base64("lock", skipped.lock.lock.name),
        "why": skipped.why.value,
    }
