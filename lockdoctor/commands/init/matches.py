"""List the other keys that a chosen pattern affects, and point out those that may be long jobs."""

import math
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.patterns import select_matches
from lockdoctor.commands.init.screen import MAX_LISTED_LOCKS
from lockdoctor.commands.init.survey import Survey
from lockdoctor.core.formatting import brief_name, format_hold_time
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.plain_keys import is_plain
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S
from lockdoctor.output.messages.findings import join_names


class Match(NamedTuple):
    """A lock or leased key that a new table affects."""

    name: bytes
    longest_s: float
    """A lower bound on its longest hold, which may be the current one."""
    is_held: bool = False
    was_reported: bool = False
    """Whether a run has reported its current hold."""
    may_be_job: bool = False
    """Whether the table limits a current hold that was reported, or is already over that limit."""


def find_matches(
    wider: Family, locks: Sequence[Lock], known: Collection[bytes], survey: Survey, policy: Policy
) -> list[Match]:
    """
    Return the keys that a pattern affects, among those that exist now or that a run has seen.

    Args:
        locks: What is under the pattern's prefix now.
        known: The locks that the person has just answered for, which are left out.
    """
    current = {lock.name: lock for lock in locks if not is_plain(lock)}
    limit_s = wider.table.get("max_hold_s")
    matches = []
    for name in select_matches(wider, {*current, *survey.seen}.difference(known), policy):
        lock = current.get(name)
        # A limit does nothing to an election or a registration.
        holds = [key.hold for key in lock.owners] if lock and lock.kind is Kind.LOCK else []
        age_s = max((survey.ages_s.get(hold, 0.0) for hold in holds), default=0.0)
        was_reported = not survey.flagged.isdisjoint(holds)
        match = Match(
            name=name,
            longest_s=max(age_s, survey.seen.get(name, 0.0)),
            is_held=lock is not None,
            was_reported=was_reported,
            may_be_job=limit_s is not None and (was_reported or age_s > limit_s),
        )
        matches.append(match)
    return matches


def describe_matches(wider: Family, matches: Sequence[Match]) -> Iterator[str]:
    """Yield what else a pattern covers. A match gets its own line only if it needs a look."""
    # A short limit would report a long hold, and a long limit would end today's warning about it.
    long_s = min(wider.table.get("max_hold_s", math.inf), BLOCKING_WARNS_AFTER_S)
    listed, rest = [], []
    for match in sorted(matches):
        if wider.table.get("kind") is Kind.LOCK or match.is_held or match.longest_s > long_s:
            listed.append(match)
        else:
            rest.append(brief_name(match.name))
    pattern = f"The pattern {brief_name(wider.subject)}"
    if listed:
        yield f"{pattern} also covers these, and any later ones:"
        yield from list_matches(wider, listed)
    if rest:
        yield f"{'It' if listed else pattern} also covers {join_names(rest)}."
    if not matches:
        yield f"{pattern} covers no other lock that a run has seen."


def list_matches(wider: Family, matches: Sequence[Match]) -> Iterator[str]:
    """Yield a line for each match, those that are held now first."""
    family, limit_s = family_pattern(min(wider.names)), wider.table.get("max_hold_s", math.inf)
    ranked = sorted(matches, key=lambda match: (not match.is_held, -match.longest_s, match.name))
    more = 0
    for index, match in enumerate(ranked):
        # A key that is held now may be a leader or a registration, so it is never just counted. The
        # exception is the lock's own family within the limit: a busy service holds hundreds.
        is_over = match.longest_s > limit_s
        is_notable = is_over or match.was_reported or family_pattern(match.name) != family
        if index >= MAX_LISTED_LOCKS and not (match.is_held and is_notable):
            more += 1
            continue
        facts = [brief_name(match.name)]
        if match.is_held:
            facts.append("held now and reported" if match.was_reported else "held now")
        if match.longest_s >= 1:
            facts.append(f"longest hold {format_hold_time(match.longest_s)}")
        if is_over:
            facts.append("which is over this limit")
        yield f"  {', '.join(facts)}"
    if more:
        yield f"  and {more:,} more"
