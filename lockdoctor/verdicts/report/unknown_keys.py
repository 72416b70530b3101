"""Group the keys of unknown kind by lease or folder."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from lockdoctor.locks.leases import NO_LEASE, LeaseId
from lockdoctor.locks.locks import Kind
from lockdoctor.verdicts.report.findings import all_locks

if TYPE_CHECKING:
    from lockdoctor.locks.locks import LockKey
    from lockdoctor.verdicts.report.findings import LockReport


class UnknownGroup(NamedTuple):
    """Keys of which it is not known whether they are locks."""

    lease_id: LeaseId | None
    """The lease that carries all of them; None where the group is a folder."""
    folder: bytes
    """Everything up to the last slash of the first key; all keys of a folder's group share it."""
    keys: int
    sample: bytes
    """The first key."""


def is_unknown(report: LockReport) -> bool:
    """Return whether a key's kind is unknown and it has no finding."""
    return report.lock.kind is Kind.UNKNOWN and not any(v.severity for v in report.verdicts)


def unknown_groups(locks: Iterable[LockReport]) -> tuple[UnknownGroup, ...]:
    """Return the groups of keys of unknown kind, the largest first."""
    keys = [key for lock in all_locks(filter(is_unknown, locks)) for key in lock.contenders]
    on_lease = Counter(key.lease_id for key in keys if key.lease_id != NO_LEASE)
    numbers: Counter[tuple[LeaseId | None, bytes]] = Counter()
    first: dict[tuple[LeaseId | None, bytes], bytes] = {}
    for key in keys:
        group = (key.lease_id, b"") if on_lease[key.lease_id] > 1 else (None, _folder(key))
        numbers[group] += 1
        first[group] = min(first.get(group, key.key), key.key)
    return tuple(
        UnknownGroup(group[0], first[group][: first[group].rfind(b"/") + 1], number, first[group])
        for group, number in sorted(numbers.items(), key=lambda each: (-each[1], first[each[0]]))
    )


def _folder(key: LockKey) -> bytes:
    return key.key[: key.key.rfind(b"/") + 1]
