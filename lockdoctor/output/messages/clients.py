"""The client processes in a report, and their names for the Holder and Code lines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple, TypeVar

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.process_data import LocalProcess, ProcessReport
from lockdoctor.core.formatting import (
    BRIEF_WIDTH,
    safe,
    shorten_middle,
)
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.report.code_list import ListedPlace
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report

T = TypeVar("T")


class HolderLine(NamedTuple):
    """One labeled line. The text is safe to print, and may be wrapped unless it is a command."""

    label: str
    """The label, without a trailing colon."""
    text: str
    is_command: bool = False
    places: tuple[ListedPlace, ...] = ()
    """For a Code line: its list, which a terminal lays out instead of `text`."""
    remark: str = ""
    """The sentence after that list."""
    subject: str = ""
    """The locks that the list is about, unless that is clear."""

    def about(self, subject: str) -> HolderLine:
        """Return the line with the names of its locks before it."""
        if self.places:
            return self._replace(text=f"{subject}:\n{self.text}", subject=subject)
        return self._replace(text=f"{subject}: {self.text}")


class Client(NamedTuple):
    """A client process, known from local inspection, from a goroutine dump, or from both."""

    local: LocalProcess | None
    dump: ProcessReport | None
    leases: frozenset[LeaseId]
    """The leases that the process keeps alive, or whose keepalive replies it receives."""

    def only_receives(self, leases: Iterable[LeaseId]) -> bool:
        """Return whether the process is linked to any of these leases only by keepalive replies."""
        return self.local is not None and not self.local.reply_leases.isdisjoint(leases)

    @property
    def program(self) -> str:
        """The short name of the process. A name that the user gave to --pprof takes precedence."""
        if self.dump and (self.local is None or ":" not in self.dump.name):
            return shorten_name(self.dump.name)
        return shorten_name(self.local.title) if self.local else ""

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
        yield Client(local, dump, local.leases | local.reply_leases)
    for dump in dumps:
        yield Client(None, dump, dump.counts.argument_values)


def list_evidence(finding: Finding) -> Sequence[Evidence]:
    """Return the evidence of a finding, and of the other verdicts of its lock."""
    verdicts = finding.lock.verdicts if finding.lock else [finding.verdict]
    if len(verdicts) == 1:  # a copy costs 0.5% of `python -m tests.benchmarks.jobs renewed`
        return verdicts[0].evidence
    return [fact for verdict in verdicts for fact in verdict.evidence]


def collect_evidence(finding: Finding, kind: type[T]) -> list[T]:
    """Return the evidence of one type from a finding and the other verdicts of its lock."""
    return [fact for fact in list_evidence(finding) if type(fact) is kind]


def shorten_name(name: str) -> str:
    return shorten_middle(safe(name), BRIEF_WIDTH)
