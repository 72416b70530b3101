"""The Holder lines: which process is behind a finding."""

import ipaddress
import math
from collections.abc import Iterator, Sequence
from itertools import takewhile

from lockdoctor.core.evidence.coverage import GoPart, ProcessPart, SourcePart, reason_text
from lockdoctor.core.evidence.process_data import (
    MIN_KEYLESS_LEASES,
    ProcessReport,
    SessionState,
)
from lockdoctor.core.evidence.processes import (
    KeptAliveFrom,
    ProcessSessions,
    WrittenFrom,
    describe_dropped,
)
from lockdoctor.core.formatting import (
    at_most,
    count,
    duration,
    format_past_time,
    safe,
)
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.leases_in_question import list_traced_leases
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import is_unknown_kind
from lockdoctor.output.messages.candidates import (
    CANDIDATES,
    candidate_lines,
    lacks_keepalives,
    list_candidates,
    not_found_lines,
)
from lockdoctor.output.messages.clients import (
    DUMP_CAVEAT,
    HOLDER,
    MAX_LISTED,
    Client,
    HolderLine,
    collect_evidence,
    list_evidence,
    log_lines,
    merge_clients,
    shorten_name,
)
from lockdoctor.output.messages.findings import join_names
from lockdoctor.output.rows import read_holder_name

FIND_PROCESS, NOT_READ, LEASES = "Find it", "Not read", "Leases"

STILL_IN_PROGRAM = (SessionState.KEPT, SessionState.ID_KEPT)

_ADDRESS_TYPES = frozenset({WrittenFrom, KeptAliveFrom})

_WHERE_TO_RUN = "On that host, or inside the container if it has this address, run:"
_PARTIAL_DUMP = (
    "the dump is partial, so a goroutine that it lacks may still be running. Use a whole,"
    " unfiltered dump."
)


def holder_lines(finding: Finding, report: Report) -> list[HolderLine]:
    """
    Return lines that name a finding's process, or that say why none was found.

    If several sources name a process, the best source is used.
    """
    verdict, lock = finding
    if lock is None:
        found = _keyless_owner_lines(finding, report) or [*_address_lines(finding)]
        if found or not (verdict.leases and has_searched(report)):
            return found
        return [*not_found_lines(report, verdict.leases, lock=None)]
    key = lock.lock.holder
    if key is None or not list_traced_leases(finding):
        return []
    if clients := list_lease_holders(report, key.lease_id):
        first, *others = (
            _name_holder(client, is_by_replies=client.only_receives([key.lease_id]))
            for client in clients[:MAX_LISTED]
        )
        if waiters := describe_own_waiters(lock, report):
            first = first._replace(text=f"{first.text}; {waiters}")
        return [first, *others, *log_lines(client.local for client in clients if client.local)]
    if has_exited(lock, report):
        # The history stores process names only for holders. If this client was still a waiter when
        # it was found, its name is unknown.
        seen = report.seen_holders.get(key.lease_id)
        process = safe(seen.process) if seen else "its process"
        return [HolderLine(HOLDER, f"{process} has exited. {_describe_expiry(lock, report)}")]
    addresses = list(_address_lines(finding)) if may_have_found_holders(report) else []
    return _list_leads(lock, key.lease_id, report, addresses)


def _keyless_owner_lines(finding: Finding, report: Report) -> list[HolderLine]:
    """Name the processes that keep the leases of a finding without a lock alive."""
    return keepalive_process_lines(report, finding.verdict) or _count_lines(finding)


def _list_leads(
    lock: LockReport, lease_id: LeaseId, report: Report, addresses: Sequence[HolderLine]
) -> list[HolderLine]:
    """Return what is known about a lock's holder if this run did not find its process."""
    lines, is_searched = list(addresses), has_searched(report)
    candidates = candidate_lines(report, [lease_id], lock) if is_searched else []
    if recalled := recall_lease_holder(report, lease_id):
        is_missed = is_searched and not (candidates or lacks_keepalives(lock))
        remark = ". This search did not find it." if is_missed else ""
        lines.append(HolderLine(HOLDER, recalled + remark))
    if not lines and (claimed := read_holder_name(lock.lock)):
        lines.append(HolderLine(HOLDER, f"{shorten_name(claimed)} (from the key's value)"))
    if not is_searched or lease_id == NO_LEASE:
        return lines
    # Most keys of unknown kind are cache entries, which have no holder to find.
    is_beside_findings = is_unknown_kind(lock) and len(report.flagged_locks) > 1
    if lines or is_beside_findings:
        return lines + candidates
    return [*not_found_lines(report, [lease_id], lock)]


def has_candidates(finding: Finding, report: Report) -> bool:
    """Return whether a process has the ID of a finding's lease, whether or not it is the holder."""
    return bool(list_candidates(report, list_traced_leases(finding)))


def list_lease_holders(report: Report, lease_id: LeaseId) -> list[Client]:
    """Return the processes that this run found to hold a lease."""
    return [client for client in merge_clients(report) if lease_id in client.leases]


def _name_holder(client: Client, *, is_by_replies: bool) -> HolderLine:
    # A proxy would receive the replies too, so state only what was observed.
    proof = ", which receives its keepalive replies" if is_by_replies else ""
    return HolderLine(HOLDER, client.description + proof)


def find_holding_client(lock: LockReport, report: Report) -> Client | None:
    """Return the process that this run found to hold a lock, if any."""
    key = None if lock.is_released else lock.lock.holder
    return next(iter(list_lease_holders(report, key.lease_id)), None) if key else None


def count_waiters_in_holder_process(lock: LockReport, report: Report) -> int:
    """Count the waiters at the head of a lock's queue that are in its holder's process."""
    client = find_holding_client(lock, report)
    if client is None:
        return 0
    return len(list(takewhile(lambda key: key.lease_id in client.leases, lock.lock.waiters)))


def describe_own_waiters(lock: LockReport, report: Report) -> str:
    """Warn if the next waiters are in the holder's own process, and would get the lock next."""
    waiter_count = count_waiters_in_holder_process(lock, report)
    subject = f"{waiter_count:,} waiters are" if waiter_count > 1 else "waiter is"
    return f"the next {subject} in the holder's process too." if waiter_count else ""


def has_searched(report: Report) -> bool:
    """Return whether this run inspected any process."""
    return report.local_processes is not None or bool(report.processes)


def may_have_found_holders(report: Report) -> bool:
    """Return whether this run has inspected a process, or has found a client's address."""
    return has_searched(report) or not _ADDRESS_TYPES.isdisjoint(report.evidence_types)


def is_holder_known(finding: Finding, report: Report) -> bool:
    """Return whether a process or an address is known to be behind a finding."""
    lock = finding.lock
    if any(_address_lines(finding)):
        return True
    if lock is None:
        return any(line.label == HOLDER for line in _keyless_owner_lines(finding, report))
    lease_id = lock.lock.holder.lease_id if lock.lock.holder else NO_LEASE
    return lease_id in report.seen_holders or bool(list_lease_holders(report, lease_id))


def recall_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Name the process that an earlier run found for a lease, and when; None if there is none."""
    seen = report.seen_holders.get(lease_id)
    if seen is None:
        return None
    if seen.exited_at is not None:
        return f"{safe(seen.process)}, which has exited"
    return f"{name_seen_holder(seen)}, as of {format_past_time(seen.seen_at, report.ended_at)}"


def name_seen_holder(seen: SeenHolder) -> str:
    """Name a stored process with its host: "orders (pid 4711) on web-3"."""
    host = f" on {shorten_name(seen.host)}" if seen.host else ""
    return f"{safe(seen.process)}{host}"


def has_exited(lock: LockReport, report: Report) -> bool:
    """Return whether the holder's process has exited, whether or not its lease still exists."""
    return lock.lock.holder is not None and lock.lock.holder.lease_id in report.exited_leases


def _describe_expiry(lock: LockReport, report: Report) -> str:
    """Say when the lease of a holder that has exited will expire."""
    trace = lock.holder_trace
    if trace and trace.is_gone:
        return "The lease has ended."
    if trace is None or trace.last is None:
        return "The lease could not be read."
    left_s = trace.last.asked_at + trace.remaining_s - report.ended_at
    if left_s <= 0:  # etcd may be late, or a new leader may have reset the TTL since the sample
        return "The lease is due to expire."
    return f"The lease expires in {at_most(math.ceil(left_s))}."


def describe_source_gaps(report: Report) -> list[str]:
    """Return a line, with advice, for each process, dump, capture or log not read in full."""
    unread = []
    # A suggested step tries every port of a process, and most serve no pprof. They share one line.
    ports: dict[str, list[str]] = {}
    by_cause: dict[str, list[str]] = {}
    for gap in report.coverage_gaps:
        if isinstance(gap.what, ProcessPart | GoPart | SourcePart):
            name, why = safe(gap.what.name), reason_text(gap.why).rstrip(".")
            if isinstance(gap.what, GoPart):
                by_cause.setdefault(why, []).append(shorten_name(gap.what.name))
            elif gap.what.name in report.user_flags.pprof:
                ports.setdefault(why, []).append(name)
            else:
                unread.append(f"{name}: {why}.")
    if ports:
        unread.append(" ".join(f"{', '.join(names)}: {why}." for why, names in ports.items()))
    for why, names in by_cause.items():
        unread.append(f"the sessions and goroutines of {join_names(names)}: {why}.")
    partial = (dump for dump in report.processes if not dump.counts.is_whole)
    return unread + [f"{safe(dump.name)}: {_PARTIAL_DUMP}" for dump in partial]


def list_keyless_clients(report: Report, leak: Verdict | None) -> list[Client]:
    """
    Return the processes that have any lease of a verdict, or several keyless ones, worst first.

    A verdict lists only the leases that are proven to leak, so a replica whose collector has not
    run yet is in none. But beside a leak, sessions that a process still has are a healthy pool.
    """
    leases = set(leak.leases if leak else ())
    keyless = select_keyless(report, *SessionState)
    others = keyless - select_keyless(report, *STILL_IN_PROGRAM) if leak else keyless
    if leak and keyless.isdisjoint(leases):  # the verdict is about keys
        others = set()
    leaked = report.leaked_sessions

    def rank(client: Client) -> tuple[int, int]:
        dropped = leaked.get(client.local.pid, ()) if client.local else ()
        return -len(dropped), -len(client.leases & (leases | keyless))

    clients = (
        client
        for client in merge_clients(report)
        if client.leases & leases or len(client.leases & others) >= MIN_KEYLESS_LEASES
    )
    return sorted(clients, key=rank)


def keepalive_process_lines(report: Report, verdict: Verdict | None) -> list[HolderLine]:
    """Name the processes behind a verdict without a lock, or else those with keyless leases."""
    # A verdict lists only the leases that are proven to be alive. Count all keyless leases instead,
    # so that the number agrees with the rest of the report.
    counted, noun = select_keyless(report, *SessionState), "keyless lease"
    if verdict and counted.isdisjoint(verdict.leases):
        counted, noun = set(verdict.leases), "lease"
    dropped = counted & {*leases for leases in report.dropped_sessions.values()}
    leaked, lines = report.leaked_sessions, []
    for client in list_keyless_clients(report, verdict):
        kept, only_receives = len(counted & client.leases), client.only_receives(counted)
        may_hide = (client.local is None or only_receives) and kept < len(counted)
        amount = f"at least {count(kept, noun)}" if may_hide else count(kept, noun)
        action = (
            f"receives the keepalive replies of {amount}"
            if only_receives
            else f"keeps {amount} alive"
        )
        text = f"{client.description} {action}."
        if dropped_count := len(dropped & client.leases):
            text += f" It {describe_dropped(dropped_count)}"
        if client.local is None and kept < MIN_KEYLESS_LEASES <= len(counted):
            text += f" {DUMP_CAVEAT}"
        label = HOLDER if verdict else LEASES
        # The leak may be on another host, and these leases a healthy service's pool.
        is_leaking = client.local is not None and client.local.pid in leaked
        if verdict and verdict.kind in SESSION_LEAKS and not is_leaking:
            label = CANDIDATES
        lines.append(HolderLine(label, text + _describe_goroutines(client.dump)))
    if more := len(lines[MAX_LISTED:]):
        text = count(more, "more process", "more processes")
        lines[MAX_LISTED:] = [HolderLine(lines[MAX_LISTED].label, text)]
    return lines


def select_keyless(report: Report, *states: SessionState) -> set[LeaseId]:
    """Return the keyless leases whose Session is in one of these states."""
    sessions = report.sessions if has_searched(report) else ()
    return {session.trace.lease_id for session in sessions if session.session_state in states}


def are_sessions_traced(report: Report) -> bool:
    """Return whether --pid or --local found the process of every keyless lease."""
    keyless = {session.trace.lease_id for session in report.sessions}
    found = (client.leases for client in merge_clients(report) if client.local)
    return bool(keyless) and not keyless.difference(*found)


def _count_lines(finding: Finding) -> list[HolderLine]:
    """Name the processes whose goroutine dumps show a number of sessions, but no lease IDs."""
    return [
        HolderLine(
            HOLDER,
            f"{shorten_name(fact.process)} has {count(fact.sessions, 'open session')}; its dump"
            " does not show their lease IDs.",
        )
        for fact in collect_evidence(finding, ProcessSessions)[:MAX_LISTED]
        if fact.kept is None
    ]


def _describe_goroutines(dump: ProcessReport | None) -> str:
    """Return a sentence, with a leading space, on a dump's goroutine count; "" without a dump."""
    if dump is None:
        return ""
    now, before = dump.counts.goroutines, dump.goroutines_before
    if before is None or before == now or dump.watched_s < 1:
        return f" Goroutines: {now:,}{'' if dump.counts.is_whole else '+'}."
    return f" Goroutines: {before:,} -> {now:,} in {duration(dump.watched_s)}."


def _address_lines(finding: Finding) -> Iterator[HolderLine]:
    """Yield the client addresses from a capture or log, and the command that maps one to a PID."""
    if _ADDRESS_TYPES.isdisjoint(map(type, list_evidence(finding))):
        return  # the usual case, which saves 0.6% of `python -m tests.benchmarks.jobs renewed`
    actions = {fact.address: "wrote the key" for fact in collect_evidence(finding, WrittenFrom)}
    for keepalives in collect_evidence(finding, KeptAliveFrom):
        actions[keepalives.address] = "sends the keepalives"
    for address, action in list(actions.items())[:MAX_LISTED]:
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
