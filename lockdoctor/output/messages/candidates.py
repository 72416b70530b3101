"""The lines for a holder that a search did not find: who it may be, and where the search looked."""

from collections.abc import Collection, Iterator, Sequence

from lockdoctor.core.evidence.coverage import Privilege, ProcessPart, SourcePart
from lockdoctor.core.evidence.process_data import MIN_KEYLESS_LEASES, LocalProcess
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.clients import (
    DUMP_CAVEAT,
    HOLDER,
    MAX_LISTED,
    Client,
    HolderLine,
    log_lines,
    merge_clients,
    shorten_name,
)

CANDIDATES = "Candidates"

_NO_WAIT_HINT = " A scan that waits for a keepalive finds more holders."
_UNCONNECTED_HINT = " A client that is not connected now needs --pid."


def list_candidates(report: Report, leases: Collection[LeaseId]) -> list[LocalProcess]:
    """Return the processes that have the IDs of these leases, which proves no holder."""
    # Of many leases, a healthy service has one or two of its own.
    needed = max(1, min(MIN_KEYLESS_LEASES, len(leases)))
    processes = (process for process in report.local_processes or () if not process.is_proxy)
    found = [process for process in processes if _count_ids(process, leases) >= needed]
    # If an earlier run has found the holder, any other process is a waiter or a reader.
    if len(leases) == 1 and (seen := report.seen_holders.get(min(leases))):
        return [process for process in found if Client.of(process).name == seen.process]
    return found


def _count_ids(process: LocalProcess, leases: Collection[LeaseId]) -> int:
    return sum(lease in process.int_leases or lease in process.old_replies for lease in leases)


def has_only_old_replies(report: Report, leases: Collection[LeaseId]) -> bool:
    """Return whether there are candidates, and each was found only by a keepalive reply."""
    candidates = list_candidates(report, leases)
    return bool(candidates) and all(found.int_leases.isdisjoint(leases) for found in candidates)


def find_missing_privilege(report: Report) -> Privilege | None:
    """Return what the search lacked to read all processes on this host, if anything."""
    return next((gap.needs for gap in report.coverage_gaps if gap.needs), None)


def _name_unsearched(report: Report) -> str:
    """Say where the search has not looked. Other hosts come after the rest of this one."""
    return "in a process that was not read" if find_missing_privilege(report) else "on another host"


def lacks_keepalives(lock: LockReport | None) -> bool:
    """Return whether a holder's lease is expiring or gone, so that no keepalive can lead to it."""
    if lock is None:
        return False
    is_gone = lock.holder_trace is not None and lock.holder_trace.is_gone
    return is_gone or lock.is_not_kept_alive or lock.verdict.kind is VerdictKind.EXPIRING


def candidate_lines(
    report: Report, leases: Collection[LeaseId], lock: LockReport | None
) -> list[HolderLine]:
    """Return the Candidates line, and the Log lines of a sole candidate."""
    candidates = list_candidates(report, leases)
    if not candidates:
        return []
    names = [Client.of(process).description for process in candidates]
    more = f" and {len(names) - MAX_LISTED:,} more" if len(names) > MAX_LISTED else ""
    each, subject = ("each ", "They") if len(candidates) > 1 else ("", "It")
    elsewhere = f"{_name_unsearched(report)}, or in {_name_other_holders(report, lock, candidates)}"
    if has_only_old_replies(report, leases):
        fact, caution = "has had a keepalive reply, but no new one was seen.", ""
    elif len(leases) > 1:
        fewest = min(_count_ids(process, leases) for process in candidates)
        fact = f"has the IDs of at least {fewest:,} of these {len(leases):,} leases."
        caution = f" {subject} may only have read them, with their owner {elsewhere}."
    else:
        fact = "has this lease's ID."
        exited = "and the holder may have exited, or be"
        holder = exited if lacks_keepalives(lock) else "with the holder"
        caution = f" {subject} may only be waiting, {holder} {elsewhere}."
    text = f"{', '.join(names[:MAX_LISTED])}{more}: {each}{fact}{caution}"
    line = HolderLine(CANDIDATES, text)
    return [line] if len(candidates) > 1 else [line, *log_lines(candidates)]


def _name_other_holders(
    report: Report, lock: LockReport | None, candidates: Sequence[LocalProcess]
) -> str:
    """Name the local clients that may be the holder, although they are not candidates."""
    others = [process for process in _list_possible(report, lock) if process not in candidates]
    # A worker that has dropped its lock object no longer has the ID, but another worker of the
    # same service that tried the lock may have it. So name the candidates' peers first.
    titles = {process.title for process in candidates}
    others.sort(key=lambda process: (process.title not in titles, not process.is_cpython))
    return _join_alternatives(others) if others else "another process"


def _list_possible(report: Report, lock: LockReport | None) -> list[LocalProcess]:
    """
    Return the local clients that the search does not rule out as the holder, with Go's last.

    A live Go session is the only use of a lease that is found reliably. So only a Go process is
    ruled out, and only for keyless leases or a lock with a queue, for which it would use a session.
    """
    is_session = lock is None or (lock.lock.has_queue and not lacks_keepalives(lock))
    possible = (
        process
        for process in report.local_processes or ()
        if not (process.is_proxy or process.is_server or (is_session and process.is_go))
    )
    return sorted(possible, key=lambda process: process.is_go)


def not_found_lines(
    report: Report, leases: Collection[LeaseId], lock: LockReport | None
) -> Iterator[HolderLine]:
    """
    Say who may be behind some leases that the search did not trace to a process.

    Args:
        lock: The lock that the lease holds; None for the leases of a finding without a lock.
    """
    candidates = candidate_lines(report, leases, lock)
    if proxy := _find_proxy(report, leases):
        name = "etcd's gRPC proxy" if proxy.leases else shorten_name(proxy.program)
        # A proxy can have sessions of its own, as etcd's does with --experimental-leasing-prefix.
        yield HolderLine(
            HOLDER,
            f"a client of {name} (pid {proxy.pid}), or the proxy itself."
            " Use --local on the hosts of the proxy's clients.",
        )
    elif not candidates:
        yield from _describe_search(report, lock)
    yield from candidates


def _describe_search(report: Report, lock: LockReport | None) -> Iterator[HolderLine]:
    """Say where the holder can still be, unless the Not read lines already explain it."""
    gaps = [gap.what for gap in report.coverage_gaps]
    unread = {part.name for part in gaps if isinstance(part, ProcessPart)}
    searched = [
        client
        for client in merge_clients(report)
        if not (client.local and (client.local.is_server or client.local.name in unread))
    ]
    exited = "have exited, or " if lacks_keepalives(lock) else ""
    elsewhere = f"It may {exited}be {_name_unsearched(report)}"
    if possible := [
        process for process in _list_possible(report, lock) if process.name not in unread
    ]:
        hints = _UNCONNECTED_HINT if report.user_flags.has_local else ""
        hints += "" if report.window_s else _NO_WAIT_HINT
        text = f"not found. {elsewhere}, or be {_join_alternatives(possible)}.{hints}"
        yield HolderLine(HOLDER, text)
    elif searched:
        where = searched[0].name if len(searched) == 1 else f"{len(searched):,} processes"
        # An unreadable process is a likelier explanation than another host.
        hint = "" if unread else f" {elsewhere}; see `lockdoctor help processes`."
        has_dump = any(client.local is None for client in searched)
        yield HolderLine(HOLDER, f"not found in {where}.{f' {DUMP_CAVEAT}' if has_dump else hint}")
    elif not any(isinstance(part, ProcessPart | SourcePart) for part in gaps):
        is_pid_only = report.user_flags.pids and not report.user_flags.has_local
        nobody = "no process on this host is connected to the cluster."
        yield HolderLine(HOLDER, "not found." if is_pid_only else nobody)


def _join_alternatives(processes: Sequence[LocalProcess]) -> str:
    """Name some processes: "a (pid 1), b (pid 2), c (pid 3) or 2 more"."""
    names = [Client.of(process).name for process in processes[:MAX_LISTED]]
    if more := len(processes) - len(names):
        names.append(f"{more:,} more")
    return " or ".join(filter(None, [", ".join(names[:-1]), names[-1]]))


def _find_proxy(report: Report, leases: Collection[LeaseId]) -> LocalProcess | None:
    """Return a known proxy that the keepalives of any of these leases pass through."""
    proxies = (process for process in report.local_processes or () if process.is_proxy)
    return next(
        (proxy for proxy in proxies if (proxy.leases | proxy.reply_leases).intersection(leases)),
        None,
    )
