"""
The steps of a report with several findings: look closer, free, end leaked sessions, declare.

Each is one command for all the locks. None plans what to free, since `revoke` asks about each.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.model.verdict import SESSION_LEAKS
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.finding_steps import (
    NEEDS_NO_SEARCH,
    ask_about_each,
    end_sessions,
    is_offered,
    trace_sessions,
)
from lockdoctor.output.messages.groups import Group, has_session_leak
from lockdoctor.output.messages.keyless_leases import may_be_leaked_sessions
from lockdoctor.output.messages.search_steps import look_closer
from lockdoctor.output.messages.situations import PROVEN, RELEASABLE, Situation
from lockdoctor.output.messages.steps import Purpose, Step, is_short, list_repeated_prefixes

_MAY_BE_HEALTHY = (RELEASABLE - PROVEN) | {
    Situation.CYCLE,
    Situation.RETRIES,
    Situation.PRESUMED_LEADER,
}


def list_incident_steps(groups: Sequence[Group], report: Report) -> list[Step]:
    """Return up to four steps. The first may be followed by one for py-spy or jcmd."""
    steps = _build_steps(groups, report)
    if len(report.prefixes) > 1 and not all(map(is_short, steps)):
        # Dozens of prefixes, repeated in each step, would fill the screen.
        bare = replace(report, user_flags=replace(report.user_flags, prefixes=()))
        note = f"add the {len(report.prefixes):,} prefixes"
        steps = [
            step
            if is_short(step)
            else short._replace(note="; ".join(filter(None, (step.note, note))))
            for step, short in zip(steps, _build_steps(groups, bare), strict=True)
        ]
    return list(filter(is_short, steps))


def number_steps(steps: Sequence[Step]) -> Iterator[tuple[str, Step]]:
    """Yield each step with its number. A stack dump is part of the step before it, and gets ""."""
    number = 0
    for step in steps:
        is_extra = step.purpose is Purpose.DUMP and number > 0
        number += not is_extra
        yield "" if is_extra else str(number), step


def _build_steps(groups: Sequence[Group], report: Report) -> list[Step]:
    prefixes = list_repeated_prefixes(report)
    leaks = has_session_leak(report) or may_be_leaked_sessions(report)
    sessions = end_sessions(report) if has_session_leak(report) else []
    holds = [Finding(lock.verdict, lock) for lock in report.flagged_locks]
    # With a session leak, the search must repeat the scan: `show LOCK` reads no keyless lease.
    holds += (found for found in report.located_findings if found.verdict.kind in SESSION_LEAKS)
    is_worth_it = any(group.situation not in NEEDS_NO_SEARCH for group in groups)
    look = look_closer(holds, report) if is_worth_it else []
    if leaks and not (look or sessions):
        look = trace_sessions(report)
    steps = [*look, ask_about_each(report.flagged_locks, report, prefixes), *sessions]
    if any(_may_be_healthy(lock, group.situation) for group in groups for lock in group.locks):
        command = commands.init_command(prefixes, report.user_flags.for_several_locks())
        steps.append(Step("Declare healthy holds", command, "asks"))
    return list(filter(None, steps))


def _may_be_healthy(lock: LockReport, situation: Situation) -> bool:
    """Return whether a table of its own could show that a hold is a job or a leader."""
    if lock.cycle and lock.cycle.is_within_own_limit:
        return False
    return situation in _MAY_BE_HEALTHY or (
        situation is Situation.OVER_LIMIT and lock.has_shared_limit
    )


def point_to_show(group: Group, report: Report) -> Step | None:
    """Return `show` for the group's first lock that no step frees, which says what to do."""
    lock = next((lock for lock in group.locks if not is_offered(lock, report)), None)
    if lock is None or group.situation is Situation.PRESUMED_LEADER:  # `init` is its step
        return None
    step = Step("What to do", commands.show_command(lock.lock, report.user_flags))
    return step if is_short(step) else None
