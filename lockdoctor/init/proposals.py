"""
Decide which families get a limit, and which only a person can judge.

A limit turns a long hold into a confirmed leak, which `revoke --yes` acts on. A limit that is too
generous hides a leak. So `init` sets one only where the history leaves no doubt.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.analysis.findings import MIN_REGULAR_RELEASES
from lockdoctor.analysis.outlier_rules import BLOCKING_WARNS_AFTER_S
from lockdoctor.evidence.queue import Ending
from lockdoctor.init.families import Family
from lockdoctor.locks.durations import DAY_S, HOUR_S, MINUTE_S
from lockdoctor.locks.name_pattern import compile_name_pattern
from lockdoctor.locks.policy import DEFAULT_SUSPECT_AFTER_S, Scope
from lockdoctor.model.hold_lengths import MIN_EXAMPLES, PastHold

MIN_HISTORY_S = DAY_S
"""A shorter history has not seen the nightly jobs, so it must not tighten the default warnings."""

MIN_RELEASES_PER_LEAK = 20
"""With this many releases for each hold over the limit, such holds were leaks and not the norm."""

LATEST_HOLDS = 10
MAX_HELD_SHARE = 0.5
"""A lock whose latest long holds took up more of the time may leak again after each restart."""

_ROUND_LIMITS_S = (
    *(minutes * MINUTE_S for minutes in (10, 15, 20, 25, 30, 40, 50, 60, 75, 90, 120, 150)),
    *(hours * HOUR_S for hours in (3, 4, 5, 6, 8, 12)),
)


class Margins(Struct, frozen=True):
    """How far a limit lies above the longest hold. `make audit-init` compares other values."""

    factor: float = 1.5
    floor_s: float = 10 * MINUTE_S
    max_delay: float = 1.5
    """How many times later than the default warnings a limit may report a leak."""


MARGINS = Margins()


class Doubt(enum.Enum):
    """Why only a person can declare or limit a family."""

    LEAKS_SESSIONS = enum.auto()
    """A session leak is tied to it."""
    OVER_LIMIT = enum.auto()
    """It has exceeded a limit that it inherits from a prefix or a pattern."""
    NEVER_RELEASED = enum.auto()
    FEW_EXAMPLES = enum.auto()
    HELD_LONGER = enum.auto()
    """A current hold is over the limit, or is suspect and no limit can be proposed."""
    NEVER_FREE = enum.auto()
    WAS_HELD_LONGER = enum.auto()
    """Holds that set no example were over the limit."""
    MOSTLY_HELD = enum.auto()
    UNEVEN = enum.auto()
    """A limit that allows for its longest holds would report a leak much later than now."""
    COVERS_OTHERS = enum.auto()
    """Its pattern also matches a lock of another family that has no table."""


class Proposal(Struct, frozen=True, kw_only=True):
    """What `init` suggests for one family."""

    family: Family
    limit_s: float | None = None
    """With a doubt, only the default answer for a job. None if nothing is to be done."""
    doubt: Doubt | None = None
    other: bytes | None = None
    """A lock of another family that the pattern matches too."""

    @property
    def may_be_leader(self) -> bool:
        """False for one of many locks that the same code acquires and regularly releases."""
        record = self.family.record
        if record is None or self.doubt not in {Doubt.HELD_LONGER, Doubt.OVER_LIMIT}:
            return self.doubt not in {Doubt.UNEVEN, Doubt.COVERS_OTHERS}
        return len(record.locks) == 1 or record.released < MIN_REGULAR_RELEASES


def propose_all(families: Sequence[Family]) -> list[Proposal]:
    """Return a proposal for each family: limits first, then doubts, then the rest."""
    proposals = list(map(propose, families))
    # A pattern is harmless to a lock that has a more specific table, or gets one now.
    without_table = [
        name
        for proposal in proposals
        if proposal.doubt or (proposal.limit_s is None and not proposal.family.has_table)
        for name in sorted(proposal.family.names)
    ]
    checked = (_check_pattern(proposal, without_table) for proposal in proposals)
    return sorted(checked, key=lambda proposal: (proposal.limit_s is None, bool(proposal.doubt)))


def _check_pattern(proposal: Proposal, names: Iterable[bytes]) -> Proposal:
    """Add a doubt if the family's pattern matches one of `names`: * matches more than IDs."""
    family = proposal.family
    if family.scope is not Scope.PATTERN or proposal.limit_s is None:
        return proposal
    matches = compile_name_pattern(family.subject).fullmatch
    other = next((name for name in names if name not in family.names and matches(name)), None)
    if other is None:
        return proposal
    return replace(proposal, doubt=proposal.doubt or Doubt.COVERS_OTHERS, other=other)


def propose(family: Family, margins: Margins = MARGINS) -> Proposal:
    """Return the limit that a family's holds justify, or the reason to ask a person."""
    if family.settings is not None:
        return Proposal(family=family)
    holds = family.record.holds if family.record else ()
    limit_s = _derive_limit_s(family, holds, margins)
    doubt = _find_doubt(family, holds, limit_s, margins)
    if doubt is None:
        return Proposal(family=family, limit_s=limit_s)
    longest_s = max((family.held_s, *(hold.at_least_s for hold in _unforced(holds))))
    is_unclassified = bool(family.held) and family.held[0].is_undetermined and not family.released
    may_warn = is_unclassified or longest_s >= BLOCKING_WARNS_AFTER_S
    if not family.suspect and (family.other_finding or not may_warn):
        return Proposal(family=family)  # no answer would change what a check reports
    # Holds that set no example may be leaks, and a limit above them would hide the next one. But to
    # name one lock and call it a job is to say that its current hold is no leak.
    job_s = limit_s
    if job_s is None or (family.is_named and family.held_s >= job_s):
        job_s = round_up_limit(max(margins.factor * longest_s, DEFAULT_SUSPECT_AFTER_S))
    return Proposal(family=family, limit_s=job_s, doubt=doubt)


def _derive_limit_s(family: Family, holds: Iterable[PastHold], margins: Margins) -> float | None:
    """Return the limit that follows from the examples; None if the defaults serve better."""
    examples = [hold for hold in holds if hold.is_example]
    if not examples:
        return None
    longest_s = max(map(estimate_s, examples))
    at_most_s = max(hold.longest_s if hold.is_measured else 0.0 for hold in examples)
    limit_s = round_up_limit(max(margins.factor * longest_s, at_most_s, margins.floor_s))
    if family.history_s >= MIN_HISTORY_S:
        return limit_s
    # A limit replaces both default warnings. An hour would delay the one for a blocking lock.
    has_warned = longest_s >= BLOCKING_WARNS_AFTER_S
    return max(limit_s, DEFAULT_SUSPECT_AFTER_S) if has_warned else None


def _find_doubt(
    family: Family, holds: Sequence[PastHold], limit_s: float | None, margins: Margins
) -> Doubt | None:
    """Return the first reason why the family could be a leader or a recurring leak."""
    if any(lock.leaks_sessions for lock in family.held):
        return Doubt.LEAKS_SESSIONS
    if family.exceeds_limit:
        return Doubt.OVER_LIMIT
    if not family.released:
        return Doubt.NEVER_RELEASED
    if sum(hold.is_example and hold.is_measured for hold in holds) < MIN_EXAMPLES:
        return Doubt.FEW_EXAMPLES
    is_held_longer = family.suspect if limit_s is None else family.held_s >= limit_s
    longer = [hold for hold in _unforced(holds) if hold.at_least_s >= (limit_s or math.inf)]
    warns_at_s = BLOCKING_WARNS_AFTER_S
    doubts = {
        Doubt.HELD_LONGER: is_held_longer,
        Doubt.WAS_HELD_LONGER: family.released < MIN_RELEASES_PER_LEAK * len(longer)
        or any(hold.ending is Ending.RELEASED for hold in longer),
        Doubt.MOSTLY_HELD: _is_mostly_held(holds),
        Doubt.UNEVEN: (limit_s or 0.0) > max(margins.max_delay * warns_at_s, margins.floor_s),
    }
    return next((doubt for doubt, applies in doubts.items() if applies), None)


def _is_mostly_held(holds: Iterable[PastHold]) -> bool:
    """
    Return whether the latest long holds filled most of their time.

    A graceful deploy releases a leaked lock, so a leak that returns after each one looks like a
    series of jobs. Unlike most jobs, it leaves the lock free only until the next request.
    """
    long_holds = [hold for hold in holds if hold.at_least_s >= BLOCKING_WARNS_AFTER_S]
    latest = long_holds[-LATEST_HOLDS:]
    if not latest[1:]:
        return False
    # Counted from the end of the first hold, so that each of the others has its pause before it.
    span_s = latest[-1].ended_at - latest[0].ended_at
    return sum(map(estimate_s, latest[1:])) > MAX_HELD_SHARE * span_s


def _unforced(holds: Iterable[PastHold]) -> Iterator[PastHold]:
    """Leave out the holds that were force-released: a person has judged those to be leaks."""
    return (hold for hold in holds if hold.ending is not Ending.FORCE_RELEASED)


def estimate_s(hold: PastHold) -> float:
    """Return the middle of a hold's bounds, or the lower one if they are far apart."""
    return (hold.at_least_s + hold.longest_s) / 2 if hold.is_measured else hold.at_least_s


def round_up_limit(seconds: float) -> float:
    """Round up to a limit that a person would write, such as 15m, 2h or 3d."""
    # Checks are a little more or less than five minutes apart, which must not cost a whole step.
    seconds *= 0.99
    round_limits = (limit_s for limit_s in _ROUND_LIMITS_S if limit_s >= seconds)
    return next(round_limits, math.ceil(seconds / DAY_S) * DAY_S)
