"""
The RESOLVED message for findings of earlier runs.

It reports only what was observed, and never claims that the bug was fixed.
"""

from collections.abc import Iterator, Mapping, Sequence

from lockdoctor.core.formatting import brief_name, count, format_time, times
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.prior_runs import ResolvedFinding
from lockdoctor.core.model.verdict import LOCK_LEAKS, SESSION_LEAKS, STUCK_VERDICTS, VerdictKind
from lockdoctor.core.report.findings import expand_locks
from lockdoctor.core.report.report import Report
from lockdoctor.output import status
from lockdoctor.output.messages.findings import join_names
from lockdoctor.output.rows import MAX_ROWS

RESOLVED = "RESOLVED"


def list_resolved_lines(report: Report) -> list[str]:
    """Say which findings have ended. If several locks were freed, each gets a line."""
    # A long TTL is a client setting, so it is not resolved just because one hold ended.
    resolved = [
        found
        for found in report.resolved
        if not (found.lock and found.kind is VerdictKind.LONG_TTL) or found.force_released_at
    ]
    forced = {found.lock: found for found in resolved if found.lock and found.force_released_at}
    freed_at = {past.lock: past.ended_at for past in report.freed}
    freed_at |= {lock: found.force_released_at or 0.0 for lock, found in forced.items()}
    lines: list[str] = []
    if len(freed_at) > 1:
        lines += _describe_freed(freed_at, forced, report)
        resolved = [found for found in resolved if found.lock not in freed_at]
    if resolved:
        lines.append(_describe_together(resolved, report))
    return lines


def _describe_freed(
    freed_at: Mapping[LockId, float], findings: Mapping[LockId, ResolvedFinding], report: Report
) -> Iterator[str]:
    """Yield when each lock was freed, and what was seen since."""
    unused = set(list_unused_locks(report))
    locks = sorted(freed_at, key=freed_at.__getitem__)
    for lock in locks[:MAX_ROWS]:
        text = f"{brief_name(lock.name)} was freed at {format_time(freed_at[lock])}."
        if lock not in findings:
            # A key that was freed with --kind lock had no finding, so its later use is not tracked.
            yield text
        elif releases := findings[lock].releases:
            is_family = family_pattern(lock.name) != lock.name
            what = count(releases, "similar lock") if is_family else f"it {times(releases)}"
            yield f"{text} Clients have since released {what}."
        elif lock in unused:
            yield f"{text} It was not used during this scan."
        else:
            yield f"{text} No release has been seen since."
    if len(locks) > MAX_ROWS:
        more = count(len(locks) - MAX_ROWS, "more lock was", "more locks were")
        yield f"{more} freed. `journal list` shows them."


def _describe_together(resolved: Sequence[ResolvedFinding], report: Report) -> str:
    """Describe ended findings in one paragraph. At most one of their locks was freed."""
    # A lock can have had two findings, such as a suspected leak and its blocked queue.
    on_locks = list({found.lock: found for found in resolved if found.lock}.values())
    sentences = list(_describe_ended(on_locks))
    # Restarting the same buggy program looks just like a fix, so only count the releases and draw
    # no conclusion.
    busiest = max(on_locks, key=lambda found: found.releases, default=None)
    if busiest and busiest.lock and busiest.releases:
        holds = count(busiest.releases, "hold")
        if len({family_pattern(found.lock.name) for found in on_locks if found.lock}) > 1:
            holds += f" of {brief_name(family_pattern(busiest.lock.name))}"
        verb = "was" if busiest.releases == 1 else "were"
        sentences.append(f"Since then, {holds} {verb} seen released.")
    elif on_locks and {found.lock for found in on_locks} <= set(list_unused_locks(report)):
        sentences.append("It is free, and was not used during this scan.")
    elif any(found.kind in STUCK_VERDICTS for found in on_locks):
        sentences.append("No release has been seen since.")
    others = (found for found in resolved if found.lock is None)
    return " ".join([*sentences, *dict.fromkeys(map(_describe_ended_group, others))])


def list_unused_locks(report: Report) -> list[LockId]:
    """Return the locks that were freed since the last run, and that no client has used since."""
    freed = [
        found.lock
        for found in report.resolved
        if found.lock and found.force_released_at is not None and not found.releases
    ]
    # Only a complete, sampled scan can show that a lock is unused. A check sees a single instant,
    # and skips the locks that have a cached verdict.
    if not freed or not report.window_s or report.cached or report.interrupted:
        return []
    used = {lock.name for lock in expand_locks(report.lock_groups)}
    return [lock for lock in dict.fromkeys(freed) if lock.name not in used]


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


def _describe_ended(findings: Sequence[ResolvedFinding]) -> Iterator[str]:
    """Yield what happened to the holds: which were force-released, and which are just gone."""
    for found in findings:
        if (at := found.force_released_at) is not None:
            yield f"{_join_locks([found])} was force-released at {format_time(at)}."
    gone = [found for found in findings if found.force_released_at is None]
    # Each hold of a cycle was also suspected by itself, but the deadlock is what the user cured.
    if gone and all(found.last_cycle_run == found.runs for found in gone):
        yield f"The deadlock on {_join_locks(gone)} has ended."
    elif len(gone) > 1:
        yield f"The findings on {_join_locks(gone)} have ended."
    elif gone:
        yield f"The {_name_finding(gone[0])} has ended."


def _describe_ended_group(finding: ResolvedFinding) -> str:
    if finding.kind in SESSION_LEAKS:
        return "The reported sessions are no longer kept alive."
    return f"The {_name_finding(finding)} has ended."
