"""Name the process behind each lease, with its logs and the locks that a restart would end."""

import socket
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property

from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.facts import Role
from lockdoctor.output.messages.candidates import list_candidates
from lockdoctor.output.messages.clients import Client, log_lines, merge_clients
from lockdoctor.output.messages.holder import recall_lease_holder
from lockdoctor.remediation.lease_use import classify_work


class HolderIndex:
    """The processes of the leases, according to one report. It reads nothing from etcd."""

    def __init__(self, report: Report, policy: Policy) -> None:
        self._report = report
        self._policy = policy

    def name_process(self, lease_id: LeaseId) -> str | None:
        """Name a lease's process, as this run or an earlier one found it: "orders (pid 4711)"."""
        found = next((client.name for client in self._find_clients(lease_id)), None)
        name = found or recall_lease_holder(self._report, lease_id)
        return safe(name) if name else None

    def name_candidates(self, lease_id: LeaseId) -> tuple[str, ...]:
        """Name the processes that only have a lease's ID, if no run has found its process."""
        if self.name_process(lease_id):
            return ()
        return tuple(Client.of(found).name for found in list_candidates(self._report, [lease_id]))

    def list_logs(self, lease_id: LeaseId) -> tuple[str, ...]:
        """Return the logs of a lease's process, or else of its candidates."""
        clients = list(self._find_clients(lease_id))
        seen = self._report.seen_holders.get(lease_id)
        if not (clients or seen):
            clients = list(map(Client.of, list_candidates(self._report, [lease_id])))
        # Outside Go, only a keepalive reply identifies a holder, and a follow-up waits for none.
        elif not clients and seen and seen.host == socket.gethostname():
            clients = [client for client in self._clients if client.name == seen.process]
        processes = (client.local for client in clients if client.local)
        return tuple(line.text for line in log_lines(processes))

    def list_other_work(self, lease_id: LeaseId) -> tuple[bytes, ...]:
        """Return the locks and elections that a lease's process holds on its other sessions."""
        process = self.name_process(lease_id)
        held = self._held.get(process, ()) if process else ()
        return tuple(name for name, holder in held if holder != lease_id)

    def _find_clients(self, lease_id: LeaseId) -> Iterator[Client]:
        return (client for client in self._clients if lease_id in client.leases)

    @cached_property
    def _clients(self) -> list[Client]:
        """The inspected processes. Merging them takes as long as they have leases."""
        return list(merge_clients(self._report))

    @cached_property
    def _held(self) -> dict[str | None, list[tuple[bytes, LeaseId]]]:
        """The name and lease of each process's holds, the longest first."""
        held = defaultdict(list)
        for report in sorted(self._report.all_locks, key=lambda report: -report.held_s):
            lock = report.lock
            is_work = classify_work(lock, self._policy) is not Role.OTHER
            if is_work and not (report.is_released or lock.foreign_holder):
                for key in lock.owners:
                    held[self.name_process(key.lease_id)].append((lock.name, key.lease_id))
        return held
