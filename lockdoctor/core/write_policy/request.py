"""Who asks for a write, how the targets are chosen, and which overrides are given."""

import enum

from msgspec import Struct

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import LOCK_LEAKS, VerdictKind

SELECTABLE_VERDICTS = LOCK_LEAKS | {VerdictKind.ETERNAL_LOCK}
"""The verdicts that --verdict can select: leaked, suspect, blocking and no-lease."""


class Caller(enum.Enum):
    """Who asks for a write."""

    PROMPT = enum.auto()
    """`revoke` for a person, who sees the plan and confirms it. A dry run plans the same."""
    SCRIPT = enum.auto()
    """`revoke` with --yes, --plan or -o json. --from-plan executes what --plan decided."""
    TREAT = enum.auto()
    """`check --treat`, which counts as a script that selects by prefix."""


class Request(Struct, frozen=True, kw_only=True):
    """The flags that the write policy reads."""

    caller: Caller = Caller.SCRIPT
    names: tuple[bytes, ...] = ()
    """
    Lock names, each of which selects only that lock's holders, even if a key has the same name.
    Any other name is taken as a key.
    """
    keys: tuple[bytes, ...] = ()
    """Exact keys, from --lock-key."""
    leases: tuple[LeaseId, ...] = ()
    """Lease IDs. Each selects every key that the lease holds, or else its waiting keys."""
    whole_prefix: bool = False
    """--whole-prefix: select every holder, whatever its status."""
    verdicts: frozenset[VerdictKind] = frozenset()
    """The verdicts that --verdict selects: leaked, no-lease or suspected-leak."""
    statuses: frozenset[str] = frozenset()
    """The statuses of suspected leaks that --verdict selects: suspect or blocking."""
    pids: frozenset[int] = frozenset()
    """The processes of --pid, to which --sessions is then limited."""
    min_held_s: float = 0.0
    action: Action | None = None
    """The write that --how, --include-outside-keys or `treat` chose; None for the default."""
    force: bool = False
    outside_keys: bool = False
    """--include-outside-keys: allow revoking a lease that has keys outside the scanned prefixes."""
    max_keys: int = 10
    """--max-keys: refuse to revoke a lease that has more keys than this."""

    @property
    def is_named(self) -> bool:
        """Return whether the targets are named, rather than selected by their status."""
        return bool(self.leases or self.keys or self.names)

    @property
    def is_named_by_user(self) -> bool:
        """Return whether the user named the targets. --treat names each key that it has found."""
        return self.is_named and self.caller is not Caller.TREAT

    @property
    def has_verdict_flag(self) -> bool:
        """Return whether --verdict was given. It replaces the default, which is `leaked`."""
        return bool(self.verdicts or self.statuses)

    @property
    def may_ask(self) -> bool:
        """Return whether the command may prompt for individual targets. --verdict disables that."""
        return self.caller is Caller.PROMPT and not self.has_verdict_flag


class Scope(enum.Enum):
    """How the user chose a target. --sessions and --treat count as a prefix."""

    NAME = enum.auto()
    PREFIX = enum.auto()
    WHOLE_PREFIX = enum.auto()
