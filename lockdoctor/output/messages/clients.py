"""The client processes of a report, as the Holder and Code lines name them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, TypeVar

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.process_data import LocalProcess, ProcessReport
from lockdoctor.formatting import (
    BRIEF_WIDTH,
    safe,
    shorten_middle,
)
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Lock
from lockdoctor.model.verdict import VerdictKind

T = TypeVar("T")


class HolderLine(NamedTuple):
    """One labeled line. The text is safe to print, and may be wrapped unless it is a command."""

    label: str
    """The label, without a trailing colon."""
    text: str
    is_command: bool = False


class Client(NamedTuple):
    """A client process, known from local inspection, from a goroutine dump, or from both."""

    local: LocalProcess | None
    dump: ProcessReport | None
    leases: frozenset[LeaseId]

    @property
    def program(self) -> str:
        """The short name of the process. A name that the user gave to --pprof takes precedence."""
        if self.dump and (self.local is None or ":" not in self.dump.name):
            return shorten_name(self.dump.name)
        return shorten_name(self.local.program) if self.local else ""

    @property
    def name(self) -> str:
        return f"{self.program} (pid {self.local.pid})" if self.local else self.program


def merge_clients(report: Report) -> Iterator[Client]:
    """Yield each inspected process once, merging a dump and a local process that share a lease."""
    dumps = list(report.processes)
    for local in report.local_processes or ():
        if local.is_proxy:
            continue
        dump = next((dump for dump in dumps if dump.counts.argument_values & local.leases), None)
        if dump:
            dumps.remove(dump)
        yield Client(local, dump, local.leases)
    for dump in dumps:
        yield Client(None, dump, dump.counts.argument_values)


def locks_of_interest(report: Report) -> list[Lock]:
    """Return the locks with a live holder: those that have a finding, if the report has any."""
    held = [
        lock
        for lock in report.recognized_locks
        if lock.lock.holder and not lock.is_released
        if lock.verdict.kind is not VerdictKind.EXPIRING
        if not (lock.holder_trace and lock.holder_trace.has_client_exited)
    ]
    if not report.findings:
        return [lock.lock for lock in held]
    piled_up = {lease for verdict in report.group_verdicts for lease in verdict.leases}
    return [
        lock.lock
        for lock in held
        if lock.has_finding or (lock.lock.holder and lock.lock.holder.lease_id in piled_up)
    ]


def collect_evidence(report: Report, kind: type[T]) -> list[T]:
    """Collect the evidence of one type from the findings, or from all locks if there are none."""
    verdicts = report.findings or [lock.verdict for lock in report.lock_groups]
    return [fact for verdict in verdicts for fact in verdict.evidence if isinstance(fact, kind)]


def shorten_name(name: str) -> str:
    return shorten_middle(safe(name), BRIEF_WIDTH)
