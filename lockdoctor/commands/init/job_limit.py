"""
Suggest the limit for a family whose holds a person calls jobs.

It follows from the holds that have ended, and from nothing else: the open one may be the leak.
"""

from __future__ import annotations

import math

from lockdoctor.commands.init.families import needs_answer
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.durations import DAY_S, HOUR_S, MINUTE_S
from lockdoctor.core.model.hold_lengths import HoldRecord, PastHold
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

MIN_LIMIT_S = BLOCKING_WARNS_AFTER_S
"""No limit that `init` proposes accuses a hold sooner than the default warnings would."""

JOB_FACTOR = 2
"""A person answers after a few jobs, so the limit leaves room for longer ones than those."""

OUTLIER_FACTOR = 4
"""A hold that is this many times longer than every other one is a lone outlier."""

_ROUND_LIMITS_S = (
    *(minutes * MINUTE_S for minutes in (10, 15, 20, 25, 30, 40, 50, 60, 75, 90, 120, 150)),
    *(hours * HOUR_S for hours in (3, 4, 5, 6, 8, 12, 18)),
)


def suggest_limit_s(record: HoldRecord | None, current_s: float | None = None) -> float | None:
    """
    Return the limit that Enter accepts for a job; None if the person must type one.

    Args:
        current_s: The limit that the family has. A suggestion only ever raises it.
    """
    holds = _list_possible_jobs(record)
    if find_lone_outlier(record):
        holds.pop()
        # If the question is about the outlier alone, the other holds do not answer it.
        if not any(needs_answer(hold, current_s) for hold in holds):
            return None
    if not any(hold.ending is Ending.RELEASED or needs_answer(hold, None) for hold in holds):
        return None  # brief holds that may all have been cut short say nothing about a job
    limit_s = round_up_limit(JOB_FACTOR * estimate_s(holds[-1]))
    return limit_s if limit_s > (current_s or 0.0) else None


def find_lone_outlier(record: HoldRecord | None) -> PastHold | None:
    """Return the one long hold that dwarfs all others, which may be a leak among jobs."""
    holds = _list_possible_jobs(record)
    if len(holds) < 2 or not needs_answer(holds[-1], None):  # noqa: PLR2004  # one to compare with
        return None
    return holds[-1] if holds[-1].at_least_s > OUTLIER_FACTOR * estimate_s(holds[-2]) else None


def _list_possible_jobs(record: HoldRecord | None) -> list[PastHold]:
    """Return the holds, longest last. Whoever force-released one has judged it to be a leak."""
    holds = record.holds if record else ()
    return sorted((h for h in holds if h.ending is not Ending.FORCE_RELEASED), key=estimate_s)


def estimate_s(hold: PastHold) -> float:
    """Return the middle of a hold's bounds, or the lower one if they are far apart."""
    return (hold.at_least_s + hold.longest_s) / 2 if hold.is_measured else hold.at_least_s


def round_up_limit(seconds: float) -> float:
    """Round up to a limit that a person would write, such as 15m, 2h or 3d."""
    # Checks are a little more or less than five minutes apart, which must not cost a whole step.
    seconds = max(0.97 * seconds, MIN_LIMIT_S)
    round_limits = (limit_s for limit_s in _ROUND_LIMITS_S if limit_s >= seconds)
    return next(round_limits, math.ceil(seconds / DAY_S) * DAY_S)
