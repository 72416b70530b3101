"""Keep track of which processes own which leases, as found by this run or an earlier one."""

import socket
from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import ProcessId
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.core.report.findings import expand_locks
from lockdoctor.core.report.report import Report
lazy from lockdoctor.output.messages.clients import merge_clients  # not for a check


class KnownProcesses:
    """The processes that were last found to own each lease, and whether they have exited since."""

    def __init__(self, has_exited: Callable[[ProcessId], bool]) -> None:
        self._has_exited = has_exited
        self._holders: dict[LeaseId, SeenHolder] = {}
        self.by_lease: dict[LeaseId, set[ProcessId]] = {}
        """A lease can have two processes, while one is taking it over from the other."""
        self.alive_at: dict[LeaseId, float] = {}
        """For each lease, when one of its processes was last seen running."""
        self._exited_at: dict[ProcessId, float] = {}

    def recall(self, prior_runs: PriorRuns) -> None:
        """Add the processes that earlier runs found."""
        for run in reversed(prior_runs.recent):
            self._replace(run.facts.processes, run.ended_at)
        for lease_id, holder in prior_runs.seen_holders.items():
            self._holders[lease_id] = holder
            self.alive_at[lease_id] = max(holder.seen_at, self.alive_at.get(lease_id, 0.0))
            if holder.process_id is None:
                self.by_lease.pop(lease_id, None)
                continue
            if holder.process_id not in self.by_lease.get(lease_id, ()):
                self.by_lease[lease_id] = {holder.process_id}
            if holder.exited_at is not None:
                self._exited_at[holder.process_id] = holder.exited_at

    def add_found(self, report: Report) -> None:
        """Add the processes that this run found, replacing earlier owners of the same leases."""
        found = (
            (process.process_id, process.leases)
            for process in report.local_processes or ()
            if process.process_id and not process.is_proxy
        )
        self._replace(found, report.ended_at)
        self._holders.update(list_found_holders(report))

    def _replace(self, found: Iterable[tuple[ProcessId, Iterable[LeaseId]]], at: float) -> None:
        """Replace the known processes of each lease with the ones that a search found at `at`."""
        owners: dict[LeaseId, set[ProcessId]] = {}
        for process, leases in found:
            for lease_id in leases:
                owners.setdefault(lease_id, set()).add(process)
        self.by_lease.update(owners)
        self.alive_at.update(dict.fromkeys(owners, at))

    def find_exits(self, now: float) -> Mapping[LeaseId, float]:
        """Return the leases whose processes have all exited, with when that was first noticed."""
        known = {*processes for processes in self.by_lease.values()}
        unchecked = known.difference(self._exited_at)
        self._exited_at.update(dict.fromkeys(filter(self._has_exited, unchecked), now))
        exits = {}
        for lease_id, processes in self.by_lease.items():
            if processes <= self._exited_at.keys():
                exits[lease_id] = max(self._exited_at[process] for process in processes)
            else:
                self.alive_at[lease_id] = now
        return exits

    @property
    def holders(self) -> Mapping[LeaseId, SeenHolder]:
        """The process of each holder, keyed by lease. Exits are as of the last `find_exits`."""
        return {
            lease_id: replace(holder, exited_at=self._exited_at.get(holder.process_id))
            if holder.process_id
            else holder
            for lease_id, holder in self._holders.items()
        }


def list_found_holders(report: Report) -> Iterator[tuple[LeaseId, SeenHolder]]:
    """
    Yield the lease and process of each holder that this run identified.

    A waiter is included if only keepalive replies identified it, because `revoke` does not wait for
    those. Saved goroutine dumps are ignored, because it is not known when they were taken.
    """
    live_dumps = tuple(dump for dump in report.processes if not dump.is_saved)
    if not (report.local_processes or live_dumps):
        return
    clients = list(merge_clients(replace(report, processes=live_dumps)))
    held = (lock for lock in report.lock_groups if not lock.is_released)
    by_replies = set[LeaseId]().union(
        *(process.reply_leases - process.leases for process in report.local_processes or ())
    )
    keys = (
        key
        for lock in expand_locks(held)
        for key in lock.keys
        if key == lock.holder or key.lease_id in by_replies
    )
    for key in keys:
        if client := next((client for client in clients if key.lease_id in client.leases), None):
            # A process that was identified only by the keepalive replies it received may be a
            # proxy. A proxy's exit says nothing about the holder, so do not record its process ID.
            owner = client.local if client.local and key.lease_id in client.local.leases else None
            holder = SeenHolder(
                hold=key.hold,
                process=client.name,
                program=client.local.program if client.local else "",
                script=(client.local and client.local.script) or "",
                host=socket.gethostname() if client.local else "",
                seen_at=report.ended_at,
                process_id=owner.process_id if owner else None,
            )
            yield key.lease_id, holder
