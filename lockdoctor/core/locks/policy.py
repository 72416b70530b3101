"""The policy: which limits, kinds and remediation settings apply under each prefix."""

import enum
import math
from functools import cached_property
from typing import Annotated, Any, Literal, NamedTuple, get_origin, get_type_hints

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.locks.name_pattern import WILDCARD, PatternSet
from lockdoctor.core.locks.recipes.registry import RecipeRegistry, load_built_in_recipes

DEFAULT_MAX_HOLD_S = 300.0
"""
The age at which a hold counts as long if no limit is configured.

Many jobs take longer, so exceeding this default does not prove a leak.
"""

DEFAULT_SUSPECT_AFTER_S = 3600.0
"""How long a lock without waiters may stay held before `check` warns about it."""

type Syntax = Literal["time", "time or 0", "time or off", "count", "kind", "prefix", "url"]
"""
The kinds of value that a limit accepts.

A plain "time" rejects zero. Users would write 0 to mean "no limit", but a limit of 0 would flag
every lock.
"""


class Limit(Struct, frozen=True):
    """How users set a field of `Thresholds`."""

    syntax: Syntax
    about: Literal["hold", "lock", "prefix", "sessions"]
    """
    What the limit applies to, which determines where it may be set.

    - A [[prefix]] accepts every limit but those of "sessions".
    - A [[lock]] accepts "lock" limits, and "hold" limits (which decide when a hold is reported).
    - "sessions" limits apply to keyless leases, and belong at the top of the file.
    """
    flag_help: str = ""
    """The flag's help text; empty if the limit has no flag."""
    flag_syntax: Syntax | None = None
    """The values that the flag accepts, if they differ from those in the config file."""
    has_top_default: bool = False
    """Whether a default for all prefixes can be set at the top of the config file."""


class Thresholds(Struct, frozen=True, kw_only=True):
    """
    The effective limits for the locks and sessions under one prefix.

    Each limit is declared here and nowhere else. Its config key, its flag and its name in the
    history are all derived from the field's name, so fields must never be renamed.
    """

    kind: Annotated[
        Kind | None,
        Limit("kind", "hold", "Treat unrecognized keys as lock, election or registration."),
    ] = None
    """The configured kind of the keys. If None, their recipe determines the kind."""
    max_hold_s: Annotated[
        float | None, Limit("time", "hold", "Report locks held longer than this as leaked.")
    ] = None
    """
    The longest acceptable hold. No default: only a lock's users know how long their job takes.
    """
    critical_hold_s: Annotated[
        float | None,
        Limit("time", "hold", "Make a leak this old CRITICAL without waiters.", "time or 0"),
    ] = None
    """
    A hold this long is CRITICAL even without waiters. If unset, age alone is never CRITICAL.

    If `max_hold_s` is not set, this also serves as the configured limit.
    """
    max_wait_s: Annotated[
        float | None,
        Limit(
            "time or 0", "hold", "Report longer waits for a lock (default: 10m behind one hold)."
        ),
    ] = None
    """
    The longest acceptable wait, and how long one hold may block others. Zero allows no waiting.

    There is no default, because healthy queues can have long waits too. A single hold that blocks
    waiters for too long is reported even if this limit is not set.
    """
    max_ttl_s: Annotated[
        float, Limit("time", "lock", "Report locks with a longer TTL (default 10m).")
    ] = 600.0
    """
    The longest acceptable granted TTL. After a crash, a lock stays held for up to its TTL.

    The default is ten times the default TTL of a Go session.
    """
    progress: Annotated[bytes | None, Limit("prefix", "prefix")] = None
    """The prefix of the keys that holders write as they make progress."""
    progress_url: Annotated[str | None, Limit("url", "prefix")] = None
    """The URL of a web page that reports the holders' progress."""
    max_stall_s: Annotated[float | None, Limit("time", "prefix")] = None
    """
    A kept-alive holder that makes no progress for this long is stalled.

    Used with `progress` or `progress_url`.
    """
    max_idle_session_s: Annotated[
        float | None,
        Limit("time", "sessions", "Report leases that stay keyless longer (default: no limit)."),
    ] = None
    """
    A session that has not been seen with a key for this long is leaked.

    No default: the sessions in a healthy pool are keyless most of the time.
    """
    suspect_after_s: Annotated[float, Limit("time or off", "hold", has_top_default=True)] = (
        DEFAULT_SUSPECT_AFTER_S
    )
    """
    How long a kept-alive lock may stay held before `check` and `serve` warn about it.

    This applies only if `max_hold_s` is not set. Infinity disables the warning for locks without
    waiters.
    """
    pile_up: Annotated[int, Limit("count", "sessions")] = 50
    """
    The number of kept-alive keyless leases that counts as a session leak.

    The default is more than a session pool usually holds, but too few to overload etcd or the
    client.
    """
    is_alerting: bool = False
    """A copy of `Policy.is_alerting`, so that rules need only the thresholds."""

    @property
    def configured_limit_s(self) -> float | None:
        """Return the hold limit that the operator configured, or None."""
        return self.critical_hold_s if self.max_hold_s is None else self.max_hold_s

    @property
    def limit_s(self) -> float:
        """Return the age at which a hold counts as long: the configured limit, or the default."""
        return DEFAULT_MAX_HOLD_S if self.configured_limit_s is None else self.configured_limit_s


LIMITS: dict[str, Limit] = {
    name: hint.__metadata__[0]
    for name, hint in get_type_hints(Thresholds, include_extras=True).items()
    if get_origin(hint) is Annotated
}

Limits = dict[str, Any]  # not a `type` statement, whose alias could not be called
"""The `Thresholds` fields that one table of lockdoctor.toml, or the command line, sets."""


def to_flag(field_name: str) -> str:
    """Return the flag that sets a field: --max-hold for max_hold_s."""
    return "--" + field_name.removesuffix("_s").replace("_", "-")


MIN_RUNS = 2
"""The lowest `min_runs` allowed: one run is too little evidence for unattended remediation."""


class TreatSettings(Struct, frozen=True, kw_only=True):
    """When and how leaked locks under one prefix may be remediated unattended."""

    how: Action
    """REVOKE, RELEASE or QUARANTINE."""
    min_held_s: float
    """The minimum age of a hold to act on. No default: only users know how long a job takes."""
    min_runs: int = 3
    """How many consecutive runs, including this one, must have found the lock leaked."""
    max_per_run: int = 1
    """
    The maximum number of actions per run. The right action for one lock may not suit the next.
    """
    max_per_day: int = 5
    """The maximum number of actions in 24 hours. A lock that leaks more often needs a human."""


class Scope(enum.Enum):
    """What a table applies to. The value is the table's key in lockdoctor.toml."""

    PREFIX = "prefix"
    NAME = "name"
    PATTERN = "pattern"


class ConfigTable(Struct, frozen=True):
    """The limits that a [[prefix]] or [[lock]] table sets. The prefix b"" matches every key."""

    prefix: bytes
    """The prefix, or a [[lock]] table's name or pattern. A [[lock]] does not widen the scan."""
    limits: Limits
    remediation: TreatSettings | None = None
    scope: Scope = Scope.PREFIX

    @property
    def start(self) -> bytes:
        """How all names that the table matches begin: /jobs/ for the pattern /jobs/*/run."""
        return self.prefix.partition(WILDCARD)[0] if self.scope is Scope.PATTERN else self.prefix

    @property
    def concerns_holds(self) -> bool:
        """Whether the table sets a kind, a limit on holds, or unattended remediation."""
        return bool(self.remediation) or any(LIMITS[name].about == "hold" for name in self.limits)

    @property
    def only_warns(self) -> bool:
        """Whether the table sets nothing but `suspect_after`."""
        return self.limits.keys() <= {"suspect_after_s"}


class LockSettings(NamedTuple):
    """The tables that match a lock, and the limits that result from them and the flags."""

    thresholds: Thresholds
    limits: Limits
    """The thresholds that are explicitly configured, without the defaults."""
    declared: Limits
    """
    The limits that [[lock]] tables set. Flags and [[prefix]] tables, which apply to many locks, are
    excluded.
    """
    prefix_table: ConfigTable | None
    lock_tables: tuple[ConfigTable, ...]
    """The [[lock]] tables, least specific first."""

    @property
    def tables(self) -> tuple[ConfigTable, ...]:
        """All tables that match the lock, least specific first."""
        return (self.prefix_table, *self.lock_tables) if self.prefix_table else self.lock_tables

    @property
    def declaring_tables(self) -> tuple[ConfigTable, ...]:
        """
        The [[lock]] tables that set more than a warning.

        `init` writes a warning for a wide pattern that nobody has reviewed. So the mere existence
        of such a table must never change what a script may delete.
        """
        return tuple(table for table in self.lock_tables if not table.only_warns)

    @property
    def declared_limit_s(self) -> float | None:
        """The hold limit that the lock's [[lock]] tables set, or None."""
        return Thresholds(**self.declared).configured_limit_s

    @property
    def has_shared_limit(self) -> bool:
        """Whether the hold limit comes from a table for many locks: a pattern or a [[prefix]]."""
        for table in reversed(self.tables):
            if limit_s := Thresholds(**table.limits).configured_limit_s:
                is_in_effect = limit_s == self.thresholds.configured_limit_s  # or a flag has won
                return is_in_effect and table.scope is not Scope.NAME
        return False

    @property
    def has_named_limit(self) -> bool:
        """Whether the limit in effect is the `max_hold` of a [[lock]] with the exact name."""
        named = (table.limits for table in self.lock_tables if table.scope is Scope.NAME)
        limit_s = self.thresholds.max_hold_s
        return limit_s is not None and any(limits.get("max_hold_s") == limit_s for limits in named)

    @property
    def is_declared_job(self) -> bool:
        """Whether a [[lock]] table sets `max_hold`, which implies that the lock is not a leader."""
        return any("max_hold_s" in table.limits for table in self.lock_tables)

    @property
    def is_declared_lock(self) -> bool:
        """
        Whether a [[lock]] table declares the key to be a lock.

        A table does so with kind = "lock", or with a `max_hold` for an exact name. A `max_hold` for
        a pattern does not count, because the pattern may also match data keys.
        """
        return any(
            table.limits.get("kind") is Kind.LOCK
            or (table.scope is Scope.NAME and "max_hold_s" in table.limits)
            for table in self.lock_tables
        )


class Policy(Struct, frozen=True, kw_only=True, dict=True):
    """
    The configured tables and the flags, and which of them applies to a lock.

    Among the [[prefix]] tables, only the longest match applies. Flags override individual limits of
    that table. [[lock]] tables override both, because a flag for the whole scan must not undo what
    the operator declared for one specific lock.
    """

    tables: tuple[ConfigTable, ...] = ()
    overrides: Limits = field(default_factory=Limits)
    """The limits that were set with flags."""
    is_alerting: bool = False
    """
    True for `check` and `serve`, which warn about a suspected leak only after `suspect_after`.

    They can afford to wait, because a later run will have more evidence. Someone who runs `scan`
    needs to see the suspicion now.
    """
    longer_limit_wins: bool = False
    """If a flag and a [[lock]] table both limit a hold, use the longer limit, not the table's."""
    min_deadlock_s: float = 5.0
    """How long a cycle of waits must last to be a deadlock, however short the scan's window is."""
    recipes: RecipeRegistry = field(default_factory=load_built_in_recipes)
    """The recipes from lockdoctor.toml, followed by the built-in ones."""
    named_locks: frozenset[bytes] = frozenset()
    """
    The locks named as arguments of `show` or `revoke`. For these, flags override [[lock]] tables.
    """
    named_keys: frozenset[bytes] = frozenset()
    """
    The keys named individually on the command line. --kind applies to them even if they look like
    data.
    """
    warnings: tuple[str, ...] = ()
    """The parts of lockdoctor.toml that have no effect, one sentence each."""

    def thresholds_for(self, name: bytes) -> Thresholds:
        """Return the effective limits for a key or lock name."""
        return self.settings_for(name).thresholds

    def name_for_hold(self, lock: Lock) -> bytes:
        """Return the name whose hold limits apply: the lock's, or that of a key that blocks it."""
        return self.name_for_key(lock.keys[0]) if lock.foreign_holder else lock.name

    def name_for_key(self, key: LockKey) -> bytes:
        """
        Return the name under which to look up the settings of a foreign key.

        That is the name of the key's own lock if a [[lock]] table declares it, and otherwise the
        key itself.
        """
        name = self.recipes.match_key(key)[1]
        return name if self.settings_for(name).declaring_tables else key.key

    def settings_for(self, name: bytes) -> LockSettings:
        """Return a lock's settings. Locks that match the same tables share one object."""
        if not self.tables:  # fast path: most users have no tables, and this runs often per lock
            return self._default_settings
        path = name + b"/"  # see is_under_prefix
        under = (self._prefix_tables.get(path[:size]) for size in self._prefix_sizes)
        prefix_table = next(filter(None, under), None)
        lock_tables = [self._pattern_tables[index] for index in self._patterns.find(name)]
        if name in self._name_tables:
            lock_tables.append(self._name_tables[name])
        is_named = name in self.named_locks
        key = (is_named, id(prefix_table), *map(id, lock_tables))
        if key not in self._settings:
            self._settings[key] = self._resolve(prefix_table, tuple(lock_tables), is_named=is_named)
        return self._settings[key]

    def _resolve(
        self,
        prefix_table: ConfigTable | None,
        lock_tables: tuple[ConfigTable, ...],
        *,
        is_named: bool,
    ) -> LockSettings:
        """Combine a lock's tables with the flags."""
        from_file = inherit_limits(prefix_table, lock_tables)
        declared = inherit_limits(None, lock_tables)
        limits = from_file | self.overrides
        if not is_named:
            flags_limit_s = Thresholds(**limits).configured_limit_s or 0.0
            limits |= declared
            if "critical_hold_s" in declared and "max_hold_s" not in from_file:
                limits.pop("max_hold_s", None)  # the table's critical_hold is the lock's limit
            is_flag_longer = flags_limit_s > (Thresholds(**limits).configured_limit_s or 0.0)
            if self.longer_limit_wins and is_flag_longer:
                limits["max_hold_s"] = flags_limit_s
            if self.longer_limit_wins and self.flag_kind and limits["kind"] is Kind.LOCK:
                # The table says "lock", but --kind may say "election" or "registration". Those
                # kinds have no hold limit at all, which counts as the longer limit.
                limits["kind"] = self.flag_kind
        if from_file.get("kind") is Kind.ELECTION:
            limits["kind"] = Kind.ELECTION
        thresholds = Thresholds(is_alerting=self.is_alerting, **limits)
        return LockSettings(thresholds, limits, declared, prefix_table, lock_tables)

    @cached_property
    def _settings(self) -> dict[tuple[int, ...], LockSettings]:
        return {}

    @cached_property
    def _default_settings(self) -> LockSettings:
        return self._resolve(None, (), is_named=False)

    @cached_property
    def _prefix_tables(self) -> dict[bytes, ConfigTable]:
        return {
            table.prefix: table for table in reversed(self.tables) if table.scope is Scope.PREFIX
        }

    @cached_property
    def _prefix_sizes(self) -> list[int]:
        """The lengths of the prefixes, longest first."""
        return sorted(set(map(len, self._prefix_tables)), reverse=True)

    @cached_property
    def _name_tables(self) -> dict[bytes, ConfigTable]:
        return {table.prefix: table for table in self.tables if table.scope is Scope.NAME}

    @cached_property
    def _pattern_tables(self) -> list[ConfigTable]:
        """The [[lock]] tables with a pattern, least specific (fewest literal characters) first."""
        tables = [table for table in self.tables if table.scope is Scope.PATTERN]
        return sorted(tables, key=lambda table: len(table.prefix.replace(WILDCARD, b"")))

    @cached_property
    def _patterns(self) -> PatternSet:
        return PatternSet([table.prefix for table in self._pattern_tables])

    @cached_property
    def for_check(self) -> Policy:
        """
        The policy that `check` presumably runs with.

        Limit flags of an interactive command are dropped, because they apply only to that one run.
        """
        if self.is_alerting or not self.overrides:
            return self
        return replace(self, overrides=Limits())

    @property
    def flag_kind(self) -> Kind | None:
        """Return the kind that --kind sets for every key, or None."""
        return self.overrides.get("kind")

    @property
    def configures_kinds(self) -> bool:
        """Return whether a flag or any table configures a kind."""
        return self.flag_kind is not None or bool(self._configured_prefixes)

    def may_matter(self, key: bytes) -> bool:
        """Return whether a key with this name and no lease could be more than plain data."""
        if self.flag_kind is not None or (key + b"/").startswith(self._configured_prefixes):
            return True
        return self.recipes.may_match_unleased(key)

    @cached_property
    def _configured_prefixes(self) -> tuple[bytes, ...]:
        return tuple(table.start for table in self.tables if "kind" in table.limits)

    def kind_of(self, name: bytes) -> Kind | None:
        """Return the configured kind of a lock, or None."""
        return self.thresholds_for(name).kind

    def specific_kind_of(self, name: bytes) -> Kind | None:
        """Return a lock's kind if --kind or a [[lock]] sets it, rather than only a [[prefix]]."""
        settings = self.settings_for(name)
        return settings.thresholds.kind if "kind" in settings.declared else self.flag_kind

    def has_limit(self, name: bytes) -> bool:
        """Return whether a hold limit is configured for a lock."""
        return self.thresholds_for(name).configured_limit_s is not None

    def has_own_limit(self, name: bytes) -> bool:
        """
        Return whether a hold limit was set for this lock specifically.

        The limit comes from a [[lock]] table, or from a flag of a command that names the lock.
        """
        if name in self.named_locks and Thresholds(**self.overrides).configured_limit_s is not None:
            return True
        return self.settings_for(name).declared_limit_s is not None

    def has_ttl_limit(self, name: bytes) -> bool:
        """Return whether a maximum TTL is explicitly configured for a lock."""
        return "max_ttl_s" in self.settings_for(name).limits

    def configures_key(self, key: bytes) -> bool:
        """Return whether a kind is configured for exactly this key, by its full name."""
        if self.flag_kind is not None and key in self.named_keys:
            return True
        # A [[lock]] table does not count. Terraform's lock has the same name as the data key that
        # it guards, so a table for the lock would also turn that data key into a lock.
        return key in self._prefix_tables and "kind" in self._prefix_tables[key].limits

    def is_configured_by_flag(self, name: bytes) -> bool:
        """Return whether a lock's kind comes only from --kind, which applies to every key."""
        settings = self.settings_for(name)
        from_file = inherit_limits(settings.prefix_table, settings.lock_tables)
        return settings.thresholds.kind is not from_file.get("kind")


def inherit_limits(
    prefix_table: ConfigTable | None, lock_tables: tuple[ConfigTable, ...]
) -> Limits:
    """Merge the limits of a lock's tables. Later tables override earlier ones."""
    limits = prefix_table.limits.copy() if prefix_table else Limits()
    for table in lock_tables:
        limits |= table.limits
        if limits.get("critical_hold_s", math.inf) < limits.get("max_hold_s", 0.0):
            # `critical_hold` is now below `max_hold`. Keep the limit that this table sets, and drop
            # the inherited one.
            if "max_hold_s" in table.limits:
                del limits["critical_hold_s"]
            else:
                del limits["max_hold_s"]
    return limits


def is_under_prefix(name: bytes, prefix: bytes) -> bool:
    """
    Return whether a key or lock name is under a prefix.

    The lock /jobs counts as under /jobs/, because all of its keys are.
    """
    return name.startswith(prefix) or name + b"/" == prefix
