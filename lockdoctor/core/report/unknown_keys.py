"""Group the keys that may or may not be locks, so that a report can summarize them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.report.findings import LockReport, expand_locks


class UnknownGroup(NamedTuple):
    """A group of keys that may or may not be locks. They share a lease or a directory."""

    lease_id: LeaseId | None
    """The lease that all the keys are attached to; None if they are grouped by directory."""
    directory: bytes
    """The directory of the first key, including the trailing slash."""
    key_count: int
    first_key: bytes
    """The first key, as an example."""


def is_unknown_kind(report: LockReport) -> bool:
    """Return whether a key is of unknown kind, and all its verdicts have severity OK."""
    return report.lock.kind is Kind.UNKNOWN and not any(
        verdict.severity for verdict in report.verdicts
    )


def group_unknown_keys(locks: Iterable[LockReport]) -> tuple[UnknownGroup, ...]:
    """Group the keys of unknown kind by shared lease, or else by directory; largest first."""
    keys = [key for lock in expand_locks(filter(is_unknown_kind, locks)) for key in lock.contenders]
    keys_per_lease = Counter(key.lease_id for key in keys if key.lease_id != NO_LEASE)
    # A group is (lease, b"") for keys that share a lease, and (None, directory) for the others.
    counts: Counter[tuple[LeaseId | None, bytes]] = Counter()
    first_keys: dict[tuple[LeaseId | None, bytes], bytes] = {}
    for key in keys:
        if keys_per_lease[key.lease_id] > 1:
            group: tuple[LeaseId | None, bytes] = (key.lease_id, b"")
        else:
            group = (None, _directory_of(key.key))
        counts[group] += 1
        first_keys[group] = min(first_keys.get(group, key.key), key.key)
    largest_first = sorted(counts, key=lambda group: (-counts[group], first_keys[group]))
    return tuple(
        UnknownGroup(group[0], _directory_of(first_keys[group]), counts[group], first_keys[group])
        for group in largest_first
    )


def count_leased_keys(locks: Iterable[LockReport]) -> Counter[bytes]:
    """Count the leased keys of unknown kind by directory."""
    unknown = (lock for lock in locks if is_unknown_kind(lock) and not lock.is_released)
    keys = (key for lock in expand_locks(unknown) for key in lock.contenders)
    return Counter(_directory_of(key.key) for key in keys if key.has_lease)


def _directory_of(key: bytes) -> bytes:
    return key[: key.rfind(b"/") + 1]
