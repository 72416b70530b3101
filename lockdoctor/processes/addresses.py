"""Add the addresses of clients to the verdicts on their leases."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from lockdoctor.evidence.processes import KeptAliveFrom, WrittenFrom
from lockdoctor.evidence.verdicts import Verdict
from lockdoctor.locks.leases import LeaseId
from lockdoctor.verdicts.report.report import Report

T = TypeVar("T")

MAX_ADDRESSES = 3
"""The maximum number of addresses for one verdict, those of most leases first."""


class LeaseClient(NamedTuple):
    """What a client at one address did with one lease."""

    lease_id: LeaseId
    address: str
    times: int
    """How often it renewed the lease, or wrote a key with it."""
    every_s: float | None
    """The average time between two renewals, in seconds; None where it has only one."""
    wrote: bool = False
    """It wrote keys; otherwise it renewed the lease."""


def add_addresses(report: Report, clients: Iterable[LeaseClient]) -> Report:
    """Add the addresses of the leases' clients to every verdict on a lease."""
    by_lease: dict[LeaseId, list[LeaseClient]] = defaultdict(list)
    for client in clients:
        by_lease[client.lease_id].append(client)
    if not by_lease:
        return report

    def added(verdict: Verdict) -> Verdict:
        found = [each for lease in verdict.leases for each in by_lease.get(lease, ())]
        return verdict.with_evidence(*_evidence(found, len(verdict.leases))) if found else verdict

    return replace(
        report,
        judged=tuple(
            replace(lock, verdicts=tuple(map(added, lock.verdicts))) for lock in report.locks
        ),
        sessions=tuple(replace(each, verdict=added(each.verdict)) for each in report.sessions),
        session_verdicts=tuple(map(added, report.session_verdicts)),
    )


def _evidence(found: Iterable[LeaseClient], of: int) -> Iterator[KeptAliveFrom | WrittenFrom]:
    """
    Yield the addresses of the clients.

    That a client wrote a key says nothing new if it renews the lease, too.
    """
    renewing, writing = defaultdict[str, list[LeaseClient]](list), defaultdict[str, int](int)
    for client in found:
        if client.wrote:
            writing[client.address] += 1
        else:
            renewing[client.address].append(client)
    for address, group in _most(renewing, len):
        periods = [client.every_s for client in group if client.every_s is not None]
        yield KeptAliveFrom(
            address=address,
            times=sum(client.times for client in group),
            every_s=max(periods, default=None),
            kept=len(group),
            of=of,
        )
    for address, kept in _most(writing, int):
        if address not in renewing:
            yield WrittenFrom(address=address, kept=kept, of=of)


def _most(by_address: Mapping[str, T], size: Callable[[T], int]) -> list[tuple[str, T]]:
    ranked = sorted(by_address.items(), key=lambda each: (-size(each[1]), each[0]))
    return ranked[:MAX_ADDRESSES]
