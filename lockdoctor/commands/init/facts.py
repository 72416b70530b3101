"""Describe a family's holds: in a question, and in the comment above its table."""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.commands.init.family import Family, ReasonToAsk, estimate_s
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import (
    at_least,
    at_most,
    brief_name,
    count,
    duration,
    format_hold_time,
    times,
)
from lockdoctor.core.locks.durations import DAY_S, MINUTE_S, format_duration
from lockdoctor.core.model.hold_lengths import HoldRecord, PastHold
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

MIN_SHOWN_S = 0.1
MAX_LISTED_HOLDS = 6

_ODD_ENDINGS = {Ending.EXPIRED: "expired", Ending.FORCE_RELEASED: "force-released"}


def list_facts(family: Family, *, is_comment: bool = False) -> Iterator[str]:
    """Yield the sentences that a person needs to resolve a doubt, at a prompt or in the file."""
    name, long_holds = brief_name(family.subject), family.long_holds
    # A person must know of a leak before calling the lock's next holder a job or a leader.
    is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED or not (is_comment or long_holds)
    if family.freed and is_freed:
        which = f"{count(len(family.freed), 'lock')} like {name} were"
        which = which if len(family.freed) > 1 else f"{brief_name(family.freed[0].name)} was"
        yield f"{which} force-released{' in the last week' if is_comment else ''}."
    elif long_holds:
        yield f"{brief_name(family.subject_of_long_holds)} {_describe_long_holds(family)}."
    elif family.is_singled_out and family.limit_s is not None:
        yield f"{name} has a limit of {format_duration(family.limit_s)}."
    elif not family.released:
        yield f"{name} was never seen released."
    elif any(hold.lock.name not in family.names for hold in family.holds):
        yield f"Clients have released {count(family.released, 'lock')} similar to {name}."
    else:
        yield f"{name} was released {times(family.released)}."
    usual = HoldRecord(family.holds).usual if family.holds else None
    if usual and not (long_holds and usual.at_least_s >= BLOCKING_WARNS_AFTER_S):  # or just said
        has_others = any(hold.lock.name != family.subject for hold in family.holds)
        yield replace(usual, has_other_locks=has_others).sentence()
    held = family.in_question
    if held and (held.held_s >= 1 or held.leak):
        which = "It" if held.lock.name == family.subject else brief_name(held.lock.name)
        yield f"{which} is held now, for {format_hold_time(held.held_s)}{_describe_queue(held)}."
    yield from _list_suspicions(family)


def _list_suspicions(family: Family) -> Iterator[str]:
    suspect = family.suspect
    if family.doubt is ReasonToAsk.DEADLOCK:
        yield "It is part of a deadlock, unless the holders are leaders or long jobs."
    elif family.doubt is ReasonToAsk.LEAKS_SESSIONS:
        yield "Its waiters give up and leave their sessions open, so it is probably leaked."
    elif suspect and not family.long_holds and (family.released or suspect.gave_up_count):
        yield "It may be leaked."
    if family.also_matches:
        pattern, other = brief_name(family.subject), brief_name(family.also_matches[0])
        yield f"The pattern {pattern} also matches {other}."


def _describe_queue(held: LockReport) -> str:
    if gave_up := held.gave_up_count:
        return f" ({gave_up:,}+ gave up)"
    waiters = len(held.lock.waiters)
    return f" ({count(waiters, 'waiter')})" if waiters else ""


def _describe_long_holds(family: Family) -> str:
    holds = family.long_holds
    lengths = _list_holds(holds)
    if family.limit_s is not None:
        limit = format_duration(family.limit_s)
        return f"went over its limit of {limit} {times(len(holds))}, with {lengths}"
    reported = sum(max(1, hold.count) for hold in holds if hold.was_reported)
    if not reported:
        return f"had {lengths}. Such a hold warns if it blocks others for 10m"
    span = f" in {at_least(family.history_s)}" if family.history_s >= DAY_S else ""
    link = ", after" if all(hold.was_reported for hold in holds) else ". It had"
    return f"was reported {times(reported)}{span}{link} {lengths}"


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


def explain_limit(family: Family) -> str:
    """Say which holds a proposed limit comes from."""
    longest = max((hold for hold in family.holds if hold.is_healthy), key=estimate_s)
    holds = count(family.released, "released hold")
    return f"From {holds} in {at_least(family.history_s)}. The longest: {format_length(longest)}."


def explain_suggestion(family: Family, job: PastHold) -> str:
    """Say which job a suggested limit comes from, and mention a longer hold that it ignores."""
    verb = "finished" if job.ending is Ending.RELEASED else "ended"  # its holder may have crashed
    fact = f"longest job that {verb} took {format_length(job)}."
    unforced = (hold for hold in family.holds if hold.ending is not Ending.FORCE_RELEASED)
    longest = max(unforced, key=estimate_s)
    if estimate_s(longest) > estimate_s(job):
        return f"Apart from one hold of {format_length(longest)}, the {fact}"
    return f"The {fact}"


def format_length(hold: PastHold) -> str:
    """Format a length as exactly as it is known: 12s, 45m+, or <10m if only one check saw it."""
    if not hold.is_measured:
        return format_hold_time(hold.at_least_s)
    least_s, greatest_s = hold.length_bounds_s
    if least_s == greatest_s:
        return duration(max(MIN_SHOWN_S, least_s))
    if least_s >= 1:
        return format_hold_time(least_s)
    padding_s = -greatest_s % MINUTE_S if greatest_s > BLOCKING_WARNS_AFTER_S else 0
    return f"<{at_most(greatest_s + padding_s)}"
