"""The first lines of a report that found nothing wrong."""

from collections.abc import Iterator
from itertools import islice

from lockdoctor.core.evidence.coverage import GoPart, part_text
from lockdoctor.core.evidence.holds import ReleasedAfter
from lockdoctor.core.formatting import ALL_FLAG_HINT, count, duration, format_hold_time
from lockdoctor.core.model.verdict import UndeterminedReason, VerdictKind
from lockdoctor.core.report.findings import LockReport, count_covered_locks
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.findings import (
    MAX_NAMED,
    brief_title,
    join_names,
    join_words,
)
from lockdoctor.output.messages.holder_facts import describe_holder_state
from lockdoctor.output.messages.reasons import RESTART_LOOKS_THE_SAME, explain_verdict
from lockdoctor.output.messages.summary import is_complete, list_declared_jobs, without_races
from lockdoctor.output.rows import count_kinds, list_kind_counts


def state_all_clear(report: Report) -> str:
    """Say that nothing is wrong; "" if anything is, or is not known, or went unread."""
    if report.findings or report.cluster.alarms or not is_complete(report):
        return ""
    if any(group.verdict is not VerdictKind.HEALTHY for group in report.cached):
        return ""
    locks = without_races(report.recognized_groups, report)
    unproven = [
        lock
        for lock in locks
        if lock.verdict.kind is not VerdictKind.HEALTHY
        if not (lock.is_running_job and not lock.verdict.severity)
    ]
    # A lock whose keepalive is not due for minutes may well be the stuck one.
    if not all(map(_is_excused, unproven)) or count_covered_locks(unproven) == report.lock_count:
        return ""
    jobs = set(map(id, list_declared_jobs(report)))
    others = [lock for lock in unproven if id(lock) not in jobs]
    scanned = join_words(list_kind_counts(count_kinds(report)))
    apart = f", apart from {count_covered_locks(others):,} noted below" if others else ""
    unread = sum(isinstance(gap.what, GoPart) for gap in report.coverage_gaps)
    but = f", but {count(unread, 'Go process', 'Go processes')} could not be read" if unread else ""
    return f"No problems in {scanned}{apart}{but}."


def state_unread(report: Report) -> str:
    """Say that a run without findings could not finish reading some processes; else ""."""
    gaps = (gap for gap in report.coverage_gaps if gap.is_failure and gap.is_of_source)
    names = [] if report.findings else [part_text(gap.what) for gap in gaps]
    return f"Incomplete: could not read {join_names(names)}." if names else ""


def _is_excused(lock: LockReport) -> bool:
    """Return whether the user has accepted a lock's finding, or its hold is within their limit."""
    is_within_limit = lock.verdict.undetermined_reason is UndeterminedReason.LIMIT_NOT_PASSED
    return is_within_limit or lock.verdict.accepted is not None


def qualify_all_clear(report: Report) -> Iterator[str]:
    """Yield why the only lock is healthy, or else the weakest reason of any, and other doubts."""
    locks = report.recognized_groups  # empty if the verdicts were cached
    if report.lock_count == 1 and locks and locks[0].verdict.kind is VerdictKind.HEALTHY:
        text = explain_verdict(locks[0].verdict, locks[0], report)
        yield f"{text[0].upper()}{text[1:]}."
    elif usual := [lock for lock in locks if isinstance(lock.verdict.reason, ReleasedAfter)]:
        holds = count(count_covered_locks(usual), "hold is", "holds are")
        yield f"{holds} no longer than previous ones. {RESTART_LOOKS_THE_SAME}."
    # A limit excuses a hold, but does not hide that its holder has dropped it or is stuck.
    stuck = (lock for lock in locks if lock.holder_state and lock.holder_state.may_be_stuck)
    for lock in islice(stuck, MAX_NAMED):
        yield f"{brief_title(lock)}: {describe_holder_state(lock.holder_state)}"


def describe_declared_jobs(report: Report) -> str:
    """Count the running jobs, whose rows would otherwise look like findings; "" without any."""
    jobs = list_declared_jobs(report)
    if not jobs:
        return ""
    total = count_covered_locks(jobs)
    example = f"{':' if total == 1 else ', such as'} {_describe_job(jobs[0])}"
    return f"{count(total, 'declared job is', 'declared jobs are')} running{example}."


def count_unknown_keys(report: Report) -> str:
    """Count the leased keys that an all-clear does not cover; "" without any."""
    total = report.unclassified.total()
    kinds = "a lock or a registration" if total == 1 else "locks or registrations"
    return f"{count(total, 'leased key')} may be {kinds}; {ALL_FLAG_HINT}." if total else ""


def _describe_job(lock: LockReport) -> str:
    held = format_hold_time(lock.held_s) if lock.held_s >= 1 else "an unknown part"
    return f"{brief_title(lock)} ({held} of {duration(lock.max_hold_s or 0.0)})"
