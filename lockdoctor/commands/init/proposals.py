"""
Decide which families get a limit, and which only a person can judge.

A limit replaces the warning after 10 minutes of blocking, and lets `revoke --yes` release a longer
hold. So `init` sets one unasked only if it delays no warning by much, and overrides no table.
"""

import math
from collections.abc import Iterable

from msgspec.structs import replace

from lockdoctor.commands.init.facts import explain_limit, explain_suggestion
from lockdoctor.commands.init.family import Family, ReasonToAsk, estimate_s, is_long
from lockdoctor.commands.init.patterns import find_overridden_table
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.durations import DAY_S, HOUR_S, MINUTE_S, format_duration
from lockdoctor.core.locks.name_pattern import compile_name_pattern
from lockdoctor.core.locks.policy import DEFAULT_SUSPECT_AFTER_S, Limits, Policy, Scope, Thresholds
from lockdoctor.core.model.hold_lengths import MIN_HEALTHY_HOLDS, PastHold
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

MIN_LIMIT_S = BLOCKING_WARNS_AFTER_S
"""No limit that `init` proposes accuses a hold sooner than the default warnings would."""
MAX_UNASKED_LIMIT_S = 15 * MINUTE_S
"""A longer limit would delay the warning about a leak by more than one check."""
UNASKED_FACTOR = 1.5
"""A limit that nobody was asked about is at least this multiple of the longest hold."""
JOB_FACTOR = 2
"""A person answers after a few jobs, so the limit leaves room for longer ones than those."""
OUTLIER_FACTOR = 4
"""A hold that is this many times longer than every other one may be a leak among jobs."""

_ROUND_WARNINGS_S = tuple(minutes * MINUTE_S for minutes in (2, 5, 10, 15, 20, 30, 40))
_ROUND_LIMITS_S = (
    *(minutes * MINUTE_S for minutes in (10, 15, 20, 25, 30, 40, 50, 60, 75, 90, 120, 150)),
    *(hours * HOUR_S for hours in (3, 4, 5, 6, 8, 12, 18)),
)


def propose_all(
    families: Iterable[Family], policy: Policy, *, is_other_cluster: bool = False
) -> list[Family]:
    """
    Return the families with their proposals: doubts first, then limits, then the rest.

    Args:
        is_other_cluster: The config file connects to other endpoints than this run did.
    """
    proposed = [propose(family, policy) for family in families]
    exposed = [name for family in proposed if _is_exposed(family) for name in sorted(family.names)]
    for index, family in enumerate(proposed):
        if not (family.table or family.doubt):
            continue
        others: tuple[bytes, ...] = ()
        if family.scope is Scope.PATTERN:  # * matches more than IDs
            matched = filter(compile_name_pattern(family.subject).fullmatch, exposed)
            others = tuple(name for name in matched if name not in family.names)
        if others or is_other_cluster:  # a limit is then only a suggestion
            proposed[index] = replace(
                family,
                doubt=family.doubt
                or (ReasonToAsk.COVERS_OTHERS if others else ReasonToAsk.OTHER_CLUSTER),
                suggested_s=family.table.get("max_hold_s", family.suggested_s),
                also_matches=others,
                table=Limits(),
            )
    return sorted(proposed, key=lambda f: (not f.doubt, not (f.suggested_s or f.table)))


def _is_exposed(family: Family) -> bool:
    """Return whether it neither has nor gets a [[lock]] that would win over another's pattern."""
    has_table = any(table.scope is not Scope.PREFIX for table in family.tables)
    return not ((has_table and family.is_settled) or family.table)


def propose(family: Family, policy: Policy) -> Family:
    """Return a family with a doubt, or the limit that its holds justify, or why it gets none."""
    # Only a lock's own limit excuses its part in a cycle; that of a [[prefix]] does not.
    own_limit_s = Thresholds(**family.own_settings).configured_limit_s
    if family.is_lock and any(lock.held_s >= (own_limit_s or 0.0) for lock in family.deadlocked):
        return _leave_to_person(family, ReasonToAsk.DEADLOCK, own_limit_s)
    has_other_finding = any(lock.has_finding and not lock.leak for lock in family.held)
    if doubt := _find_doubt(family, has_other_finding=has_other_finding):
        return _leave_to_person(family, doubt, family.limit_s)
    if _is_unprotected(family):
        # How long a leak lasted says nothing about a healthy hold, so nothing is suggested.
        return replace(family, doubt=ReasonToAsk.FORCE_RELEASED)
    if not family.is_lock:
        return replace(family, reason=f"none; its kind is {family.settings['kind'].value}")
    if family.limit_s is not None:
        verb = "exceeds" if family.held_s > family.limit_s else "has"
        return replace(family, reason=f"{verb} a limit of {format_duration(family.limit_s)}")
    if has_other_finding:  # such as a missing lease
        return replace(family, reason="none; `scan` has a finding")
    return _limit_short_holds(family, policy)


def _is_unprotected(family: Family) -> bool:
    """Return whether a lock was force-released lately, and no limit would report its next leak."""
    return bool(family.undeclared or (family.freed and not family.is_settled))


def _find_doubt(family: Family, *, has_other_finding: bool) -> ReasonToAsk | None:
    """Return the first reason why the family could be a leader, a long job or a leak."""
    if not family.is_settled and any(lock.leaks_sessions for lock in family.held):
        return ReasonToAsk.LEAKS_SESSIONS
    # A force-released hold was no job, so there is no need to ask what it was.
    were_leaks = all(hold.ending is Ending.FORCE_RELEASED for hold in family.long_holds)
    if family.long_holds and not (were_leaks and _is_unprotected(family)):
        return ReasonToAsk.LONG_HOLDS
    if family.is_settled:
        return ReasonToAsk.OVER_LIMIT if family.is_singled_out else None
    is_unclassified = bool(family.held) and family.held[0].is_undetermined and not family.released
    may_warn = is_unclassified or family.held_s >= MIN_LIMIT_S
    if not family.suspect and (has_other_finding or not may_warn):
        return None  # no answer would change what a check reports
    return ReasonToAsk.HELD_LONGER if family.released else ReasonToAsk.NEVER_RELEASED


def _leave_to_person(family: Family, doubt: ReasonToAsk, current_s: float | None) -> Family:
    """Return a family with its doubt, and with the limit that Enter accepts for a job, if any."""
    job = find_longest_job(family.holds, current_s)
    # If the open hold has outlasted the jobs that ended, they do not show how long it needs.
    # It may run for a day, and a limit that fits them would let a script free it.
    if job is None or family.held_s > job.at_least_s:
        return replace(family, doubt=doubt)
    limit_s = _fit_limit_s(job)
    if limit_s <= (current_s or 0.0):  # a suggestion only ever raises a limit
        return replace(family, doubt=doubt)
    return replace(family, doubt=doubt, suggested_s=limit_s, reason=explain_suggestion(family, job))


def _limit_short_holds(family: Family, policy: Policy) -> Family:
    """Return a family of brief holds with its limit, unless the default warnings serve better."""
    healthy = [hold for hold in family.holds if hold.is_healthy and hold.is_measured]
    if len(healthy) < MIN_HEALTHY_HOLDS:
        return replace(family, reason="none; too few measured holds")
    if family.history_s < DAY_S:  # it has not seen the nightly jobs
        return replace(family, reason="none yet; needs a day of checks")
    longest_s = max(map(estimate_s, family.holds))
    limit_s = _round_up(max(UNASKED_FACTOR * longest_s, *(hold.longest_s for hold in healthy)))
    if limit_s > MAX_UNASKED_LIMIT_S or family.has_long_siblings:
        return replace(family, reason="none; the defaults fit")
    limited = replace(family, table=Limits(max_hold_s=limit_s), reason=explain_limit(family))
    has_table = any(table.concerns_holds for table in family.tables)
    if has_table or find_overridden_table(limited, policy):
        return replace(family, reason="none; would override a table")
    return limited


def find_longest_job(holds: Iterable[PastHold], current_s: float | None = None) -> PastHold | None:
    """
    Return the ended hold from which to suggest a limit; None if none shows how long a job takes.

    Args:
        current_s: The limit that the family has.
    """
    # Whoever force-released a hold has judged it to be a leak.
    jobs = sorted((h for h in holds if h.ending is not Ending.FORCE_RELEASED), key=estimate_s)
    is_outlier = len(jobs) > 1 and jobs[-1].at_least_s > OUTLIER_FACTOR * estimate_s(jobs[-2])
    if is_outlier and is_long(jobs[-1]):
        jobs.pop()
        if not any(is_long(hold, current_s) for hold in jobs):
            return None  # the question is about the outlier alone, so the rest do not answer it
    if not any(hold.ending is Ending.RELEASED or is_long(hold) for hold in jobs):
        return None  # brief holds that may all have been cut short say nothing about a job
    # A job that one scan saw for 40s may have run for hours before or after that.
    in_question = [hold for hold in jobs if is_long(hold)] or jobs
    return jobs[-1] if _is_within(in_question[-1], _fit_limit_s(jobs[-1])) else None


def _fit_limit_s(job: PastHold) -> float:
    return _round_up(JOB_FACTOR * estimate_s(job))


def _is_within(hold: PastHold, limit_s: float) -> bool:
    """Return whether a hold was measured, or else is known to have ended within a limit."""
    return hold.is_measured or (hold.at_most_s is not None and hold.at_most_s <= limit_s)


def suggest_warning_s(holds: Iterable[PastHold]) -> float:
    """Return when to warn after a leak: above the healthy holds, but no later than by default."""
    # Only the proven length counts. A hold that one check saw may have lasted a millisecond.
    longest_s = max((hold.at_least_s for hold in holds if hold.is_healthy), default=0.0)
    fitting = (after_s for after_s in _ROUND_WARNINGS_S if after_s >= JOB_FACTOR * longest_s)
    return next(fitting, DEFAULT_SUSPECT_AFTER_S)


def _round_up(seconds: float) -> float:
    """Round up to a limit that a person would write, such as 15m, 2h or 3d."""
    # Checks are a little more or less than five minutes apart, which must not cost a whole step.
    seconds = max(0.97 * seconds, MIN_LIMIT_S)
    round_limits = (limit_s for limit_s in _ROUND_LIMITS_S if limit_s >= seconds)
    return next(round_limits, math.ceil(seconds / DAY_S) * DAY_S)
