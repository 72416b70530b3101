"""The one record of `init`: a family of locks, from its history to its [[lock]] table."""

import enum

from msgspec import Struct, field

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.name_pattern import WILDCARD
from lockdoctor.core.locks.policy import ConfigTable, Limits, Scope, Thresholds, inherit_limits
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import MIN_REGULAR_RELEASES, LockReport
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

LEADER = Limits(kind=Kind.ELECTION)


class ReasonToAsk(enum.Enum):
    """Why only a person can declare or limit a family. The value is shown in its row."""

    DEADLOCK = "deadlock"
    """Two leaders that are each other's standby look the same, and so do two long jobs."""
    LEAKS_SESSIONS = "leaks sessions"
    LONG_HOLDS = "long holds"
    """Holds that have ended were reported, or were long enough for that."""
    OVER_LIMIT = "over its limit"
    NEVER_RELEASED = "never released"
    HELD_LONGER = "may be leaked"
    """It has been released before, but its current hold is suspect."""
    FORCE_RELEASED = "was force-released"
    """Whoever freed it has called it a leak, so the only question is when to warn."""
    COVERS_OTHERS = "matches other locks"
    """Its pattern also matches a lock of another family that has no table."""
    OTHER_CLUSTER = "maybe another cluster"
    """The config file connects to other endpoints, where its table would apply too."""


class Family(Struct, frozen=True, kw_only=True):
    """One lock, or several whose names differ only in IDs. One [[lock]] table covers them."""

    subject: bytes
    """The name or pattern of that table."""
    scope: Scope = Scope.NAME

    # What the scan and the history know.
    names: frozenset[bytes] = frozenset()
    held: tuple[LockReport, ...] = ()
    """Its locks that are held now, longest first."""
    holds: tuple[PastHold, ...] = ()
    """The holds that have ended, oldest first, with the brief ones of siblings in other rows."""
    freed: tuple[Lock, ...] = ()
    """Its locks that were force-released in the last week, with the kind that a check would see."""
    has_long_siblings: bool = False
    released_in_scan: int = 0
    history_s: float = 0.0
    """For how long runs have followed it."""
    is_singled_out: bool = False
    """It is one lock that is over its limit now, and was named or may be a leader."""
    is_plain_key: bool = False
    """It is a leased key in no known layout, which may not be a lock at all."""

    # What lockdoctor.toml says now.
    tables: tuple[ConfigTable, ...] = ()
    settings: Limits = field(default_factory=Limits)

    # What `init` makes of it.
    doubt: ReasonToAsk | None = None
    suggested_s: float | None = None
    """With a doubt, the limit that Enter accepts for a job."""
    also_matches: tuple[bytes, ...] = ()
    """The locks of other families that its pattern reaches."""
    has_leaked: bool = False
    """Whether its table answers a leak: a person has called it one, or has force-released it."""
    is_widened: bool = False
    """Whether a person chose its pattern, which then answers for the families that it covers."""
    table: Limits = field(default_factory=Limits)
    """The settings to write, if any."""
    reason: str = ""
    """The comment above that table, why it gets none, or what its suggested limit comes from."""

    def covers(self, other: Family) -> bool:
        """Return whether its chosen pattern gives another family the settings that it needs."""
        lacks_kind = other.undeclared and "kind" not in self.table
        return self.is_widened and not lacks_kind and other.names.issubset(self.also_matches)

    @property
    def new_table(self) -> ConfigTable:
        """Its new table as the config reader will see it."""
        return ConfigTable(self.subject, self.table, scope=self.scope)

    @property
    def may_widen(self) -> bool:
        """Whether its answer may get a wider pattern. A kind alone would silence the neighbors."""
        return "max_hold_s" in self.table or self.has_leaked

    @property
    def limit_s(self) -> float | None:
        """The hold limit that lockdoctor.toml gives it."""
        return Thresholds(**self.settings).configured_limit_s

    @property
    def own_settings(self) -> Limits:
        """What its [[lock]] tables say, without the [[prefix]]."""
        return inherit_limits(None, tuple(r for r in self.tables if r.scope is not Scope.PREFIX))

    @property
    def has_own_table(self) -> bool:
        """Whether lockdoctor.toml has a [[lock]] with its very name or pattern."""
        return any(
            (table.scope, table.prefix) == (self.scope, self.subject) for table in self.tables
        )

    @property
    def is_lock(self) -> bool:
        """False if lockdoctor.toml declares another kind, such as an election."""
        return self.settings.get("kind", Kind.LOCK) is Kind.LOCK

    @property
    def is_settled(self) -> bool:
        """Whether lockdoctor.toml says how long it may be held."""
        return self.limit_s is not None or not self.is_lock

    @property
    def undeclared(self) -> list[bytes]:
        """The force-released keys that checks skip, whatever their limit, for lack of a kind."""
        return [lock.name for lock in self.freed if lock.kind is Kind.UNKNOWN]

    @property
    def long_holds(self) -> list[PastHold]:
        """The ended holds that a person must judge."""
        limit_s = self.limit_s
        # A sibling's hold of 3m counts as brief, but would be over a shared limit of 2m.
        own = (hold for hold in self.holds if hold.lock.name in self.names)
        return [hold for hold in own if is_long(hold, limit_s)] if self.is_lock else []

    @property
    def subject_of_long_holds(self) -> bytes:
        """The name of the lock that had all its long holds; otherwise its own name or pattern."""
        names = {hold.lock.name for hold in self.long_holds}
        return min(names) if len(names) == 1 else self.subject

    @property
    def ended_beside_suspect(self) -> set[bytes]:
        """While it has a suspect: its other locks whose long holds may have been leaks."""
        if not self.suspect or self.limit_s is not None:
            return set()
        suspects = (lock.lock.name for lock in self.held if lock.leak)
        freed = (lock.name for lock in self.freed)
        return {hold.lock.name for hold in self.long_holds}.difference(suspects, freed)

    @property
    def released(self) -> int:
        """How many of its holds were seen released."""
        return max(self._released_in_history, self.released_in_scan)

    @property
    def _released_in_history(self) -> int:
        return sum(hold.count for hold in self.holds if hold.ending is Ending.RELEASED)

    @property
    def held_s(self) -> float:
        """The proven age of its oldest current hold; 0 if none is held."""
        return self.held[0].held_s if self.held else 0.0

    @property
    def suspect(self) -> LockReport | None:
        """The oldest of its locks that the scan suspects of a leak."""
        return next((lock for lock in self.held if lock.leak), None)

    @property
    def in_question(self) -> LockReport | None:
        """The current hold that a question describes. An older one may be healthy."""
        return self.suspect or next(iter(self.deadlocked or self.held), None)

    @property
    def deadlocked(self) -> list[LockReport]:
        """Its locks that are in a cycle of waits."""
        return [lock for lock in self.held if lock.verdict.kind is VerdictKind.DEADLOCK]

    @property
    def may_be_leader(self) -> bool:
        """False for brief holds, and for one of many locks that the same code keeps releasing."""
        if self.doubt in {ReasonToAsk.HELD_LONGER, ReasonToAsk.OVER_LIMIT, ReasonToAsk.DEADLOCK}:
            is_alone = len({hold.lock for hold in self.holds}) == 1
            return is_alone or self._released_in_history < MIN_REGULAR_RELEASES
        return self.doubt not in {
            ReasonToAsk.FORCE_RELEASED,
            ReasonToAsk.COVERS_OTHERS,
            ReasonToAsk.OTHER_CLUSTER,
        }


def is_long(hold: PastHold, limit_s: float | None = None) -> bool:
    """Return whether a hold like this one would, or might, be reported under a family's limit."""
    if limit_s is not None:
        return hold.at_least_s > limit_s
    # Unreported long holds count too: one waiter is enough to make the next one warn.
    return hold.was_reported or hold.at_least_s >= BLOCKING_WARNS_AFTER_S


def estimate_s(hold: PastHold) -> float:
    """Return the middle of a hold's bounds, or the lower one if they are far apart."""
    return (hold.at_least_s + hold.longest_s) / 2 if hold.is_measured else hold.at_least_s


def can_be_pattern(name: bytes) -> bool:
    """Return whether a pattern can contain a name. It has no escapes, and no form in hex."""
    return WILDCARD not in name and name.decode("utf-8", "surrogateescape").isprintable()
