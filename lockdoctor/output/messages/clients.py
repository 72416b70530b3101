"""The client processes in a report, and their names for the Holder and Code lines."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.process_data import LocalProcess, LogLocation, ProcessReport
from lockdoctor.core.formatting import (
    BRIEF_WIDTH,
    safe,
    shorten_middle,
)
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.code_list import ListedPlace
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.suggested_commands import quote_word

HOLDER, LOG = "Holder", "Log"

MAX_LISTED = 3
"""The maximum number of processes, addresses or code locations to list. JSON lists all."""

DUMP_CAVEAT = "A dump can hide lease IDs; --pid shows them all."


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

    @classmethod
    def of(cls, process: LocalProcess, dump: ProcessReport | None = None) -> Client:
        return cls(process, dump, process.leases | process.reply_leases)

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
        return f"{self.program} ({self.local.identity})" if self.local else self.program

    @property
    def description(self) -> str:
        """The name with the PID, user, container, unit and address, as far as they are known."""
        local = self.local
        if local is None:
            is_saved = self.dump is not None and self.dump.is_saved
            return f"{self.name} (when the dump was taken)" if is_saved else self.name
        scopes = {
            "pod": local.pod_name.text if local.pod_name else local.pod,
            "host": None if local.pod_name else local.hostname,
            "container": local.container,
            "unit": local.unit,
        }
        parts = [f"pid {local.pid}", f"user {shorten_name(local.user)}"]
        parts += [f"{kind} {shorten_name(name)}" for kind, name in scopes.items() if name]
        if local.addresses:
            parts.append(f"connected from {format_addresses(local)}")
        return f"{self.program} ({', '.join(parts)})"


def format_addresses(process: LocalProcess) -> str:
    """Return the first address of a process that has any. A client connects to each endpoint."""
    first, *others = process.addresses
    return f"{first} and {len(others):,} more" if others else first


def merge_clients(report: Report) -> Iterator[Client]:
    """Yield each inspected process once, merging a dump and a local process that share a lease."""
    dumps = list(report.processes)
    for local in report.local_processes or ():
        if local.is_proxy:
            continue
        dump = next((dump for dump in dumps if dump.counts.argument_values & local.leases), None)
        if dump:
            dumps.remove(dump)
        yield Client.of(local, dump)
    for dump in dumps:
        yield Client(None, dump, dump.counts.argument_values)


def log_lines(processes: Iterable[LocalProcess]) -> list[HolderLine]:
    """Return the log files or log commands of some processes, ready to paste."""
    logs = dict.fromkeys(log for process in processes for log in process.logs)
    return [HolderLine(LOG, format_log(log), is_command=True) for log in logs]


def format_log(log: LogLocation) -> str:
    """Return a log's path or command, ready to paste."""
    text = " ".join(map(quote_word, log.words))
    return f"probably {text}" if log.is_guess else text


def list_evidence(finding: Finding) -> Sequence[Evidence]:
    """Return the evidence of a finding, and of the other verdicts of its lock."""
    verdicts = finding.lock.verdicts if finding.lock else [finding.verdict]
    if len(verdicts) == 1:  # a copy costs 0.5% of `python -m tests.benchmarks.jobs renewed`
        return verdicts[0].evidence
    # A deadlock's evidence is also about the other holders in its cycle.
    own = (verdict for verdict in verdicts if verdict.kind is not VerdictKind.DEADLOCK)
    return [fact for verdict in own for fact in verdict.evidence]


def collect_evidence[T](finding: Finding, kind: type[T]) -> list[T]:
    """Return the evidence of one type from a finding and the other verdicts of its lock."""
    return [fact for fact in list_evidence(finding) if type(fact) is kind]


def shorten_name(name: str) -> str:
    return shorten_middle(safe(name), BRIEF_WIDTH)
