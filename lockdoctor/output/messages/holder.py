"""The answer to "which process, which line, what fix": the Holder, Code and Fix lines."""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TypeVar

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.coverage import CoverageGap, ProcessPart, SourcePart, reason_text
from lockdoctor.evidence.process_data import LocalProcess, ProcessReport
from lockdoctor.evidence.processes import (
    MAX_CALL,
    KeptAliveFrom,
    LeakingCode,
    OpenerEnded,
    OpenerParked,
    ProcessSessions,
    WrittenFrom,
)
from lockdoctor.formatting import BRIEF_WIDTH, count, duration, lock_title, safe, shortened
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Lock
from lockdoctor.model.verdict import VerdictKind

T = TypeVar("T")

HOLDER, CODE, FIX = "Holder", "Code", "Fix"
CANDIDATES, FIND_PROCESS, NOT_READ = "Candidates", "Find it", "Not read"

MAX_LISTED = 3
"""The most processes, addresses or places that are listed; JSON has all of them."""

MIN_KEYLESS = 3
"""A process with fewer keyless leases is not named for them: an idle session or two are normal."""

_DUMPS_HIDE = "A dump can hide lease IDs; --pid shows them all."

_LINT_PROBLEMS = {
    "session-not-closed": "the session is never closed",
    "repeated-session": "each call creates a session that is never closed",
    "lock-error-leaves-session": "the session stays open when Lock fails",
    "lock-not-released": "the lock is never released",
}


class HolderLine(NamedTuple):
    """One labeled line. The text is safe to print, and may be wrapped unless it is a command."""

    label: str
    """Without the colon."""
    text: str
    is_command: bool = False


class _Client(NamedTuple):
    """One process, as its memory, its goroutine dump or both show it."""

    local: LocalProcess | None
    dump: ProcessReport | None
    leases: frozenset[LeaseId]

    @property
    def program(self) -> str:
        """Return its short name; one given to --pprof is the user's own choice, so it wins."""
        if self.dump and (self.local is None or ":" not in self.dump.name):
            return _short(self.dump.name)
        return _short(self.local.program) if self.local else ""

    @property
    def name(self) -> str:
        return f"{self.program} (pid {self.local.pid})" if self.local else self.program


def holder_lines(report: Report) -> list[HolderLine]:
    """Return what the process sources show, and which could not be read; empty without sources."""
    holders = _holders(report)
    lines = [HolderLine(HOLDER, text) for _, text in holders[:MAX_LISTED]]
    if more := len(holders[MAX_LISTED:]):
        lines.append(HolderLine(HOLDER, f"{count(more, 'more process', 'more processes')}."))
    if not any(client.local for client, _ in holders):
        lines += _address_lines(report)
    lines += _not_found_lines(report, is_any_named=bool(lines))
    lines += _code_lines(report, holders[0][0].program if holders else "the process")
    return lines + [HolderLine(NOT_READ, problem) for problem in source_problems(report)]


def holder_name(report: Report, lease_id: LeaseId) -> str | None:
    """Return the process that keeps a lease alive, as `orders (pid 4711)`; None if unknown."""
    return next((client.name for client in _clients(report) if lease_id in client.leases), None)


def names_holder(report: Report) -> bool:
    """Return whether a process or address is named, so that the advice to find it can go."""
    return bool(
        _holders(report) or _evidence(report, KeptAliveFrom) or _evidence(report, WrittenFrom)
    )


def names_code(report: Report) -> bool:
    """Return whether the report names the line that leaks."""
    return bool(_evidence(report, LeakingCode))


def is_source_gap(gap: CoverageGap) -> bool:
    """Return whether a gap is one that `holder_lines` reports: a process, capture or log."""
    return isinstance(gap.what, ProcessPart | SourcePart)


def source_problems(report: Report) -> list[str]:
    """Return one line, with the remedy, for each process, capture or log that was not read."""
    return [
        f"{safe(gap.what.name)}: {reason_text(gap.why).rstrip('.')}."
        for gap in report.coverage_gaps
        if isinstance(gap.what, ProcessPart | SourcePart)
    ]


def _clients(report: Report) -> Iterator[_Client]:
    """Yield each process once: a dump and a local process that share a lease are the same."""
    dumps = list(report.processes)
    for local in report.local_processes or ():
        dump = next((dump for dump in dumps if dump.counts.words & local.leases), None)
        if dump:
            dumps.remove(dump)
        yield _Client(local, dump, local.leases)
    for dump in dumps:
        yield _Client(None, dump, dump.counts.words)


def _holders(report: Report) -> list[tuple[_Client, str]]:
    """Return the processes that hold a lock or keep keyless leases alive, with a sentence each."""
    clients = list(_clients(report))
    if not clients:
        return []
    locks = _locks_of_interest(report)
    keyless = {session.trace.lease_id for session in report.sessions}
    leaked = {lease for leak in report.session_verdicts if leak.severity for lease in leak.leases}
    by_count = {
        sessions.process: sessions
        for sessions in _evidence(report, ProcessSessions)
        if sessions.kept is None
    }
    ranked = []
    for client in clients:
        held = [lock for lock in locks if lock.holder and lock.holder.lease_id in client.leases]
        kept = len(keyless & client.leases)
        # A dump can hide leases, so a single leaked one is worth naming.
        enough = min(MIN_KEYLESS, len(leaked) or MIN_KEYLESS) if client.local else 1
        if held or kept >= MIN_KEYLESS or len(leaked & client.leases) >= enough:
            facts = _holdings(report, client, held, kept, len(keyless))
        elif client.dump and client.dump.name in by_count:
            sessions = count(client.dump.counts.sessions, "open session")
            facts = f"has {sessions}; its dump does not show their lease IDs."
        else:
            continue
        text = f"{_title(client)} {facts}{_goroutines(client.dump)}"
        ranked.append(((not held, -kept), client, text))
    return [(client, text) for _, client, text in sorted(ranked, key=lambda entry: entry[0])]


def _locks_of_interest(report: Report) -> list[Lock]:
    """Return the held locks that a finding is about, or all held locks if there is no finding."""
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


def _holdings(
    report: Report, client: _Client, held: Sequence[Lock], kept: int, keyless: int
) -> str:
    is_saved = client.local is None and client.dump is not None and client.dump.is_saved
    holds, keeps = ("held", "kept") if is_saved else ("holds", "keeps")
    may_hide = client.local is None and 0 < kept < keyless
    facts = []
    if held:
        which = "the lock" if report.lock_number == 1 else lock_title(held[0], BRIEF_WIDTH)
        others = f" and {count(len(held) - 1, 'other lock')}" if held[1:] else ""
        facts.append(f"{holds} {which}{others}")
    if kept:
        facts.append(f"{keeps} {'at least ' * may_hide}{count(kept, 'keyless lease')} alive")
    text = " and ".join(facts) + (" when the dump was taken." if is_saved else ".")
    return f"{text} {_DUMPS_HIDE}" if may_hide and kept < MIN_KEYLESS <= keyless else text


def _title(client: _Client) -> str:
    local = client.local
    if local is None:
        return client.name
    places = {"pod": local.pod, "container": local.container, "unit": local.unit}
    parts = [f"pid {local.pid}", f"user {_short(local.user)}"]
    parts += [f"{kind} {_short(name)}" for kind, name in places.items() if name]
    return f"{client.program} ({', '.join(parts)})"


def _goroutines(dump: ProcessReport | None) -> str:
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
        did = "sends the keepalives" if is_keepalive else "wrote the key"
        text = f"the client at {_short(address)} {did}."
        command = _ss_command(address)
        yield HolderLine(HOLDER, f"{text} On that host, run:" if command else text)
        if command:
            yield HolderLine(FIND_PROCESS, command, is_command=True)


def _ss_command(address: str) -> str | None:
    """Build the command from the parsed address: one taken from a log is untrusted text."""
    host, _, port = address.rpartition(":")
    try:
        ip = ipaddress.ip_address(host.strip("[]").partition("%")[0])
        number = int(port)
    except ValueError:
        return None
    source = f"'[{ip}]:{number}'" if isinstance(ip, ipaddress.IPv6Address) else f"{ip}:{number}"
    return f"sudo ss -tnp src {source}"


def _not_found_lines(report: Report, *, is_any_named: bool) -> Iterator[HolderLine]:
    """Say so if the inspected processes do not account for a lock, and list the candidates."""
    clients = list(_clients(report))
    if not clients and report.local_processes is None:
        return
    known = frozenset[LeaseId]().union(*(client.leases for client in clients))
    unknown = [
        lock
        for lock in _locks_of_interest(report)
        if lock.holder and lock.holder.has_lease and lock.holder.lease_id not in known
    ]
    has_session_leak = any(verdict.is_finding for verdict in report.session_verdicts)
    if not unknown and (is_any_named or not has_session_leak):
        return
    candidates = [client for client in clients if client.local and client.local.is_candidate]
    searched = [client for client in clients if client not in candidates]
    if searched:
        which = searched[0].name if len(searched) == 1 else f"{len(searched):,} Go processes"
        what = "not found"
        if is_any_named:
            more = f" and {count(len(unknown) - 1, 'other lock')}" if unknown[1:] else ""
            what = f"unknown for {lock_title(unknown[0], BRIEF_WIDTH)}{more}: not found"
        has_dump = any(client.local is None for client in searched)
        why = _DUMPS_HIDE if has_dump else "It may be on another host, or not use Go's KeepAlive."
        yield HolderLine(HOLDER, f"{what} in {which}. {why}")
    elif not candidates and not is_any_named and not source_problems(report):
        yield HolderLine(HOLDER, "no process on this host is connected to the cluster.")
    if candidates:
        names = ", ".join(map(_title, candidates[:MAX_LISTED]))
        more = f" and {len(candidates) - MAX_LISTED:,} more" if candidates[MAX_LISTED:] else ""
        yield HolderLine(
            CANDIDATES,
            f"{names}{more}: connected to etcd, which proves nothing more. Only Go programs can"
            " be searched for leases.",
        )


def _code_lines(report: Report, program: str) -> Iterator[HolderLine]:
    """Yield the line that leaks and its fix, or else what the dump shows of the creators."""
    parked = next(iter(_evidence(report, OpenerParked)), None)
    if parked:
        yield HolderLine(
            CODE,
            f"{_place(parked.function, parked.place)}: the goroutine that created the session is"
            f" parked forever in {safe(parked.statement)}. A deliberate singleton looks the same.",
        )
    leaks = {(code.file, code.line): code for code in _evidence(report, LeakingCode)}
    for code in list(leaks.values())[:MAX_LISTED]:
        place = f"{'' if code.sessions else 'probably '}{safe(code.file)}:{code.line}"
        problem = _LINT_PROBLEMS.get(code.rule, f"lint reports {code.rule}")
        yield HolderLine(CODE, f"{place} in {safe(code.function)}: {problem}.")
        if code.add is not None:
            change = f"add `{safe(code.add)}` after line {code.after_line}"
        elif parked:
            change = "unlock and close the session before it parks"
        else:
            change = f"apply the fix that `lockdoctor lint` suggests there ({code.rule})"
        yield HolderLine(FIX, f"{change}, then restart {program}.")
    if not leaks:
        yield from _exited_creators(report)


def _exited_creators(report: Report) -> Iterator[HolderLine]:
    """Yield where most of the goroutines were last seen whose sessions outlived them."""
    places: Counter[tuple[str, str]] = Counter()
    for exited in _evidence(report, OpenerEnded):
        places.update({(site.function, site.place): site.sessions for site in exited.openers})
    for (function, place), _ in places.most_common(1):
        text = "goroutines seen there exited with their sessions still open"
        yield HolderLine(CODE, f"near {_place(function, place)}: {text}.")


def _evidence(report: Report, kind: type[T]) -> list[T]:
    """Return the evidence of one kind: of the findings, or of all locks if there is no finding."""
    verdicts = report.findings or [lock.verdict for lock in report.lock_groups]
    return [fact for verdict in verdicts for fact in verdict.evidence if isinstance(fact, kind)]


def _place(function: str, place: str) -> str:
    return shortened(safe(f"{place} in {function.rpartition('/')[2]}"), MAX_CALL)


def _short(name: str) -> str:
    return shortened(safe(name), BRIEF_WIDTH)
