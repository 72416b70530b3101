"""What `init` says about a family: in its questions, and in the comments above its tables."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence

from lockdoctor.commands.init.families import Family
from lockdoctor.commands.init.job_limit import (
    MIN_LIMIT_S,
    estimate_s,
    find_lone_outlier,
    suggest_limit_s,
)
from lockdoctor.commands.init.proposals import MIN_HISTORY_S, Doubt, Proposal
from lockdoctor.commands.init.tables import LockTable
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import (
    at_least,
    at_most,
    brief_name,
    count,
    duration,
    lower_bound,
    times,
)
from lockdoctor.core.locks.durations import MINUTE_S, format_duration
from lockdoctor.core.model.hold_lengths import PastHold

MIN_SHOWN_S = 0.1
MAX_LISTED_HOLDS = 6
MAX_LISTED_LOCKS = 10

_SUSPICIONS = {
    Doubt.DEADLOCK: "It is part of a deadlock, unless the holders are leaders or long jobs.",
    Doubt.LEAKS_SESSIONS: (
        "Its waiters give up and leave their sessions open, so it is probably leaked."
    ),
}
_ODD_ENDINGS = {Ending.EXPIRED: "expired", Ending.FORCE_RELEASED: "force-released"}


def count_reported(holds: Sequence[PastHold]) -> int:
    return sum(max(1, hold.count) for hold in holds if hold.was_reported)


def describe_queue(family: Family) -> str:
    """Count who gave up on its locks, or else who waits for them; "" if nobody."""
    if gave_up := sum(lock.gave_up_count for lock in family.held):
        return f"{gave_up:,}+ gave up"
    waiters = sum(len(lock.lock.waiters) for lock in family.held)
    return count(waiters, "waiter") if waiters else ""


def explain_doubt(proposal: Proposal) -> str:
    """Say why a person must decide, and what is known of the holds."""
    return " ".join(_list_facts(proposal))


def _list_facts(proposal: Proposal) -> Iterator[str]:
    family, record = proposal.family, proposal.family.record
    name, long_holds = brief_name(family.subject), family.long_holds
    if long_holds:
        yield _describe_long_holds(family)
    elif family.is_singled_out and family.limit_s is not None:
        yield f"{name} has a limit of {format_duration(family.limit_s)}."
    elif not family.released:
        yield f"{name} was never seen released."
    elif record and any(lock.name not in family.names for lock in record.locks):
        yield f"Locks like {name} were released {times(family.released)}."
    else:
        yield f"{name} was released {times(family.released)}."
    usual = record and record.usual
    if usual and not (long_holds and usual.at_least_s >= MIN_LIMIT_S):  # or it was just said
        yield usual.sentence()
    if family.held_s >= 1 or family.suspect:
        oldest, queue = family.held[0].lock.name, describe_queue(family)
        which = "It" if oldest == family.subject else brief_name(oldest)
        yield f"{which} is held now, for {format_age(family.held_s)}{queue and f' ({queue})'}."
    if proposal.doubt in _SUSPICIONS:
        yield _SUSPICIONS[proposal.doubt]
    elif family.suspect and not long_holds and (family.released or family.suspect.gave_up_count):
        yield "It may be leaked."
    if proposal.other is not None:
        yield f"The pattern {name} also matches {brief_name(proposal.other)}."


def _describe_long_holds(family: Family) -> str:
    holds = family.long_holds
    name, reported = brief_name(family.subject), count_reported(holds)
    if family.limit_s is not None:
        limit = format_duration(family.limit_s)
        return (
            f"{name} went over its limit of {limit} {times(len(holds))}, with {_list_holds(holds)}."
        )
    if not reported:
        return f"{name} had {_list_holds(holds)}. Such a hold warns if it blocks others for 10m."
    span = f" in {at_least(family.history_s)}" if family.history_s >= MIN_HISTORY_S else ""
    link = ", after" if all(hold.was_reported for hold in holds) else ". It had"
    return f"{name} was reported {times(reported)}{span}{link} {_list_holds(holds)}."


def _list_holds(holds: Sequence[PastHold]) -> str:
    """Format holds by length, such as "holds of 41m+ and 47m+ (1 expired)"."""
    *others, last = lengths = [format_length(hold) for hold in sorted(holds, key=estimate_s)]
    if len(lengths) > MAX_LISTED_HOLDS:
        text = f"holds of {lengths[0]} to {last}, typically {lengths[len(lengths) // 2]}"
    else:
        text = f"holds of {', '.join(others)} and {last}" if others else f"a hold of {last}"
    endings = Counter(_ODD_ENDINGS[hold.ending] for hold in holds if hold.ending in _ODD_ENDINGS)
    odd = ", ".join(f"{number} {word}" if others else word for word, number in endings.items())
    return f"{text} ({odd})" if odd else text


def explain_suggestion(proposal: Proposal) -> str:
    """Say what a job's suggested limit leaves out, or why there is none; "" if nothing."""
    family = proposal.family
    outlier = find_lone_outlier(family.record)
    lone = f"The hold of {format_length(outlier)} is far longer than the rest" if outlier else ""
    if proposal.limit_s is not None:
        return lone and f"{lone}, so the suggestion leaves it out."
    too_short_s = suggest_limit_s(family.record, family.limit_s) or family.limit_s or MIN_LIMIT_S
    if family.held_s >= too_short_s:
        reason = f"The current hold has lasted {format_age(family.held_s)}, and may be a leak"
    else:
        reason = (
            f"{lone}, and may have been a leak" if lone else "No job was seen from start to end"
        )
    return f"{reason}. Type a limit above the longest job that you expect, such as 90m."


def explain_neighbors(table: LockTable) -> str:
    """List the other locks that a pattern would reach, those with the longest holds first."""
    neighbors = sorted(table.neighbors.items(), key=lambda pair: (-pair[1], pair[0]))
    pattern = brief_name(table.family.subject)
    lines = [f"The pattern {pattern} would cover every lock there. Others seen so far:"]
    for name, longest_s in neighbors[:MAX_LISTED_LOCKS]:
        line = f"  {brief_name(name)}"
        if longest_s >= 1:
            line += f", longest hold {format_age(longest_s)}"
        if longest_s > table.limits.get("max_hold_s", math.inf):
            line += ", which is over this limit"
        lines.append(line)
    if rest := neighbors[MAX_LISTED_LOCKS:]:
        lines.append(f"  and {len(rest):,} more")
    return "\n".join(lines)


def explain_limit(family: Family) -> str:
    """Say which holds a proposed limit comes from."""
    examples = [hold for hold in family.record.holds if hold.is_example] if family.record else []
    return (
        f"From {count(family.released, 'released hold')} in {at_least(family.history_s)}."
        f" The longest: {format_length(max(examples, key=estimate_s))}."
    )


def format_length(hold: PastHold) -> str:
    """Format a hold's length as exactly as it is known."""
    return format_bounds(*hold.length_bounds_s) if hold.is_measured else format_age(hold.at_least_s)


def format_bounds(least_s: float, greatest_s: float) -> str:
    """Format bounds on a length briefly: 12s, 45m+, or <10m for a hold that one check saw."""
    if least_s == greatest_s:
        return duration(max(MIN_SHOWN_S, least_s))
    if least_s < 1:
        is_long = greatest_s > MIN_LIMIT_S
        return f"<{at_most(greatest_s + (-greatest_s % MINUTE_S if is_long else 0))}"
    return format_age(least_s)


def format_age(at_least_s: float) -> str:
    """Format a lower bound. Seconds say nothing about a hold that checks saw for many minutes."""
    return lower_bound(
        at_least_s - at_least_s % MINUTE_S if at_least_s > MIN_LIMIT_S else at_least_s
    )
