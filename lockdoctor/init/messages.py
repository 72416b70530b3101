"""What `init` says about a family: in its table, in its questions, and in TOML comments."""

from __future__ import annotations

from lockdoctor.formatting import at_least, at_most, brief_name, count, duration, lower_bound, times
from lockdoctor.init.families import Family
from lockdoctor.init.proposals import MIN_HISTORY_S, Doubt, Proposal, estimate_s
from lockdoctor.locks.durations import format_duration
from lockdoctor.locks.locks import Kind
from lockdoctor.locks.policy import Limits
from lockdoctor.model.hold_lengths import MAX_WATCH_JITTER_S, PastHold
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.output.status import lock_status

MIN_SHOWN_S = 0.1

_BRIEF_DOUBTS = {
    Doubt.LEAKS_SESSIONS: "leaks sessions",
    Doubt.OVER_LIMIT: "over its limit",
    Doubt.NEVER_RELEASED: "never released",
    Doubt.FEW_EXAMPLES: "too few holds",
    Doubt.HELD_LONGER: "held longer now",
    Doubt.NEVER_FREE: "never seen free",
    Doubt.WAS_HELD_LONGER: "some holds were longer",
    Doubt.MOSTLY_HELD: "held most of the time",
    Doubt.UNEVEN: "a limit would warn later",
    Doubt.COVERS_OTHERS: "matches other locks",
}


def setting_text(limits: Limits) -> str:
    """Return the line of TOML that decides how long a lock may be held."""
    kind = limits.get("kind", Kind.LOCK)
    if kind is not Kind.LOCK:
        return f'kind = "{kind.value}"'
    if "max_hold_s" in limits:
        return f'max_hold = "{format_duration(limits["max_hold_s"])}"'
    return f'critical_hold = "{format_duration(limits["critical_hold_s"])}"'


def proposal_cell(proposal: Proposal) -> str:
    """Return the PROPOSAL cell of a family."""
    family = proposal.family
    if family.settings is not None:
        is_over = any(
            lock.leak and lock.leak.kind is VerdictKind.LEAKED_LOCK for lock in family.held
        )
        return f"{'exceeds' if is_over else 'has'} {setting_text(family.settings)}"
    if proposal.doubt:
        return "; ".join(filter(None, (_BRIEF_DOUBTS[proposal.doubt], _queue_text(family))))
    if proposal.limit_s is not None:
        return setting_text(Limits(max_hold_s=proposal.limit_s))
    if family.other_finding:
        return f"none; {lock_status(family.other_finding)}"
    return "none yet" if family.history_s < MIN_HISTORY_S else "none; the defaults fit"


def _queue_text(family: Family) -> str:
    if gave_up := sum(lock.gave_up_count for lock in family.held):
        return f"{gave_up:,} gave up"
    waiters = sum(len(lock.lock.waiters) for lock in family.held)
    return count(waiters, "waiter") if waiters else ""


def explain_doubt(proposal: Proposal) -> str:
    """Say why a person must decide, and whether the lock may be leaked."""
    family = proposal.family
    name, released = brief_name(family.subject), times(family.released)
    oldest = family.suspect or next(iter(family.held), None)
    gives_up = any(lock.gave_up_count for lock in family.held)
    sentences = {
        Doubt.LEAKS_SESSIONS: f"The waiters of {name} give up and leave their sessions open."
        " It is probably leaked.",
        Doubt.OVER_LIMIT: f"{name} has been held for {lower_bound(family.held_s)}, which is over"
        " the limit that it shares with other locks. It may be leaked.",
        Doubt.NEVER_RELEASED: f"{name} was never seen released"
        + (", and its waiters give up. It may be leaked." if gives_up else "."),
        Doubt.FEW_EXAMPLES: f"{name} was released {released}, but too few of those holds show how"
        " long a job takes. A deploy also releases a leader or a leaked lock.",
        Doubt.HELD_LONGER: f"{name} was released {released}, but "
        + (f"{brief_name(oldest.lock.name)} " if oldest and family.names - {family.subject} else "")
        + f"has now been held for {lower_bound(oldest.held_s if oldest else 0)}. It may be leaked.",
        Doubt.NEVER_FREE: f"{name} was released {released}, but never seen free: a queue of jobs,"
        " a leader that restarts, or a leak that returns.",
        Doubt.WAS_HELD_LONGER: f"{name} was released {released}, but other holds were far longer:"
        " rare jobs, a leader, or a leak that returns.",
        Doubt.MOSTLY_HELD: f"{name} was released {released}, but is held most of the time: long"
        " jobs, or a leak that returns after each deploy.",
        Doubt.UNEVEN: f"{name} was released {released}. A limit that allows for its longest holds"
        " ends their warnings, but reports a leak later than now.",
    }
    text = [sentences[proposal.doubt]] if proposal.doubt in sentences else []
    if proposal.other is not None:
        text.append(f"The pattern {name} also matches {brief_name(proposal.other)}.")
    return " ".join(text)


def explain_limit(family: Family) -> str:
    """Say which holds a proposed limit comes from."""
    examples = [hold for hold in family.record.holds if hold.is_example] if family.record else []
    return (
        f"From {count(family.released, 'released hold')} in {at_least(family.history_s)}."
        f" The longest: {format_length(max(examples, key=estimate_s))}."
    )


def format_length(hold: PastHold) -> str:
    """Format a hold's length as exactly as it is known: 12s, 45m+, or <10m if one check saw it."""
    if hold.is_measured and round(hold.longest_s - hold.at_least_s) <= 2 * MAX_WATCH_JITTER_S:
        # A watch gives its measurement plus and minus the jitter, but never less than 0.
        return duration(max(MIN_SHOWN_S, hold.at_least_s, hold.longest_s - MAX_WATCH_JITTER_S))
    if hold.is_measured and hold.at_least_s < 1:
        return f"<{at_most(hold.longest_s)}"
    return lower_bound(hold.at_least_s)
