"""The Holder lines: which process holds a lock."""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Iterator, Sequence

from lockdoctor.analysis.findings import LockReport
from lockdoctor.analysis.report import Report
from lockdoctor.evidence.coverage import CoverageGap, ProcessPart, SourcePart, reason_text
from lockdoctor.evidence.process_data import ProcessReport
from lockdoctor.evidence.processes import (
    KeptAliveFrom,
    ProcessSessions,
    WrittenFrom,
)
from lockdoctor.formatting import (
    BRIEF_WIDTH,
    at_most,
    count,
    duration,
    format_past_time,
    lock_title,
    safe,
)
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Lock
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.output.messages.clients import (
    Client,
    HolderLine,
    collect_evidence,
    locks_of_interest,
    merge_clients,
    shorten_name,
)
from lockdoctor.output.messages.code_lines import code_lines

HOLDER = "Holder"
CANDIDATES, FIND_PROCESS, NOT_READ = "Candidates", "Find it", "Not read"

MAX_LISTED = 3
"""The most processes, addresses or code locations to list; JSON has all of them."""

MIN_KEYLESS_LEASES = 3
"""How many keyless leases get a process named. One or two are normal."""

_WHERE_TO_RUN = "On that host, or inside the container if it has this address, run:"
_NOT_FOUND_HINT = "It may have exited, be on another host, or not use Go's KeepAlive."
_DUMP_CAVEAT = "A dump can hide lease IDs; --pid shows them all."


def holder_lines(report: Report, *, is_named: bool = False) -> list[HolderLine]:
    """
    Return the Holder, Code and Fix lines, then a line per source that could not be read.

    The list is empty unless this run or an earlier one had a process source, such as --local.

    Args:
        is_named: The user asked for these locks by name, so even a healthy one's holder matters.
    """
    holders = _rank_holders(report)
    lines = [HolderLine(HOLDER, text) for _, text in holders[:MAX_LISTED]]
    if more := len(holders[MAX_LISTED:]):
        lines.append(HolderLine(HOLDER, f"{count(more, 'more process', 'more processes')}."))
    if not any(client.local for client, _ in holders):
        lines += _address_lines(report)
    lines += _remembered_lines(report, is_named=is_named)
    lines += list(_not_found_lines(report, is_any_named=bool(lines)))
    lines += code_lines(report)
    return lines + [HolderLine(NOT_READ, problem) for problem in describe_source_gaps(report)]


def name_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Name the process that keeps a lease alive, as in "orders (pid 4711)"; None if unknown."""
    return next(
        (client.name for client in merge_clients(report) if lease_id in client.leases), None
    )


def recall_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Say which process an earlier run found behind a lease, and when; None if none did."""
    seen = report.seen_holders.get(lease_id)
    if seen is None:
        return None
    if seen.exited_at is not None:
        return f"{safe(seen.process)}, which has exited"
    host = f" on {shorten_name(seen.host)}" if seen.host else ""
    seen_at = format_past_time(seen.seen_at, report.ended_at)
    return f"{safe(seen.process)}{host}, last seen at {seen_at}"


def _remembered_lines(report: Report, *, is_named: bool) -> list[HolderLine]:
    """Return a line for each holder that only an earlier search found, up to MAX_LISTED."""
    if not (report.seen_holders or any(map(_has_exited, report.lock_groups))):
        return []  # spares expanding the equivalent locks
    of_interest = {lock.id for lock in locks_of_interest(report)}
    has_searched = report.local_processes is not None or bool(report.processes)
    lines: list[HolderLine] = []
    for lock in report.recognized_locks:
        key = None if lock.is_released else lock.lock.holder
        if key is None or not (key.lease_id in report.seen_holders or _has_exited(lock)):
            continue
        seen = report.seen_holders.get(key.lease_id)
        title = "" if report.lock_count == 1 else lock_title(lock.lock, BRIEF_WIDTH)
        if name_lease_holder(report, key.lease_id):
            continue
        if _has_exited(lock):
            # Only holders are stored with a name, and this one may have been a waiter then.
            process = safe(seen.process) if seen else "its process"
            text = f"{process} has exited. {_describe_expiry(lock, report, title)}"
        elif lock.lock.id in of_interest and (
            is_named or has_searched or lock.verdict.kind is not VerdictKind.HEALTHY
        ):
            text = f"{recall_lease_holder(report, key.lease_id)}{title and f' holding {title}'}."
            if has_searched:
                text += " This search did not find it."
        else:
            continue
        lines.append(HolderLine(HOLDER, text))
        if len(lines) == MAX_LISTED:
            break
    return lines


def _has_exited(lock: LockReport) -> bool:
    return lock.holder_trace is not None and lock.holder_trace.has_client_exited


def _describe_expiry(lock: LockReport, report: Report, title: str) -> str:
    """Say when the lease of a holder that has exited runs out. `title` names the lock, if given."""
    trace, lease = lock.holder_trace, f"The lease of {title}" if title else "The lease"
    if trace and trace.is_gone:
        return f"{lease} has ended."
    if trace is None or trace.last is None:
        return f"{lease} could not be read."
    left_s = trace.last.asked_at + trace.remaining_s - report.ended_at
    if left_s <= 0:  # etcd may be late, or a new leader may have reset the TTL since the sample
        return f"{lease} is due to expire."
    return f"{lease} expires in {at_most(math.ceil(left_s))}."


def is_holder_known(report: Report) -> bool:
    """Return whether the report already identifies a holder, by process or by address."""
    return bool(
        _rank_holders(report)
        or collect_evidence(report, KeptAliveFrom)
        or collect_evidence(report, WrittenFrom)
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


def _rank_holders(report: Report) -> list[tuple[Client, str]]:
    """
    Return each process that holds a lock or keeps keyless leases alive, with a description.

    Lock holders come first, then the processes with the most keyless leases.
    """
    clients = list(merge_clients(report))
    if not clients:
        return []
    locks = locks_of_interest(report)
    keyless = {session.trace.lease_id for session in report.sessions}
    leaked = {lease for leak in report.session_verdicts if leak.severity for lease in leak.leases}
    # Processes whose dumps show no lease IDs, so that only their session counts are known.
    counted_only = {
        sessions.process: sessions
        for sessions in collect_evidence(report, ProcessSessions)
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


def _describe_holdings(
    report: Report, client: Client, held: Sequence[Lock], kept_count: int, keyless_total: int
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


def _describe_client(client: Client) -> str:
    """Name a process with its PID, user, pod, container and unit, as far as they are known."""
    local = client.local
    if local is None:
        return client.name
    scopes = {"pod": local.pod, "container": local.container, "unit": local.unit}
    parts = [f"pid {local.pid}", f"user {shorten_name(local.user)}"]
    parts += [f"{kind} {shorten_name(name)}" for kind, name in scopes.items() if name]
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
        text = f"the client at {shorten_name(address)} {action}."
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
    clients = list(merge_clients(report))
    if not clients and report.local_processes is None:
        return
    known_leases = frozenset[LeaseId]().union(*(client.leases for client in clients))
    unmatched = [
        lock
        for lock in locks_of_interest(report)
        if lock.holder and lock.holder.has_lease and lock.holder.lease_id not in known_leases
        if lock.holder.lease_id not in report.seen_holders  # those have a line of their own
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
        hint = _DUMP_CAVEAT if has_dump else _NOT_FOUND_HINT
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
