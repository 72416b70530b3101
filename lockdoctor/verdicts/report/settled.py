"""The locks of a check whose leases were not looked up again."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from lockdoctor.locks.locks import Kind

if TYPE_CHECKING:
    from lockdoctor.evidence.verdicts import VerdictKind
    from lockdoctor.locks.locks import Lock
    from lockdoctor.verdicts.report.findings import LockReport


class SettledLocks(Struct, frozen=True, kw_only=True):
    """
    Locks below one prefix whose verdict cannot have changed since an earlier check.

    All have the same verdict, a holder and no waiters.
    """

    prefix: bytes
    kind: Kind
    verdict: VerdictKind
    number: int
    oldest: Lock
    oldest_s: float
    """The minimum age of the oldest hold, in seconds."""
    longest_s: float
    """No hold is older; infinity where that is not known."""


def number_held(locks: Sequence[LockReport], settled: Sequence[SettledLocks]) -> int:
    """Return the number of locks that have a holder."""
    known = (lock for lock in locks if lock.lock.kind is not Kind.UNKNOWN)
    examined = sum(lock.number for lock in known if lock.lock.holder)
    return examined + sum(each.number for each in settled)


def by_verdict(
    locks: Iterable[LockReport], settled: Iterable[SettledLocks]
) -> Counter[VerdictKind]:
    """Return the number of locks for each verdict."""
    found: Counter[VerdictKind] = Counter()
    for lock in locks:
        found[lock.verdict.kind] += lock.number
    for each in settled:
        found[each.verdict] += each.number
    return found
