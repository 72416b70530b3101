"""The ENDED and FIXED messages, on findings of earlier runs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.analysis.report import Report
from lockdoctor.formatting import brief_name, count, format_time
from lockdoctor.model.prior_runs import ResolvedFinding
from lockdoctor.model.verdict import LOCK_LEAKS, STUCK_VERDICTS, VerdictKind
from lockdoctor.output import status
from lockdoctor.output.messages.findings import SESSION_LEAKS, join_names

ENDED, FIXED = "ENDED", "FIXED"


def describe_outcomes(report: Report) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for the findings that are fixed, and for those that only ended."""
    # A lock can have had two findings, such as a suspected leak and its blocked queue.
    on_locks = {found.lock: found for found in report.resolved if found.lock}.values()
    fixed = [found for found in on_locks if found.is_fixed]
    ended = [found for found in on_locks if not found.is_fixed]
    others = [found for found in report.resolved if found.lock is None]
    if fixed:
        is_closed = report.has_session_list and all(
            session.verdict.kind is VerdictKind.EXPIRING for session in report.sessions
        )
        yield (
            FIXED,
            _describe_fixed(fixed) + (", and no session was left open." if is_closed else "."),
        )
        others = [found for found in others if not (is_closed and found.kind in SESSION_LEAKS)]
    sentences = [*_describe_ended(ended), *dict.fromkeys(map(_describe_ended_group, others))]
    if stuck := [found for found in ended if found.kind in STUCK_VERDICTS]:
        sentences.append(
            "The releases since do not yet show that the code is fixed."
            if any(found.releases for found in stuck)
            else "No release has been seen since, so it is not known whether the code is fixed."
        )
    if sentences:
        yield ENDED, " ".join(sentences)


def _join_locks(findings: Sequence[ResolvedFinding]) -> str:
    return join_names([brief_name(found.lock.name) for found in findings if found.lock])


def _name_finding(finding: ResolvedFinding) -> str:
    """Return a phrase such as "suspected leak of /a/", without an article."""
    if finding.kind in LOCK_LEAKS:
        # The history does not record whether a suspected leak was "suspect" or "blocking".
        suspected = "" if finding.kind is VerdictKind.LEAKED_LOCK else "suspected "
        return f"{suspected}leak of {_join_locks([finding])}"
    on_lock = f" on {_join_locks([finding])}" if finding.lock else ""
    return f"{status.kind_status(finding.kind)} finding{on_lock}"


def _describe_fixed(findings: Sequence[ResolvedFinding]) -> str:
    if findings[1:]:
        return f"Since the findings on {_join_locks(findings)} ended, later holds were released"
    releases = count(findings[0].releases, "later hold")
    verb = "was" if findings[0].releases == 1 else "were"
    return f"Since the {_name_finding(findings[0])} ended, {releases} {verb} seen released"


def _describe_ended(findings: Sequence[ResolvedFinding]) -> Iterator[str]:
    """Yield what happened to the holds: which were force-released, and which are just gone."""
    forced = [found for found in findings if found.force_released_at is not None]
    if forced:
        at = format_time(max(found.force_released_at or 0.0 for found in forced))
        yield f"{_join_locks(forced)} {'were' if forced[1:] else 'was'} force-released at {at}."
    gone = [found for found in findings if found.force_released_at is None]
    if gone[1:]:
        yield f"The findings on {_join_locks(gone)} have ended."
    elif gone:
        yield f"The {_name_finding(gone[0])} has ended."


def _describe_ended_group(finding: ResolvedFinding) -> str:
    if finding.kind in SESSION_LEAKS:
        return "The leaked sessions are no longer kept alive."
    return f"The {_name_finding(finding)} has ended."
