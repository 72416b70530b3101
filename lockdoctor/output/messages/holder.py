"""The Holder lines: which process is behind a finding."""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Collection, Iterator
from itertools import takewhile

from lockdoctor.core.evidence.coverage import CoverageGap, ProcessPart, SourcePart, reason_text
from lockdoctor.core.evidence.process_data import (
    MIN_KEYLESS_LEASES,
    LocalProcess,
    LogLocation,
    ProcessReport,
)
from lockdoctor.core.evidence.processes import (
    KeptAliveFrom,
    ProcessSessions,
    WrittenFrom,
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
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import is_unknown_kind
from lockdoctor.output.messages.clients import (
    Client,
    HolderLine,
    collect_evidence,
    list_evidence,
    merge_clients,
    shorten_name,
)
from lockdoctor.output.messages.suggested_commands import quote_word
from lockdoctor.output.rows import read_holder_name

HOLDER, LOG = "Holder", "Log"
CANDIDATES, FIND_PROCESS, NOT_READ = "Candidates", "Find it", "Not read"

MAX_LISTED = 3
"""The maximum number of processes, addresses or code locations to list. JSON lists all."""

_ADDRESS_TYPES = frozenset({WrittenFrom, KeptAliveFrom})

_WHERE_TO_RUN = "On that host, or inside the container if it has this address, run:"
_ELSEWHERE_HINT = "It may be on another host; see `lockdoctor help processes`."
_NO_WAIT_HINT = "Without waiting for a keepalive, only Go's sessions can be found."
_DUMP_CAVEAT = "A dump can hide lease IDs; --pid shows them all."


def holder_lines(finding: Finding, report: Report, *, is_brief: bool = False) -> list[HolderLine]:
    """
    Return lines that name a finding's process, or that say why none was found.

    If several sources name a process, the best source is used.

    Args:
        is_brief: Leave out how the process was identified.
    """
    verdict, lock = finding
    if lock is None:
        found = keepalive_process_lines(report, verdict.leases, is_leak=True) or _count_lines(
            finding
        )
        return found or [*_address_lines(finding)] or [*_not_found_lines(report, verdict.leases)]
    key = lock.lock.holder
    # After a lost lock, the current holder is not the one that the finding is about.
    if key is None or lock.is_released or verdict.kind is VerdictKind.LOST_LOCK:
        return []
    if clients := [client for client in merge_clients(report) if key.lease_id in client.leases]:
        first, *others = (
            _name_holder(
                client, is_by_replies=client.only_receives([key.lease_id]) and not is_brief
            )
            for client in clients[:MAX_LISTED]
        )
        if waiters := describe_own_waiters(lock, report):
            first = first._replace(text=f"{first.text}; {waiters}")
        logs = list_logs(report, key.lease_id)
        return [first, *others, *(HolderLine(LOG, log, is_command=True) for log in logs)]
    if has_exited(lock, report):
        # The history stores process names only for holders. If this client was still a waiter when
        # it was found, its name is unknown.
        seen = report.seen_holders.get(key.lease_id)
        process = safe(seen.process) if seen else "its process"
        return [HolderLine(HOLDER, f"{process} has exited. {_describe_expiry(lock, report)}")]
    lines = list(_address_lines(finding))
    if recalled := recall_lease_holder(report, key.lease_id):
        remark = ". This search did not find it." if has_searched(report) else ""
        lines.append(HolderLine(HOLDER, recalled + remark))
    if not lines and (claimed := read_holder_name(lock.lock)):
        lines.append(HolderLine(HOLDER, f"{shorten_name(claimed)} (from the key's value)"))
    if lines or not has_searched(report):
        return lines
    # Most keys of unknown kind are cache entries, which have no holder to find.
    is_beside_findings = is_unknown_kind(lock) and len(report.flagged_locks) > 1
    if key.has_lease and not is_beside_findings:
        lines += _not_found_lines(report, [key.lease_id])
    return lines


def list_logs(report: Report, lease_id: LeaseId) -> list[str]:
    """Return the log files or `journalctl` commands of a lease's processes, ready to paste."""
    processes = (client.local for client in merge_clients(report) if lease_id in client.leases)
    logs = dict.fromkeys(log for process in processes if process for log in process.logs)
    return [_format_log(log) for log in logs]


def _format_log(log: LogLocation) -> str:
    text = " ".join(map(quote_word, log.words))
    return f"probably {text}" if log.is_guess else text


def _name_holder(client: Client, *, is_by_replies: bool) -> HolderLine:
    # A proxy would receive the replies too, so state only what was observed.
    proof = ", which receives its keepalive replies" if is_by_replies else ""
    return HolderLine(HOLDER, _describe_client(client) + proof)


def find_holding_client(lock: LockReport, report: Report) -> Client | None:
    """Return the process that this run found to hold a lock, if any."""
    key = None if lock.is_released else lock.lock.holder
    clients = merge_clients(report) if key else ()
    return next((client for client in clients if key and key.lease_id in client.leases), None)


def map_holder_pids(report: Report) -> dict[LeaseId, int]:
    """Map each lease that this run traced to a local process to the PID in its Holder line."""
    pids: dict[LeaseId, int] = {}
    for client in merge_clients(report):
        if client.local:
            pids = dict.fromkeys(client.leases, client.local.pid) | pids
    return pids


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
    """Return False if `is_holder_found` is false for every lock."""
    return has_searched(report) or not _ADDRESS_TYPES.isdisjoint(report.evidence_types)


def is_holder_found(finding: Finding, report: Report) -> bool:
    """Return whether this run, and not only an earlier one, found a lock's process or address."""
    if finding.lock and find_holding_client(finding.lock, report):
        return True
    return any(_address_lines(finding))


def is_holder_known(finding: Finding, report: Report) -> bool:
    """Return whether a process or an address is known to be behind a finding."""
    verdict, lock = finding
    if any(_address_lines(finding)):
        return True
    if lock is None:
        return bool(
            keepalive_process_lines(report, verdict.leases, is_leak=True) or _count_lines(finding)
        )
    lease_id = lock.lock.holder.lease_id if lock.lock.holder else NO_LEASE
    return lease_id in report.seen_holders or name_lease_holder(report, lease_id) is not None


def name_lease_holder(report: Report, lease_id: LeaseId) -> str | None:
    """Name the process that keeps a lease alive, as in "orders (pid 4711)"; None if unknown."""
    return next(
        (client.name for client in merge_clients(report) if lease_id in client.leases), None
    )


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


def keepalive_process_lines(
    report: Report, leases: Collection[LeaseId], *, is_leak: bool
) -> list[HolderLine]:
    """
    Name the processes that keep several of these leases alive, sorted by how many they keep.

    Args:
        is_leak: Whether the leases are a finding. If so, a process is named even for fewer leases.
    """
    keyless = (
        {session.trace.lease_id for session in report.sessions} if has_searched(report) else set()
    )
    # A verdict lists only the leases that are proven to be alive. Count all keyless leases instead,
    # so that the number agrees with the rest of the report.
    counted, noun = (
        (set(leases), "lease") if keyless.isdisjoint(leases) else (keyless, "keyless lease")
    )
    lines = []
    for client in sorted(merge_clients(report), key=lambda client: -len(counted & client.leases)):
        kept, needed = len(counted & client.leases), MIN_KEYLESS_LEASES
        # A goroutine dump may not show every lease ID, so one lease is enough for a process that is
        # known only from a dump.
        if is_leak:
            needed = min(needed, len(leases)) if client.local else 1
        if kept < needed or client.leases.isdisjoint(leases):
            continue
        only_receives = client.only_receives(counted)
        may_hide = (client.local is None or only_receives) and kept < len(counted)
        amount = f"at least {count(kept, noun)}" if may_hide else count(kept, noun)
        action = (
            f"receives the keepalive replies of {amount}"
            if only_receives
            else f"keeps {amount} alive"
        )
        text = f"{_describe_client(client)} {action}."
        if client.local is None and kept < MIN_KEYLESS_LEASES <= len(counted):
            text += f" {_DUMP_CAVEAT}"
        lines.append(HolderLine(HOLDER, text + _describe_goroutines(client.dump)))
    if more := len(lines[MAX_LISTED:]):
        lines[MAX_LISTED:] = [HolderLine(HOLDER, count(more, "more process", "more processes"))]
    return lines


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


def _describe_client(client: Client) -> str:
    """Name a process with its PID, user, pod, container and unit, as far as they are known."""
    local = client.local
    if local is None:
        is_saved = client.dump is not None and client.dump.is_saved
        return f"{client.name} (when the dump was taken)" if is_saved else client.name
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


def list_unproven(report: Report, leases: Collection[LeaseId]) -> list[Client]:
    """Return the processes that had a keepalive reply for these leases, which may be stale."""
    return [
        client
        for client in merge_clients(report)
        if client.local and client.local.replies
        if not client.local.replies.unproven.isdisjoint(leases)
    ]


def _has_watched_replies(report: Report) -> bool:
    """Return whether this run waited for a keepalive, which finds holders in any language."""
    return any(process.replies is not None for process in report.local_processes or ())


def _not_found_lines(report: Report, leases: Collection[LeaseId]) -> Iterator[HolderLine]:
    """Say where the search for the owner of some leases looked, and list the candidates."""
    if not (leases and has_searched(report)):
        return
    clients = list(merge_clients(report))
    if _has_watched_replies(report):
        candidates = list_unproven(report, leases)
        hint = "" if candidates else _ELSEWHERE_HINT
        why = "has had a keepalive reply, but no new one was seen"
        # Leave out etcd's own members. They are the local processes whose replies were not watched.
        clients = [client for client in clients if not client.local or client.local.replies]
    else:
        candidates = [client for client in clients if client.local and client.local.is_candidate]
        hint, why = _NO_WAIT_HINT, "connected to etcd"
    unread = {gap.what.name for gap in report.coverage_gaps if isinstance(gap.what, ProcessPart)}
    if unread:  # an unreadable process is a likelier explanation than either hint
        hint = ""
    searched = [
        client
        for client in clients
        if client not in candidates and not (client.local and client.local.name in unread)
    ]
    if proxy := _find_proxy(report, leases):
        name = "etcd's gRPC proxy" if proxy.leases else shorten_name(proxy.program)
        # A proxy can have sessions of its own, as etcd's does with --experimental-leasing-prefix.
        yield HolderLine(
            HOLDER,
            f"a client of {name} (pid {proxy.pid}), or the proxy itself."
            " Use --local on the hosts of the proxy's clients.",
        )
    elif searched:
        where = searched[0].name if len(searched) == 1 else f"{len(searched):,} processes"
        hint = _DUMP_CAVEAT if any(client.local is None for client in searched) else hint
        yield HolderLine(HOLDER, f"not found in {where}. {hint}".rstrip())
    elif candidates or _has_watched_replies(report):
        yield HolderLine(HOLDER, f"not found. {hint}".rstrip())
    elif not describe_source_gaps(report):
        yield HolderLine(HOLDER, "no process on this host is connected to the cluster.")
    if candidates:
        names = ", ".join(map(_describe_client, candidates[:MAX_LISTED]))
        more = f" and {len(candidates) - MAX_LISTED:,} more" if candidates[MAX_LISTED:] else ""
        yield HolderLine(CANDIDATES, f"{names}{more}: {why}.")


def _find_proxy(report: Report, leases: Collection[LeaseId]) -> LocalProcess | None:
    """Return a known proxy that the keepalives of any of these leases pass through."""
    proxies = (process for process in report.local_processes or () if process.is_proxy)
    return next(
        (proxy for proxy in proxies if (proxy.leases | proxy.reply_leases).intersection(leases)),
        None,
    )
