"""The lines for a holder that a search did not find: who it may be, and where the search looked."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from lockdoctor.core.evidence.coverage import ProcessPart, SourcePart
from lockdoctor.core.evidence.process_data import MIN_KEYLESS_LEASES, LocalProcess
from lockdoctor.core.locks.leases import LeaseId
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

_ELSEWHERE = "It may be on another host"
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


def candidate_lines(report: Report, leases: Collection[LeaseId]) -> list[HolderLine]:
    """Return the Candidates line, and the Log lines of a sole candidate."""
    candidates = list_candidates(report, leases)
    if not candidates:
        return []
    names = [Client.of(process).description for process in candidates]
    more = f" and {len(names) - MAX_LISTED:,} more" if names[MAX_LISTED:] else ""
    each, subject = ("each ", "They") if candidates[1:] else ("", "It")
    if has_only_old_replies(report, leases):
        fact, caution = "has had a keepalive reply, but no new one was seen.", ""
    elif len(leases) > 1:
        fewest = min(_count_ids(process, leases) for process in candidates)
        fact = f"has the IDs of at least {fewest:,} of these {len(leases):,} leases."
        caution = f" {subject} may only have read them, with their owner {_elsewhere(report)}."
    else:
        fact = "has this lease's ID."
        caution = f" {subject} may only be waiting, with the holder {_elsewhere(report)}."
    text = f"{', '.join(names[:MAX_LISTED])}{more}: {each}{fact}{caution}"
    line = HolderLine(CANDIDATES, text, caution=caution)
    return [line] if candidates[1:] else [line, *log_lines(candidates)]


def _elsewhere(report: Report) -> str:
    """Say where else a holder can be. Name the clients in which this run could not look for it."""
    unsearched = [
        process
        for process in report.local_processes or ()
        if process.is_candidate and process.replies is None
        if not (process.is_cpython or process.is_server)
    ]
    examples = f", such as {_join_alternatives(unsearched)}" if unsearched else ""
    return f"on another host or in another process{examples}"


def not_found_lines(
    report: Report, leases: Collection[LeaseId], *, is_session: bool
) -> Iterator[HolderLine]:
    """
    Say who may be behind some leases that the search did not trace to a process.

    Args:
        is_session: Whether a Go client would keep these leases alive with a session. That is the
            only use of a lease that is found reliably, so nothing else rules a process out.
    """
    candidates = candidate_lines(report, leases)
    if proxy := _find_proxy(report, leases):
        name = "etcd's gRPC proxy" if proxy.leases else shorten_name(proxy.program)
        # A proxy can have sessions of its own, as etcd's does with --experimental-leasing-prefix.
        yield HolderLine(
            HOLDER,
            f"a client of {name} (pid {proxy.pid}), or the proxy itself."
            " Use --local on the hosts of the proxy's clients.",
        )
    elif not candidates:
        yield from _describe_search(report, is_session=is_session)
    yield from candidates


def _describe_search(report: Report, *, is_session: bool) -> Iterator[HolderLine]:
    """Say where the holder can still be, unless the Not read lines already explain it."""
    gaps = [gap.what for gap in report.coverage_gaps]
    unread = {part.name for part in gaps if isinstance(part, ProcessPart)}
    searched = [
        client
        for client in merge_clients(report)
        if not (client.local and (client.local.is_server or client.local.name in unread))
    ]
    processes = [client.local for client in searched if client.local]
    processes.sort(key=lambda process: process.is_go)
    if possible := [process for process in processes if not (is_session and process.is_go)]:
        hints = _UNCONNECTED_HINT if report.user_flags.has_local else ""
        hints += "" if report.window_s else _NO_WAIT_HINT
        text = f"not found. {_ELSEWHERE}, or be {_join_alternatives(possible)}.{hints}"
        yield HolderLine(HOLDER, text, caution=hints)
    elif searched:
        where = searched[0].name if len(searched) == 1 else f"{len(searched):,} processes"
        # An unreadable process is a likelier explanation than another host.
        hint = "" if unread else f" {_ELSEWHERE}; see `lockdoctor help processes`."
        has_dump = len(processes) < len(searched)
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
