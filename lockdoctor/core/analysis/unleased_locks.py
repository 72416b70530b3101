"""
Recognize locks whose key has no lease, and so never expires.

Ordinary data has no lease either, so a lock-like name alone is not enough to report a key. For the
same reason, lockdoctor never deletes such a key unless a person confirms it.
"""

from collections.abc import Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.locks.hand_made import is_lock_by_name
from lockdoctor.core.locks.locks import Basis, Hold, Kind, Lock, Recipe
from lockdoctor.core.locks.plain_keys import find_product_data, is_plain
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.notes import UnleasedLockNames


def recognize_unleased(
    locks: list[Lock], policy: Policy, once_leased: Container[Hold]
) -> list[Lock]:
    """
    Return the locks, with the kind set to LOCK for unleased keys that are known to be locks.

    Args:
        once_leased: The keys that have no lease now, but were seen with one.
    """

    def is_lock(lock: Lock) -> bool:
        if lock.keys[0].hold not in once_leased:
            is_declared = policy.settings_for(lock.name).is_declared_lock
            return is_declared and is_lock_by_name(lock.name, policy)
        is_configured = policy.kind_of(lock.name) is Kind.LOCK
        return is_configured or lock.recipe is Recipe.GO_MUTEX or is_lock_by_name(lock.name, policy)

    ids = {lock.id for lock in _find_unleased(locks, policy) if is_lock(lock)}
    if not ids:
        return locks
    return [
        replace(lock, kind=Kind.LOCK, basis=Basis.NAME) if lock.id in ids else lock
        for lock in locks
    ]


def note_lock_names(
    scanned: Iterable[Sequence[Lock]], policy: Policy
) -> Iterator[UnleasedLockNames]:
    """
    Yield a note about unleased keys that are named like locks, but not known to be locks.

    Args:
        scanned: The locks under each prefix.
    """
    unleased = (lock for locks in scanned for lock in _find_unleased(locks, policy))
    if named := [lock for lock in unleased if is_lock_by_name(lock.name, policy)]:
        yield UnleasedLockNames(named[0], len(named))


def _find_unleased(locks: Sequence[Lock], policy: Policy) -> list[Lock]:
    """Return the unleased keys that could be locks, because nothing shows that they are data."""
    unleased = [lock for lock in locks if lock.kind is Kind.UNKNOWN and is_plain(lock)]
    if not unleased:
        return []
    data_ids = find_product_data(locks, policy.recipes)
    # A key with the same name as a mutex is the data that it protects, such as Terraform's state.
    guarded = {lock.name for lock in locks if lock.has_queue}
    return [
        lock
        for lock in unleased
        if lock.id not in data_ids and (lock.has_queue or lock.name not in guarded)
        if not lock.foreign_holder and policy.kind_of(lock.name) in {None, Kind.LOCK}
    ]
