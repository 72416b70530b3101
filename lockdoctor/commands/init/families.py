"""Join the scanned locks with their history, in groups that one [[lock]] table can cover."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from msgspec import Struct, field

from lockdoctor.core.locks.durations import MINUTE_S
from lockdoctor.core.locks.locks import Basis, Kind, LockId
from lockdoctor.core.locks.name_pattern import WILDCARD
from lockdoctor.core.locks.policy import (
    Limits,
    Policy,
    Rule,
    Scope,
    Thresholds,
    inherit_limits,
    is_under_prefix,
)
from lockdoctor.core.locks.recipes.grouping import QueueId, build_released_lock
from lockdoctor.core.locks.recipes.hand_made import possible_queue_of
from lockdoctor.core.locks.recipes.plain_keys import is_plain
from lockdoctor.core.model.history_rows import StoredRun, StoredSightings
from lockdoctor.core.model.hold_lengths import (
    HoldRecord,
    PastHold,
    family_of,
    family_pattern,
    order_by_end,
)
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

MAX_RUN_GAP_S = 30 * MINUTE_S
"""A longer pause between two runs does not count as history: it can hide a long job."""


class Family(Struct, frozen=True, kw_only=True):
    """One lock, or several whose names differ only in IDs, and what is known of their holds."""

    subject: bytes
    """The name or pattern that its [[lock]] table would have."""
    scope: Scope = Scope.NAME
    names: frozenset[bytes] = frozenset()
    """The names that the scan or the history has seen."""
    held: tuple[LockReport, ...] = ()
    """Its locks that are held now, longest first."""
    record: HoldRecord | None = None
    """None if no hold is known to have ended."""
    released_in_scan: int = 0
    history_s: float = 0.0
    """For how long runs have followed it."""
    tables: tuple[Rule, ...] = ()
    """The tables of lockdoctor.toml that apply to it."""
    settings: Limits = field(default_factory=Limits)
    """What those tables say, taken together."""
    is_singled_out: bool = False
    """It is one lock that is over its limit now, and was named or may be a leader."""
    is_plain_key: bool = False
    """It is a leased key in no known layout, which may not be a lock at all."""
    has_long_siblings: bool = False
    """A lock of the same family, but in another row or outside the prefix, had a long hold."""

    @property
    def limit_s(self) -> float | None:
        """The hold limit that lockdoctor.toml gives it."""
        return Thresholds(**self.settings).configured_limit_s

    @property
    def own_settings(self) -> Limits:
        """What its [[lock]] tables say, without the [[prefix]]."""
        return inherit_limits(None, tuple(r for r in self.tables if r.scope is not Scope.PREFIX))

    @property
    def own_limit_s(self) -> float | None:
        """The hold limit that its [[lock]] tables give it."""
        return Thresholds(**self.own_settings).configured_limit_s

    @property
    def is_lock(self) -> bool:
        """False if lockdoctor.toml declares another kind, such as an election."""
        return self.settings.get("kind", Kind.LOCK) is Kind.LOCK

    @property
    def is_settled(self) -> bool:
        """Whether lockdoctor.toml says how long it may be held."""
        return self.limit_s is not None or not self.is_lock

    @property
    def is_declared(self) -> bool:
        """Whether it is settled, and has a [[lock]] table, which wins over a wider pattern."""
        return self.is_settled and any(rule.scope is not Scope.PREFIX for rule in self.tables)

    @property
    def example(self) -> bytes:
        """The name of one of its locks."""
        return min(self.names, default=self.subject)

    @property
    def has_own_table(self) -> bool:
        """Whether lockdoctor.toml has a [[lock]] with its very name or pattern."""
        return any((rule.scope, rule.prefix) == (self.scope, self.subject) for rule in self.tables)

    @property
    def long_holds(self) -> list[PastHold]:
        """The ended holds that a person must judge, oldest first."""
        holds = self.record.holds if self.record and self.is_lock else ()
        return [hold for hold in holds if needs_answer(hold, self.limit_s)]

    @property
    def suspect(self) -> LockReport | None:
        """The oldest of its locks that the scan suspects of a leak."""
        return next((lock for lock in self.held if lock.leak), None)

    @property
    def deadlocked(self) -> list[LockReport]:
        """Its locks whose holds are put down to a deadlock, and not to a leak of their own."""
        in_cycle = (lock for lock in self.held if lock.verdict.kind is VerdictKind.DEADLOCK)
        return [lock for lock in in_cycle if not lock.leak]

    @property
    def may_wait(self) -> bool:
        """Whether it is a plain key whose random name may be a place in a queue."""
        return self.is_plain_key and possible_queue_of(self.subject) != self.subject

    @property
    def other_finding(self) -> LockReport | None:
        """A lock with a finding that is not about its age, such as a missing lease."""
        return next((lock for lock in self.held if lock.has_finding and not lock.leak), None)

    @property
    def held_s(self) -> float:
        """The proven age of its oldest current hold; 0 if none is held."""
        return self.held[0].held_s if self.held else 0.0

    @property
    def released(self) -> int:
        """How many of its holds were seen released."""
        return max(self.record.released if self.record else 0, self.released_in_scan)


def find_families(
    report: Report,
    records: Mapping[LockId, HoldRecord],
    runs: Sequence[StoredRun],
    policy: Policy,
    answered: bytes | None = None,
) -> list[Family]:
    """
    Return the families under the scanned prefixes, in the order of their names.

    Args:
        records: The cluster's record of holds, by family.
        runs: The cluster's stored runs.
        policy: That of lockdoctor.toml alone, without the flags.
        answered: The lock that the flags are about. It gets a row of its own.
    """
    current = {lock.lock.name: lock for lock in report.all_locks}
    past = {lock.name: lock for record in records.values() for lock in record.locks}
    ids = past | {name: lock.lock.id for name, lock in current.items()}
    groups: dict[_Group, list[bytes]] = defaultdict(list)
    plain: set[bytes] = set()
    for name in ids:
        prefix = next((prefix for prefix in report.prefixes if is_under_prefix(name, prefix)), None)
        if not name or prefix is None:
            continue
        lock = current[name].lock if name in current else None
        found = lock or build_released_lock(QueueId(*ids[name]), policy)
        is_named_key = found.kind is Kind.UNKNOWN and name == prefix and not is_plain(found)
        # --kind has hidden what the scan would make of it.
        has_flag = name == answered and found.basis is Basis.POLICY and not policy.kind_of(name)
        is_one_key = found.holder is not None and found.holder.key == name
        if is_named_key or found.basis is Basis.NAME or (has_flag and is_one_key):
            plain.add(name)
        settings = policy.settings_for(name)
        is_configured = settings.lock_rules or (name == answered and found.basis is Basis.POLICY)
        if found.kind is Kind.LOCK or is_named_key or is_configured:
            group = _find_group(name, prefix, current.get(name), policy)
            groups[group._replace(only=name) if name == answered else group].append(name)
    followed_s = {prefix: measure_history_s(runs, prefix) for prefix in report.prefixes}
    # A lock with a table of its own still shows that its siblings' names vary.
    sizes = Counter(group.pattern for group, names in groups.items() for _ in names)
    families = []
    for group, names in groups.items():
        settings = policy.settings_for(names[0])
        tables = {rule.prefix: rule.scope for rule in settings.lock_rules}
        is_alone = group.only or WILDCARD in names[0] or Scope.NAME in tables.values()
        has_pattern = sizes[group.pattern] > 1 or group.pattern in tables
        is_pattern = has_pattern and not is_alone
        known = filter(None, map(records.get, {family_of(ids[name]) for name in names}))
        holds = [hold for record in known for hold in record.holds]
        record = select_holds(holds, frozenset(names))
        scanned = [current[name] for name in names if name in current]
        held = (lock for lock in scanned if lock.lock.holder)
        age_s = report.ended_at - record.since_at if record else 0.0
        families.append(
            Family(
                subject=group.pattern if is_pattern else names[0],
                scope=Scope.PATTERN if is_pattern else Scope.NAME,
                names=frozenset(names),
                held=tuple(sorted(held, key=lambda lock: (-lock.held_s, lock.lock.name))),
                record=record,
                released_in_scan=sum(lock.activity.releases for lock in scanned),
                history_s=min(age_s, followed_s[group.prefix]),
                tables=settings.rules,
                settings=settings.limits,
                has_long_siblings=len(holds) > len(record.holds if record else ()),
                is_plain_key=plain.issuperset(names),
                is_singled_out=group.only is not None,
            )
        )
    return sorted(families, key=lambda family: family.subject)


def select_holds(holds: Iterable[PastHold], names: frozenset[bytes]) -> HoldRecord | None:
    """Return the holds of these locks, and the brief ones of their siblings in other rows."""
    # A sibling's long holds are no part of the question, so they must not shape the answer.
    own = [hold for hold in holds if hold.lock.name in names or not needs_answer(hold, None)]
    return HoldRecord(tuple(sorted(own, key=order_by_end))) if own else None


class _Group(NamedTuple):
    """What the locks of one row share. A row is configured as a whole, or not at all."""

    prefix: bytes
    pattern: bytes
    settings_id: int
    only: bytes | None
    """The name of a lock that is singled out."""


def _find_group(name: bytes, prefix: bytes, lock: LockReport | None, policy: Policy) -> _Group:
    settings = policy.settings_for(name)
    has_table = any(rule.scope is Scope.NAME and rule.concerns_holds for rule in settings.rules)
    is_named = prefix.rstrip(b"/") == name.rstrip(b"/")
    # A leader under a prefix of jobs needs its own table, and so may a lock that the user names.
    may_differ = lock and lock.leak and (is_named or (lock.may_be_leader and not has_table))
    only = name if may_differ and settings.thresholds.configured_limit_s is not None else None
    # An ID within the prefix stays in the pattern, so that the table affects no lock outside.
    fixed = max(len(prefix), len(settings.prefix_rule.prefix) if settings.prefix_rule else 0)
    pattern = name[:fixed] + family_pattern(name[fixed:]) if can_be_pattern(name) else name
    return _Group(prefix, pattern, id(settings), only)


def can_be_pattern(name: bytes) -> bool:
    """Return whether a pattern can contain a name. It has no escapes, and no form in hex."""
    return WILDCARD not in name and name.decode("utf-8", "surrogateescape").isprintable()


def needs_answer(hold: PastHold, limit_s: float | None) -> bool:
    """Return whether a hold like this one would, or might, be reported under a family's limit."""
    if limit_s is not None:
        return hold.at_least_s > limit_s
    # Unreported long holds count too: one waiter is enough to make the next one warn.
    return hold.was_reported or hold.at_least_s >= BLOCKING_WARNS_AFTER_S


def measure_history_s(runs: Iterable[StoredRun], prefix: bytes) -> float:
    """Return for how long runs over a prefix followed each other closely."""
    # A run over a narrower prefix counts too. The locks outside it have a younger record.
    spans = sorted(
        (run.started_at, run.ended_at)
        for run in runs
        if any(prefix.startswith(other) or other.startswith(prefix) for other in run.prefixes)
    )
    gaps_s = (later[0] - earlier[0] for earlier, later in pairwise(spans))
    last_s = spans[-1][1] - spans[-1][0] if spans else 0.0
    return sum(gap_s for gap_s in gaps_s if gap_s <= MAX_RUN_GAP_S) + last_s


def measure_longest_holds(
    report: Report, records: Iterable[HoldRecord], sightings: Iterable[StoredSightings]
) -> dict[bytes, float]:
    """Return each lock that the scan or the history has seen, with its longest hold, at least."""
    holds = [(lock.held_s, lock.lock.name) for lock in report.all_locks]
    holds += ((hold.at_least_s, hold.lock.name) for record in records for hold in record.holds)
    for seen in sightings:
        # A later key of a possible queue is stored as a waiter, but may be a lock of its own.
        is_one_key = seen.hold.key == seen.lock_name
        since = seen.first_answered_at if is_one_key else seen.held_first_answered_at
        if since is not None:
            holds.append((seen.last_asked_at - since, seen.lock_name))
    return {name: held_s for held_s, name in sorted(holds)}
