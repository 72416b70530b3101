"""The HOLDER and LOG cells of a table, and the sentence on the owners of keyless leases."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from lockdoctor.core.evidence.process_data import LogLocation, SessionState
from lockdoctor.core.evidence.processes import KeptAliveFrom, WrittenFrom
from lockdoctor.core.model.verdict import Verdict
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.candidates import list_candidates
from lockdoctor.output.messages.clients import (
    Client,
    collect_evidence,
    merge_clients,
    shorten_name,
)
from lockdoctor.output.messages.findings import name_some
from lockdoctor.output.messages.holder import (
    has_searched,
    list_keyless_clients,
    name_seen_holder,
    select_keyless,
)
from lockdoctor.output.rows import read_holder_name


class HolderCell(NamedTuple):
    """What a table says about a lock's holder. The texts are safe to print."""

    name: str = ""
    pid: str = ""
    """The PID in `name`, for a narrow table; empty if the process is not on this host."""
    logs: Sequence[LogLocation] = ()
    caution: str = ""
    """A sentence that explains the cell, for under the table."""


_CANDIDATE = '"?" marks a process that has the lease\'s ID. It may only be waiting for the lock.'

_NOT_FOUND = HolderCell(
    "not found",
    caution="A holder that was not found may be on another host: `show LOCK` says more.",
)


def name_briefly(client: Client) -> str:
    """Name a process: `mixer 451`, or `mixer 451 in web-1`. An interpreter goes by what it runs."""
    local = client.local
    if local is None:
        return client.program
    name = f"{shorten_name(local.script or client.program)} {local.pid}"
    container = local.pod_name.text if local.pod_name else local.hostname
    return f"{name} in {shorten_name(container)}" if container else name


def list_holder_cells(locks: Sequence[LockReport], report: Report) -> Iterator[HolderCell]:
    """Yield the best that is known of each lock's holder."""
    clients = list(merge_clients(report))
    for lock in locks:
        key = None if lock.is_released else lock.lock.holder
        if key is None or not key.has_lease:
            yield HolderCell()
        elif client := next((found for found in clients if key.lease_id in found.leases), None):
            yield _describe(client)
        elif seen := report.seen_holders.get(key.lease_id):
            yield HolderCell(name_seen_holder(seen))
        elif address := _find_address(Finding(lock.verdict, lock)):
            yield HolderCell(shorten_name(address))
        elif candidates := list_candidates(report, [key.lease_id]):
            cells = [_describe(Client.of(process), "?") for process in candidates]
            names, pids = (", ".join(texts) for texts in list(zip(*cells, strict=True))[:2])
            yield HolderCell(names, pids, [*cell.logs for cell in cells], _CANDIDATE)
        elif claimed := read_holder_name(lock.lock):
            yield HolderCell(shorten_name(claimed))
        else:
            yield _NOT_FOUND if has_searched(report) else HolderCell()


def _describe(client: Client, mark: str = "") -> HolderCell:
    if client.local is None:
        return HolderCell(client.program)
    return HolderCell(name_briefly(client) + mark, f"{client.local.pid}{mark}", client.local.logs)


def _find_address(finding: Finding) -> str:
    addresses = [fact.address for fact in collect_evidence(finding, KeptAliveFrom)]
    addresses += (fact.address for fact in collect_evidence(finding, WrittenFrom))
    return next(iter(addresses), "")


def describe_keyless_processes(report: Report, leak: Verdict) -> str:
    """Name the processes that leak sessions, and the others that may; "" if none is known."""
    keyless, leaked = select_keyless(report, *SessionState), report.leaked_sessions
    names: dict[str, list[str]] = {}
    for client in list_keyless_clients(report, leak):
        dropped = leaked.get(client.local.pid) if client.local else None
        name = f"{name_briefly(client)} ({len(dropped or client.leases & keyless):,})"
        names.setdefault("Dropped" if dropped else "Kept alive", []).append(name)
    return " ".join(f"{verb} by {name_some(own, str)}." for verb, own in names.items())
