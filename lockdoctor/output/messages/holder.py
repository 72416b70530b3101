"""The Holder, Code and Fix lines: which process holds a lock, where it leaks, and the fix."""

from __future__ import annotations

import ipaddress
import os
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TypeVar

from lockdoctor.analysis.findings import Finding
from lockdoctor.analysis.report import Report
from lockdoctor.evidence.code import CodeUndecided, LeakingCode, StillRunning
from lockdoctor.evidence.coverage import CoverageGap, ProcessPart, SourcePart, reason_text
from lockdoctor.evidence.process_data import LocalProcess, ProcessReport
from lockdoctor.evidence.processes import (
    MAX_CALL_LENGTH,
    KeptAliveBy,
    KeptAliveFrom,
    OpenerEnded,
    OpenerParked,
    ProcessSessions,
    WrittenFrom,
)
from lockdoctor.formatting import (
    BRIEF_WIDTH,
    count,
    duration,
    format_past_time,
    lock_title,
    safe,
    shorten_middle,
)
from lockdoctor.locks.leases import LeaseId, hex_id
from lockdoctor.locks.locks import Lock
from lockdoctor.model.verdict import LOCK_LEAKS, VerdictKind
from lockdoctor.output.messages.findings import SESSION_LEAKS, first_evidence

T = TypeVar("T")

HOLDER, CODE, FIX = "Holder", "Code", "Fix"
CANDIDATES, FIND_PROCESS, NOT_READ = "Candidates", "Find it", "Not read"

MAX_LISTED = 3
"""The most processes, addresses or code locations to list; JSON has all of them."""

MAX_CODE_LINES = 4
"""The most Code lines; JSON has an answer for every finding."""

MIN_KEYLESS_LEASES = 3
"""How many keyless leases get a process named. One or two are normal."""

_WHERE_TO_RUN = "On that host, or inside the container if it has this address, run:"
_DUMP_CAVEAT = "A dump can hide lease IDs; --pid shows them all."

_CodeAnswer = LeakingCode | StillRunning | CodeUndecided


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

    The list is empty unless this run or an earlier one had a process source, such as --local.
    """
    holders = _rank_holders(report)
    lines = [HolderLine(HOLDER, text) for _, text in holders[:MAX_LISTED]]
    if more := len(holders[MAX_LISTED:]):
        lines.append(HolderLine(HOLDER, f"{count(more, 'more process', 'more processes')}."))
    if not any(client.local for client, _ in holders):
        lines += _address_lines(report)
    lines += [*_not_found_lines(report, is_any_named=bool(lines)), *_remembered_lines(report)]
    lines += [*_abandoned_lease_lines(report), *_code_lines(report)] or _creator_lines(report)
    return lines + [HolderLine(NOT_READ, problem) for problem in describe_source_gaps(report)]


def name_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Name the process that keeps a lease alive, as in "orders (pid 4711)"; None if unknown."""
    return next(
        (client.name for client in _merge_clients(report) if lease_id in client.leases), None
    )


def recall_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Say which process an earlier run found behind a lease, and when; None if none did."""
    seen = report.seen_holders.get(lease_id)
    if seen is None:
        return None
    host = f" on {_shorten_name(seen.host)}" if seen.host else ""
    return f"{safe(seen.process)}{host}, seen at {format_past_time(seen.seen_at, report.ended_at)}"


def _remembered_lines(report: Report) -> list[HolderLine]:
    """Return a line for each holder that only an earlier run found, up to MAX_LISTED."""
    lines: list[HolderLine] = []
    for lock in _locks_of_interest(report) if report.seen_holders else ():
        lease_id = lock.keys[0].lease_id
        seen = recall_lease_holder(report, lease_id)
        if seen and len(lines) < MAX_LISTED and not name_lease_holder(report, lease_id):
            which = "" if report.lock_count == 1 else f", holds {lock_title(lock, BRIEF_WIDTH)}"
            lines.append(HolderLine(HOLDER, f"{seen}{which}."))
    return lines


def is_holder_known(report: Report) -> bool:
    """Return whether the report already identifies a holder, by process or by address."""
    return bool(
        _rank_holders(report)
        or _collect_evidence(report, KeptAliveFrom)
        or _collect_evidence(report, WrittenFrom)
    )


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
        if local.is_proxy:
            continue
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
        yield HolderLine(HOLDER, f"{text} {_WHERE_TO_RUN}" if command else text)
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
    wanted = {lock.holder.lease_id for lock in unmatched if lock.holder} or {
        lease for verdict in report.session_verdicts for lease in verdict.leases
    }
    proxies = (local for local in report.local_processes or () if local.is_proxy)
    if proxy := next((proxy for proxy in proxies if proxy.leases & wanted), None):
        yield HolderLine(
            HOLDER,
            f"a client of etcd's gRPC proxy (pid {proxy.pid}), which only passes its keepalives on."
            " Use --local on the hosts of the proxy's clients.",
        )
    elif searched:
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


def _abandoned_lease_lines(report: Report) -> Iterator[HolderLine]:
    """Yield the cause and the fix for leases that etcd's client renews with nobody listening."""
    for client in _merge_clients(report):
        if client.local and (leases := client.local.abandoned_leases):
            which = (
                f"lease {hex_id(min(leases))}" if len(leases) == 1 else f"{len(leases):,} leases"
            )
            yield HolderLine(
                CODE,
                f"{client.program} called KeepAlive with WithRequireLeader for {which}. When its"
                " etcd member lost the leader, the client closed the channel but kept renewing.",
            )
            yield HolderLine(
                FIX,
                "when the channel closes, cancel the context or revoke the lease (for a session,"
                f" call Close), then restart {client.program}.",
            )
            return


def _find_code_answers(report: Report) -> Iterator[tuple[Finding, _CodeAnswer]]:
    """Yield each finding that --source has traced, with its main answer, most urgent first."""
    locks = [finding.lock for finding in report.located_findings] or report.lock_groups
    findings = [
        *(Finding(verdict, lock) for lock in locks if lock for verdict in lock.verdicts),
        *(finding for finding in report.located_findings if finding.lock is None),
    ]
    for finding in findings:
        facts = finding.verdict.evidence
        if answer := next((fact for fact in facts if isinstance(fact, _CodeAnswer)), None):
            yield finding, answer


def _code_lines(report: Report) -> Iterator[HolderLine]:
    """Yield one Code line per finding, and its Fix. Findings with one answer share their lines."""
    groups: dict[object, list[tuple[Finding, _CodeAnswer]]] = {}
    for finding, answer in _find_code_answers(report):
        key = (answer.file, answer.function) if isinstance(answer, LeakingCode) else answer
        groups.setdefault(key, []).append((finding, answer))
    needs_subjects = len(groups) > 1 or bool(groups and _locks_of_interest(report)[1:])
    # Leaks first: they are the lines that somebody can act on.
    ranked = sorted(groups.values(), key=lambda group: _rank_answer(group[0][1]))
    for group in ranked[:MAX_CODE_LINES]:
        finding, answer = group[0]
        subject = _name_subject([finding for finding, _ in group]) if needs_subjects else ""
        yield HolderLine(CODE, subject + answer.describe(_format_path))
        if isinstance(answer, LeakingCode):
            after_restart = _describe_restart(finding) if group is ranked[0] else ""
            yield HolderLine(FIX, _describe_fix(report, finding, answer) + after_restart)
    if more := len(ranked[MAX_CODE_LINES:]):
        yield HolderLine(CODE, f"{more:,} more: name a lock with `lockdoctor show`.")


def _rank_answer(answer: _CodeAnswer) -> int:
    if isinstance(answer, LeakingCode):
        return int(answer.may_be_for_life)
    return 2


def _name_subject(findings: Sequence[Finding]) -> str:
    """Name the findings that a Code line is about, as the start of that line."""
    locks = list(
        {finding.lock.lock.id: finding.lock for finding in findings if finding.lock}.values()
    )
    if not locks:
        return "for the keyless leases, "
    others = f" and {count(len(locks) - 1, 'other lock')}" if locks[1:] else ""
    return f"for {lock_title(locks[0].lock, BRIEF_WIDTH)}{others}, "


def _describe_fix(report: Report, finding: Finding, code: LeakingCode) -> str:
    """Say what to change, and which program to restart."""
    leases = set(finding.verdict.leases)
    owners = (client for client in _merge_clients(report) if leases & client.leases)
    # An address, which names a dump by default, is nothing that one could restart.
    program = next((client.program for client in owners if ":" not in client.program), None)
    change = safe(code.fix[:1].lower() + code.fix[1:]).removesuffix(".")
    condition = "if it is not one, " if code.may_be_for_life else ""
    return f"{condition}{change}, then restart {program or 'the process'}."


def _describe_restart(finding: Finding) -> str:
    """Return a sentence, with a leading space, on when a restart releases the lock; "" if none."""
    trace = finding.lock.holder_trace if finding.lock else None
    if trace is None or not trace.granted_ttl_s:
        return ""
    return (
        f" The lock stays held for up to {trace.granted_ttl_s}s after that, unless you revoke it."
    )


def _format_path(path: str) -> str:
    """Return a source file's path relative to the current directory, if that still exists."""
    try:
        return safe(os.path.relpath(path))
    except (OSError, ValueError):
        return safe(path)


def _creator_lines(report: Report) -> Iterator[HolderLine]:
    """Yield what dumps alone show of the sessions' creators, and how to learn more."""
    # With --source, each of these findings would have an answer.
    can_trace = any(
        verdict.kind in LOCK_LEAKS | SESSION_LEAKS and first_evidence([verdict], KeptAliveBy)
        for verdict in report.findings
    )
    hint = " Add --source to find the line." if can_trace else ""
    for parked in _collect_evidence(report, OpenerParked)[:1]:
        yield HolderLine(
            CODE,
            f"the goroutine that created the session is now parked forever in"
            f" {safe(parked.statement)} ({_format_location(parked.function, parked.place)})."
            f" A deliberate singleton looks the same.{hint}",
        )
        return
    session_counts: Counter[tuple[str, str]] = Counter()
    for exited in _collect_evidence(report, OpenerEnded):
        session_counts.update(
            {(site.function, site.place): site.sessions for site in exited.openers}
        )
    for (function, place), _ in session_counts.most_common(1):
        text = "goroutines seen there exited with their sessions still open"
        yield HolderLine(CODE, f"near {_format_location(function, place)}: {text}.{hint}")
        return
    if can_trace:
        yield HolderLine(CODE, "add --source with the directory of its Go source.")


def _collect_evidence(report: Report, kind: type[T]) -> list[T]:
    """Collect the evidence of one type from the findings, or from all locks if there are none."""
    verdicts = report.findings or [lock.verdict for lock in report.lock_groups]
    return [fact for verdict in verdicts for fact in verdict.evidence if isinstance(fact, kind)]


def _format_location(function: str, place: str) -> str:
    """Format a code location as "file:line in package.Function", without the import path."""
    return shorten_middle(safe(f"{place} in {function.rpartition('/')[2]}"), MAX_CALL_LENGTH)


def _shorten_name(name: str) -> str:
    return shorten_middle(safe(name), BRIEF_WIDTH)
