"""The Holder, Code and Fix lines: which process holds a lock, where it leaks, and the fix."""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TypeVar

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.coverage import CoverageGap, ProcessPart, SourcePart, reason_text
from lockdoctor.evidence.process_data import LocalProcess, ProcessReport
from lockdoctor.evidence.processes import (
    MAX_CALL_LENGTH,
    KeptAliveFrom,
    LeakingCode,
    OpenerEnded,
    OpenerParked,
    ProcessSessions,
    WrittenFrom,
)
from lockdoctor.formatting import BRIEF_WIDTH, count, duration, lock_title, safe, shorten_middle
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Lock
from lockdoctor.model.verdict import VerdictKind

T = TypeVar("T")

HOLDER, CODE, FIX = "Holder", "Code", "Fix"
CANDIDATES, FIND_PROCESS, NOT_READ = "Candidates", "Find it", "Not read"

MAX_LISTED = 3
"""The most processes, addresses or code locations to list; JSON has all of them."""

MIN_KEYLESS_LEASES = 3
"""How many keyless leases get a process named. One or two are normal."""

_DUMP_CAVEAT = "A dump can hide lease IDs; --pid shows them all."

_LINT_PROBLEMS = {
    "session-not-closed": "the session is never closed",
    "repeated-session": "each call creates a session that is never closed",
    "lock-error-leaves-session": "the session stays open when Lock fails",
    "lock-not-released": "the lock is never released",
}


class HolderLine(NamedTuple):
    """One labeled line. The text is safe to print, and may be wrapped unless it is a command."""

    label: str
    """The label, without a trailing colon."""
    text: str
    is_command: bool = False


class _Client(NamedTuple):
    """A client process, known from local inspection, from a goroutine dump, or from both."""

    local: LocalProcess | None
    dump: ProcessReport | None
    leases: frozenset[LeaseId]

    @property
    def program(self) -> str:
        """The short name of the process. A name that the user gave to --pprof takes precedence."""
        if self.dump and (self.local is None or ":" not in self.dump.name):
            return _shorten_name(self.dump.name)
        return _shorten_name(self.local.program) if self.local else ""

    @property
    def name(self) -> str:
        return f"{self.program} (pid {self.local.pid})" if self.local else self.program


def holder_lines(report: Report) -> list[HolderLine]:
    """
    Return the Holder, Code and Fix lines, then a line per source that could not be read.

    The list is empty unless the run had a process source, such as --local, --pprof or --pcap.
    """
    holders = _rank_holders(report)
    lines = [HolderLine(HOLDER, text) for _, text in holders[:MAX_LISTED]]
    if more := len(holders[MAX_LISTED:]):
        lines.append(HolderLine(HOLDER, f"{count(more, 'more process', 'more processes')}."))
    if not any(client.local for client, _ in holders):
        lines += _address_lines(report)
    lines += _not_found_lines(report, is_any_named=bool(lines))
    lines += _code_lines(report, holders[0][0].program if holders else "the process")
    return lines + [HolderLine(NOT_READ, problem) for problem in describe_source_gaps(report)]


def name_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Name the process that keeps a lease alive, as in "orders (pid 4711)"; None if unknown."""
    return next(
        (client.name for client in _merge_clients(report) if lease_id in client.leases), None
    )


def is_holder_known(report: Report) -> bool:
    """Return whether the report already identifies a holder, by process or by address."""
    return bool(
        _rank_holders(report)
        or _collect_evidence(report, KeptAliveFrom)
        or _collect_evidence(report, WrittenFrom)
    )


def is_code_known(report: Report) -> bool:
    """Return whether the report already identifies the line of code that leaks."""
    return bool(_collect_evidence(report, LeakingCode))


def is_source_gap(gap: CoverageGap) -> bool:
    """Return whether a coverage gap is about a process, capture or log, rather than etcd."""
    return isinstance(gap.what, ProcessPart | SourcePart)


def describe_source_gaps(report: Report) -> list[str]:
    """Return a line, with advice, for each process, capture or log that could not be read."""
    return [
        f"{safe(gap.what.name)}: {reason_text(gap.why).rstrip('.')}."
        for gap in report.coverage_gaps
        if isinstance(gap.what, ProcessPart | SourcePart)
    ]


def _merge_clients(report: Report) -> Iterator[_Client]:
    """Yield each inspected process once, merging a dump and a local process that share a lease."""
    dumps = list(report.processes)
    for local in report.local_processes or ():
        dump = next((dump for dump in dumps if dump.counts.argument_values & local.leases), None)
        if dump:
            dumps.remove(dump)
        yield _Client(local, dump, local.leases)
    for dump in dumps:
        yield _Client(None, dump, dump.counts.argument_values)


def _rank_holders(report: Report) -> list[tuple[_Client, str]]:
    """
    Return each process that holds a lock or keeps keyless leases alive, with a description.

    Lock holders come first, then the processes with the most keyless leases.
    """
    clients = list(_merge_clients(report))
    if not clients:
        return []
    locks = _locks_of_interest(report)
    keyless = {session.trace.lease_id for session in report.sessions}
    leaked = {lease for leak in report.session_verdicts if leak.severity for lease in leak.leases}
    # Processes whose dumps show no lease IDs, so that only their session counts are known.
    counted_only = {
        sessions.process: sessions
        for sessions in _collect_evidence(report, ProcessSessions)
        if sessions.kept is None
    }
    ranked = []
    for client in clients:
        held = [lock for lock in locks if lock.holder and lock.holder.lease_id in client.leases]
        keyless_count = len(keyless & client.leases)
        # A dump can hide lease IDs, so one leaked lease is enough to name a process known only from
        # its dump.
        min_leaked = (
            min(MIN_KEYLESS_LEASES, len(leaked) or MIN_KEYLESS_LEASES) if client.local else 1
        )
        if held or keyless_count >= MIN_KEYLESS_LEASES or len(leaked & client.leases) >= min_leaked:
            holdings = _describe_holdings(report, client, held, keyless_count, len(keyless))
        elif client.dump and client.dump.name in counted_only:
            sessions = count(client.dump.counts.sessions, "open session")
            holdings = f"has {sessions}; its dump does not show their lease IDs."
        else:
            continue
        text = f"{_describe_client(client)} {holdings}{_describe_goroutines(client.dump)}"
        ranked.append(((not held, -keyless_count), client, text))
    return [(client, text) for _, client, text in sorted(ranked, key=lambda entry: entry[0])]


def _locks_of_interest(report: Report) -> list[Lock]:
    """Return the held locks that have a finding, or all held locks if the report has none."""
    held = [
        lock
        for lock in report.recognized_locks
        if lock.lock.holder and lock.verdict.kind is not VerdictKind.EXPIRING
    ]
    if not report.findings:
        return [lock.lock for lock in held]
    piled_up = {lease for verdict in report.group_verdicts for lease in verdict.leases}
    return [
        lock.lock
        for lock in held
        if lock.has_finding or (lock.lock.holder and lock.lock.holder.lease_id in piled_up)
    ]


def _describe_holdings(
    report: Report, client: _Client, held: Sequence[Lock], kept_count: int, keyless_total: int
) -> str:
    """
    Say which locks a process holds, and how many keyless leases it keeps alive.

    Args:
        kept_count: How many keyless leases this process keeps alive.
        keyless_total: How many keyless leases the cluster has.
    """
    is_saved = client.local is None and client.dump is not None and client.dump.is_saved
    holds, keeps = ("held", "kept") if is_saved else ("holds", "keeps")
    may_hide = client.local is None and 0 < kept_count < keyless_total
    clauses = []
    if held:
        first_lock = "the lock" if report.lock_count == 1 else lock_title(held[0], BRIEF_WIDTH)
        others = f" and {count(len(held) - 1, 'other lock')}" if held[1:] else ""
        clauses.append(f"{holds} {first_lock}{others}")
    if kept_count:
        qualifier = "at least " if may_hide else ""
        clauses.append(f"{keeps} {qualifier}{count(kept_count, 'keyless lease')} alive")
    text = " and ".join(clauses) + (" when the dump was taken." if is_saved else ".")
    return (
        f"{text} {_DUMP_CAVEAT}"
        if may_hide and kept_count < MIN_KEYLESS_LEASES <= keyless_total
        else text
    )


def _describe_client(client: _Client) -> str:
    """Name a process with its PID, user, pod, container and unit, as far as they are known."""
    local = client.local
    if local is None:
        return client.name
    scopes = {"pod": local.pod, "container": local.container, "unit": local.unit}
    parts = [f"pid {local.pid}", f"user {_shorten_name(local.user)}"]
    parts += [f"{kind} {_shorten_name(name)}" for kind, name in scopes.items() if name]
    return f"{client.program} ({', '.join(parts)})"


def _describe_goroutines(dump: ProcessReport | None) -> str:
    """Return a sentence, with a leading space, on a dump's goroutine count; "" without a dump."""
    if dump is None:
        return ""
    now, before = dump.counts.goroutines, dump.goroutines_before
    if before is None or before == now or dump.watched_s < 1:
        return f" Goroutines: {now:,}{'' if dump.counts.is_whole else '+'}."
    return f" Goroutines: {before:,} -> {now:,} in {duration(dump.watched_s)}."


def _address_lines(report: Report) -> Iterator[HolderLine]:
    """Yield the client addresses from a capture or log, and the command that maps one to a PID."""
    verdicts = report.findings or [lock.verdict for lock in report.lock_groups]
    sightings = {
        evidence.address: isinstance(evidence, KeptAliveFrom)
        for verdict in verdicts
        for evidence in verdict.evidence
        if isinstance(evidence, KeptAliveFrom | WrittenFrom)
    }
    for address, is_keepalive in list(sightings.items())[:MAX_LISTED]:
        action = "sends the keepalives" if is_keepalive else "wrote the key"
        text = f"the client at {_shorten_name(address)} {action}."
        command = _ss_command(address)
        yield HolderLine(HOLDER, f"{text} On that host, run:" if command else text)
        if command:
            yield HolderLine(FIND_PROCESS, command, is_command=True)


def _ss_command(address: str) -> str | None:
    """
    Return an `ss` command that finds the process behind a client address; None if invalid.

    An address from a log is untrusted, so the command is built only from the parsed IP and port.
    """
    host, _, port = address.rpartition(":")
    try:
        ip = ipaddress.ip_address(host.strip("[]").partition("%")[0])
        port_number = int(port)
    except ValueError:
        return None
    source = (
        f"'[{ip}]:{port_number}'"
        if isinstance(ip, ipaddress.IPv6Address)
        else f"{ip}:{port_number}"
    )
    return f"sudo ss -tnp src {source}"


def _not_found_lines(report: Report, *, is_any_named: bool) -> Iterator[HolderLine]:
    """
    Yield lines for a holder that no inspected process accounts for, and list candidates.

    Args:
        is_any_named: Whether earlier lines already name a holder.
    """
    clients = list(_merge_clients(report))
    if not clients and report.local_processes is None:
        return
    known_leases = frozenset[LeaseId]().union(*(client.leases for client in clients))
    unmatched = [
        lock
        for lock in _locks_of_interest(report)
        if lock.holder and lock.holder.has_lease and lock.holder.lease_id not in known_leases
    ]
    has_session_leak = any(verdict.is_finding for verdict in report.session_verdicts)
    if not unmatched and (is_any_named or not has_session_leak):
        return
    candidates = [client for client in clients if client.local and client.local.is_candidate]
    searched = [client for client in clients if client not in candidates]
    if searched:
        where = searched[0].name if len(searched) == 1 else f"{len(searched):,} Go processes"
        outcome = "not found"
        if is_any_named:
            more = f" and {count(len(unmatched) - 1, 'other lock')}" if unmatched[1:] else ""
            first_lock = lock_title(unmatched[0], BRIEF_WIDTH)
            outcome = f"unknown for {first_lock}{more}: not found"
        has_dump = any(client.local is None for client in searched)
        hint = _DUMP_CAVEAT if has_dump else "It may be on another host, or not use Go's KeepAlive."
        yield HolderLine(HOLDER, f"{outcome} in {where}. {hint}")
    elif not candidates and not is_any_named and not describe_source_gaps(report):
        yield HolderLine(HOLDER, "no process on this host is connected to the cluster.")
    if candidates:
        names = ", ".join(map(_describe_client, candidates[:MAX_LISTED]))
        more = f" and {len(candidates) - MAX_LISTED:,} more" if candidates[MAX_LISTED:] else ""
        yield HolderLine(
            CANDIDATES,
            f"{names}{more}: connected to etcd, which proves nothing more. Only Go programs can"
            " be searched for leases.",
        )


def _code_lines(report: Report, program: str) -> Iterator[HolderLine]:
    """Yield the Code and Fix lines, or else where the sessions' creators were last seen."""
    parked = next(iter(_collect_evidence(report, OpenerParked)), None)
    if parked:
        yield HolderLine(
            CODE,
            f"{_format_location(parked.function, parked.place)}: the goroutine that created the"
            f" session is parked forever in {safe(parked.statement)}. A deliberate singleton looks"
            " the same.",
        )
    leaks = {(code.file, code.line): code for code in _collect_evidence(report, LeakingCode)}
    for code in list(leaks.values())[:MAX_LISTED]:
        location = f"{'' if code.sessions else 'probably '}{safe(code.file)}:{code.line}"
        problem = _LINT_PROBLEMS.get(code.rule, f"lint reports {code.rule}")
        yield HolderLine(CODE, f"{location} in {safe(code.function)}: {problem}.")
        if code.add is not None:
            change = f"add `{safe(code.add)}` after line {code.after_line}"
        elif parked:
            change = "unlock and close the session before it parks"
        else:
            change = f"apply the fix that `lockdoctor lint` suggests there ({code.rule})"
        yield HolderLine(FIX, f"{change}, then restart {program}.")
    if not leaks:
        yield from _exited_creator_lines(report)


def _exited_creator_lines(report: Report) -> Iterator[HolderLine]:
    """Yield the most common location of goroutines that exited and left a session open."""
    session_counts: Counter[tuple[str, str]] = Counter()
    for exited in _collect_evidence(report, OpenerEnded):
        session_counts.update(
            {(site.function, site.place): site.sessions for site in exited.openers}
        )
    for (function, place), _ in session_counts.most_common(1):
        text = "goroutines seen there exited with their sessions still open"
        yield HolderLine(CODE, f"near {_format_location(function, place)}: {text}.")


def _collect_evidence(report: Report, kind: type[T]) -> list[T]:
    """Collect the evidence of one type from the findings, or from all locks if there are none."""
    verdicts = report.findings or [lock.verdict for lock in report.lock_groups]
    return [fact for verdict in verdicts for fact in verdict.evidence if isinstance(fact, kind)]


def _format_location(function: str, place: str) -> str:
    """Format a code location as "file:line in package.Function", without the import path."""
    return shorten_middle(safe(f"{place} in {function.rpartition('/')[2]}"), MAX_CALL_LENGTH)


def _shorten_name(name: str) -> str:
    return shorten_middle(safe(name), BRIEF_WIDTH)
