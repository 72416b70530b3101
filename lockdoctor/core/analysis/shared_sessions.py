"""
Remember that a program's source showed a holder's session to be shared.

`revoke` has no --source. Without this, it would end a process-wide session whose first hold leaked,
because etcd's history shows no other hold on its lease.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.report.findings import LockReport


def list_shown_sharing(locks: Iterable[LockReport]) -> Iterator[tuple[Hold, SharedSession]]:
    """Yield the holds to store. That includes recalled ones, or they would be pruned."""
    for lock in locks:
        if lock.lock.holder and (fact := first_evidence(lock.verdicts, SharedSession)):
            yield lock.lock.holder.hold, fact


def recall_sharing(
    locks: list[LockReport], shown: Mapping[Hold, SharedSession]
) -> list[LockReport]:
    """Add the evidence of shared sessions that earlier runs stored."""

    def mark(lock: LockReport) -> LockReport:
        fact = shown.get(lock.lock.holder.hold) if lock.lock.holder else None
        if fact is None:
            return lock
        return replace(lock, verdicts=(lock.verdict.with_evidence(fact), *lock.verdicts[1:]))

    return list(map(mark, locks)) if shown else locks
