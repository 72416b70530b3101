"""Apply a configured kind (from --kind or lockdoctor.toml) over the kind that a recipe gives."""

from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.locks.locks import CONTENDED_KINDS, Basis, Kind, Lock
from lockdoctor.core.locks.policy import Policy


class Neighbor(NamedTuple):
    """A key that reveals the kind of other keys in its directory, for `beside` recipes."""

    recipe: str
    """The unique name of the recipe that the key matched."""
    directory: bytes
    """The prefix that the key shares with those other keys."""


class Surroundings(NamedTuple):
    """Facts from keys outside a scan's prefixes that affect how the keys inside are classified."""

    neighbors: frozenset[Neighbor] = frozenset()
    """Keys outside the scanned range that reveal the kind of keys inside it."""
    later_keys: frozenset[bytes] = frozenset()
    """The keys in the scanned range that may be waiting behind an older key outside it."""


NO_SURROUNDINGS = Surroundings()


def with_configured_kind(lock: Lock, policy: Policy, *, is_data: bool = False) -> Lock:
    """
    Return the lock with its configured kind.

    --kind and [[lock]] override a user-defined recipe, which overrides a [[prefix]]. If the key is
    data (`is_data`), such as the state of a known product, the only kind that applies is `ignore`.
    """
    is_user_defined = lock.basis is Basis.OWN_RECIPE
    kind = policy.specific_kind_of(lock.name) if is_user_defined else policy.kind_of(lock.name)
    if kind is None or (kind is lock.kind and lock.basis.is_certain):
        return lock
    if kind is not Kind.IGNORE and (is_data or _keeps_kind(lock, kind, policy)):
        return lock
    return replace(lock, kind=kind, basis=Basis.POLICY)


def _keeps_kind(lock: Lock, kind: Kind, policy: Policy) -> bool:
    """
    Return whether a lock keeps its own kind in spite of the configured `kind`.

    A finding on a lock can lead to deleting its key, so three safeguards apply:

    - A known product's leader or registration never becomes a lock.
    - A key with a value and no lease is probably data. It becomes a lock or an election only if it
      is configured by its full name.
    - --kind never makes a key a lock if a recipe gives it another kind, because the flag applies to
      every key in the scan.

    A key without a fixed kind can always be configured as a registration. That is safe, because no
    command deletes registrations.
    """
    if lock.has_fixed_kind:
        return True
    keys = lock.contenders
    if any(map(policy.configures_key, (lock.name, *(key.key for key in keys)))):
        return False
    if lock.kind in {Kind.UNKNOWN, Kind.DATA}:
        are_data = bool(keys) and not any(key.has_lease or not key.value_size for key in keys)
        return are_data and kind in CONTENDED_KINDS
    has_other_kind = lock.kind is not Kind.LOCK
    return has_other_kind and kind is Kind.LOCK and policy.is_configured_by_flag(lock.name)
