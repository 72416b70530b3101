"""
Decide which families get a limit, and which only a person can judge.

A limit replaces the warning after 10 minutes of blocking, and lets `revoke --yes` release a longer
hold. So `init` sets one unasked only if it delays no warning by much, and overrides no table.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.families import Family
from lockdoctor.commands.init.job_limit import (
    MIN_LIMIT_S,
    estimate_s,
    round_up_limit,
    suggest_limit_s,
)
from lockdoctor.commands.init.patterns import find_overridden_table
from lockdoctor.commands.init.tables import LockTable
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
    """Why only a person can declare or limit a family. The value says so in the table of them."""

    DEADLOCK = "deadlock"
    """Two leaders that are each other's standby look the same, and so do two long jobs."""
    LEAKS_SESSIONS = "leaks sessions"
    LONG_HOLDS = "long holds"
    """Holds that have ended were reported, or were long enough for that."""
    OVER_LIMIT = "over its limit"
    NEVER_RELEASED = "never released"
    HELD_LONGER = "may be leaked"
    """It has been released before, but its current hold is suspect."""
    COVERS_OTHERS = "matches other locks"
    """Its pattern also matches a lock of another family that has no table."""
    OTHER_CLUSTER = "maybe another cluster"
    """The config file connects to other endpoints, where its table would apply too."""


class Proposal(Struct, frozen=True, kw_only=True):
    """What `init` suggests for one family."""

    family: Family
    limit_s: float | None = None
    """The limit to set. With a doubt, only the answer that Enter gives for a job, if any."""
    doubt: Doubt | None = None
    other: bytes | None = None
    """A lock of another family that the pattern matches too."""
    answer: LockTable | None = None
    """The table that the flags call for."""
    would_override: bool = False
    """No limit is proposed, because it would override a table of lockdoctor.toml."""

    @property
    def may_be_leader(self) -> bool:
        """False for one of many locks that the same code acquires and regularly releases."""
        record = self.family.record
        if record is None or self.doubt not in {
            Doubt.HELD_LONGER,
            Doubt.OVER_LIMIT,
            Doubt.DEADLOCK,
        }:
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
        if not proposal.family.is_declared and (proposal.doubt or proposal.limit_s is None)
        for name in sorted(proposal.family.names)
    ]
    for index, proposal in enumerate(proposals):
        family, other = proposal.family, None
        if not (proposal.limit_s or proposal.doubt):
            continue
        if family.scope is Scope.PATTERN:  # * matches more than IDs
            matched = filter(compile_name_pattern(family.subject).fullmatch, without_table)
            other = next((name for name in matched if name not in family.names), None)
        if other or is_other_cluster:
            doubt = Doubt.COVERS_OTHERS if other else Doubt.OTHER_CLUSTER
            proposals[index] = replace(proposal, doubt=proposal.doubt or doubt, other=other)
    return sorted(proposals, key=lambda proposal: (not proposal.doubt, proposal.limit_s is None))


def propose(family: Family) -> Proposal:
    """Return the limit that a family's holds justify, or the reason to ask a person."""
    if doubt := _find_doubt(family):
        limit_s = suggest_limit_s(
            family.record, family.own_limit_s if doubt is Doubt.DEADLOCK else family.limit_s
        )
        # Enter must never turn the hold that the person just called a job into a confirmed leak.
        is_usable = limit_s is not None and family.held_s < limit_s
        return Proposal(family=family, limit_s=limit_s if is_usable else None, doubt=doubt)
    limit_s = None if family.is_settled or family.other_finding else _derive_limit_s(family)
    return Proposal(family=family, limit_s=limit_s)


def _check_reach(proposal: Proposal, policy: Policy) -> Proposal:
    """Withdraw an unasked limit that would override a table, of this family or of other locks."""
    family = proposal.family
    if proposal.doubt or proposal.limit_s is None:
        return proposal
    new = Rule(family.subject, Limits(max_hold_s=proposal.limit_s), scope=family.scope)
    has_setting = any(rule.concerns_holds for rule in family.tables)
    if has_setting or find_overridden_table(new, family.example, policy):
        return Proposal(family=family, would_override=True)
    return proposal


def _find_doubt(family: Family) -> Doubt | None:
    """Return the first reason why the family could be a leader, a long job or a leak."""
    # Only a lock's own limit excuses its part in a cycle; that of a [[prefix]] does not.
    own_limit_s = family.own_limit_s or 0.0
    if family.is_lock and any(lock.held_s >= own_limit_s for lock in family.deadlocked):
        return Doubt.DEADLOCK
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
