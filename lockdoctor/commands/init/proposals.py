"""
Decide which families get a limit, and which only a person can judge.

A limit replaces the warning after 10 minutes of blocking, and lets `revoke --yes` release a longer
hold. So `init` sets one unasked only if it delays no warning by much, and overrides no table.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.families import Family
from lockdoctor.commands.init.job_limit import (
    MIN_LIMIT_S,
    estimate_s,
    round_up_limit,
    suggest_limit_s,
)
from lockdoctor.commands.init.pattern_reach import find_overridden_table
from lockdoctor.core.locks.durations import DAY_S, MINUTE_S
from lockdoctor.core.locks.name_pattern import compile_name_pattern
from lockdoctor.core.locks.policy import Limits, Policy, Rule, Scope
from lockdoctor.core.model.hold_lengths import MIN_EXAMPLES
from lockdoctor.core.report.findings import MIN_REGULAR_RELEASES

MIN_HISTORY_S = DAY_S
"""A shorter history has not seen the nightly jobs, so it must not tighten the default warnings."""

MAX_UNASKED_LIMIT_S = 15 * MINUTE_S
"""A longer limit would delay the warning about a leak by more than one check."""

UNASKED_FACTOR = 1.5
"""A limit that nobody was asked about is at least this multiple of the longest hold."""


class Doubt(enum.Enum):
    """Why only a person can declare or limit a family."""

    LEAKS_SESSIONS = enum.auto()
    """A session leak is tied to it."""
    LONG_HOLDS = enum.auto()
    """Holds that have ended were reported, or were long enough for that."""
    OVER_LIMIT = enum.auto()
    """Its current hold is over its limit."""
    NEVER_RELEASED = enum.auto()
    HELD_LONGER = enum.auto()
    """It has been released before, but its current hold is suspect."""
    COVERS_OTHERS = enum.auto()
    """Its pattern also matches a lock of another family that has no table."""
    OTHER_CLUSTER = enum.auto()
    """The config file connects to other endpoints, where its table would apply too."""


class Proposal(Struct, frozen=True, kw_only=True):
    """What `init` suggests for one family."""

    family: Family
    limit_s: float | None = None
    """The limit to set. With a doubt, only the answer that Enter gives for a job, if any."""
    doubt: Doubt | None = None
    other: bytes | None = None
    """A lock of another family that the pattern matches too."""
    overridden: Rule | None = None
    """A table of lockdoctor.toml that a limit would override, which is why none is proposed."""

    @property
    def may_be_leader(self) -> bool:
        """False for one of many locks that the same code acquires and regularly releases."""
        record = self.family.record
        if record is None or self.doubt not in {Doubt.HELD_LONGER, Doubt.OVER_LIMIT}:
            return self.doubt not in {Doubt.COVERS_OTHERS, Doubt.OTHER_CLUSTER}
        return len(record.locks) == 1 or record.released < MIN_REGULAR_RELEASES


def propose_all(
    families: Sequence[Family], policy: Policy, *, is_other_cluster: bool = False
) -> list[Proposal]:
    """
    Return a proposal for each family: doubts first, then limits, then the rest.

    Args:
        is_other_cluster: The config file connects to other endpoints than this run did.
    """
    proposals = [_check_reach(propose(family), policy) for family in families]
    # A pattern is harmless to a lock that has a more specific table, or gets one now.
    without_table = [
        name
        for proposal in proposals
        if not _has_lock_table(proposal.family) and (proposal.doubt or proposal.limit_s is None)
        for name in sorted(proposal.family.names)
    ]
    proposals = [_check_pattern(proposal, without_table) for proposal in proposals]
    if is_other_cluster:
        proposals = [
            replace(proposal, doubt=Doubt.OTHER_CLUSTER)
            if proposal.limit_s and not proposal.doubt
            else proposal
            for proposal in proposals
        ]
    return sorted(proposals, key=lambda proposal: (not proposal.doubt, proposal.limit_s is None))


def _has_lock_table(family: Family) -> bool:
    return family.is_settled and any(rule.scope is not Scope.PREFIX for rule in family.tables)


def propose(family: Family) -> Proposal:
    """Return the limit that a family's holds justify, or the reason to ask a person."""
    if doubt := _find_doubt(family):
        limit_s = suggest_limit_s(family.record, family.limit_s)
        # Enter must never turn the hold that the person just called a job into a confirmed leak.
        is_usable = limit_s is not None and family.held_s < limit_s
        return Proposal(family=family, limit_s=limit_s if is_usable else None, doubt=doubt)
    limit_s = None if family.is_settled or family.other_finding else _derive_limit_s(family)
    overridden = next((rule for rule in family.tables if limit_s and rule.concerns_holds), None)
    return Proposal(family=family, limit_s=None if overridden else limit_s, overridden=overridden)


def _find_doubt(family: Family) -> Doubt | None:
    """Return the first reason why the family could be a leader, a long job or a leak."""
    if not family.is_settled and any(lock.leaks_sessions for lock in family.held):
        return Doubt.LEAKS_SESSIONS
    if family.long_holds:
        return Doubt.LONG_HOLDS
    if family.is_settled:
        return Doubt.OVER_LIMIT if family.is_singled_out else None
    is_unclassified = bool(family.held) and family.held[0].is_undetermined and not family.released
    may_warn = is_unclassified or family.held_s >= MIN_LIMIT_S
    if not family.suspect and (family.other_finding or not may_warn):
        return None  # no answer would change what a check reports
    return Doubt.HELD_LONGER if family.released else Doubt.NEVER_RELEASED


def _derive_limit_s(family: Family) -> float | None:
    """Return the limit for a family with only brief holds; None if the defaults serve better."""
    holds = family.record.holds if family.record and not family.has_long_siblings else ()
    examples = [hold for hold in holds if hold.is_example and hold.is_measured]
    if len(examples) < MIN_EXAMPLES or family.history_s < MIN_HISTORY_S:
        return None
    at_most_s = max(hold.longest_s for hold in examples)
    limit_s = round_up_limit(max(UNASKED_FACTOR * max(map(estimate_s, holds)), at_most_s))
    return limit_s if limit_s <= MAX_UNASKED_LIMIT_S else None


def _check_reach(proposal: Proposal, policy: Policy) -> Proposal:
    """Withdraw an unasked limit whose pattern would override the table of other locks."""
    family = proposal.family
    if family.scope is not Scope.PATTERN or proposal.doubt or proposal.limit_s is None:
        return proposal
    rule = Rule(family.subject, Limits(max_hold_s=proposal.limit_s), scope=family.scope)
    overridden = find_overridden_table(rule, min(family.names), policy)
    return Proposal(family=family, overridden=overridden) if overridden else proposal


def _check_pattern(proposal: Proposal, names: Iterable[bytes]) -> Proposal:
    """Add a doubt if the family's pattern matches one of `names`: * matches more than IDs."""
    family = proposal.family
    if family.scope is not Scope.PATTERN or not (proposal.limit_s or proposal.doubt):
        return proposal
    matches = compile_name_pattern(family.subject).fullmatch
    other = next((name for name in names if name not in family.names and matches(name)), None)
    if other is None:
        return proposal
    return replace(proposal, doubt=proposal.doubt or Doubt.COVERS_OTHERS, other=other)
