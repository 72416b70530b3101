"""Words what was read of processes and of etcd's own counters."""

from __future__ import annotations

from collections.abc import Iterator

from lockdoctor.evidence.process_data import CallSite, CounterChanges, OpenerSite, ProcessReport
from lockdoctor.evidence.processes import MAX_CALL, ended_leases
from lockdoctor.wording import at_least, count, duration, safe, shortened, times


def process_lines(process: ProcessReport) -> Iterator[str]:
    """Yield what a process's goroutines show: one line, and one for each caller."""
    yield f"{safe(process.name)}: {'; '.join(_facts(process))}"
    for caller in process.counts.callers:
        if caller.call != "NewSession" or not process.openers:
            yield f"{safe(process.name)}: {_caller(caller)}"
    for site in process.openers:
        yield f"{safe(process.name)}: {_site(site)}"


def server_line(server: CounterChanges) -> str:
    """Return what etcd's own counters show."""
    parts = [
        count(server.granted, "lease") + " granted" if server.granted is not None else "",
        ended_leases(server.revoked, server.expired) if server.revoked is not None else "",
        count(server.renewed, "renewal") if server.renewed is not None else "",
    ]
    counted = ", ".join(part for part in parts if part)
    text = f"etcd counted {counted} in {duration(server.watched_s)}" if counted else ""
    if server.keepalive_streams is not None:
        streams = count(server.keepalive_streams, "keep-alive stream")
        text = f"{text}; " * bool(text) + f"{streams} open at the members read"
    if server.leader_changes:
        text += f"; the leader changed {times(server.leader_changes)}"
    restarted = [each.member for each in server.members if each.was_restarted]
    if restarted:
        text += f"; restarted during the watch: {', '.join(map(safe, restarted))}"
    return text


def _facts(process: ProcessReport) -> Iterator[str]:
    counts = process.counts
    least = "" if counts.is_whole else "at least "
    waiting = f", {counts.waiting:,} of them waiting" if counts.waiting else ""
    yield f"{least}{count(counts.sessions, 'live session')}{waiting}"
    if process.sessions_before is not None and process.sessions_before != counts.sessions:
        yield f"{process.sessions_before:,} sessions {duration(process.watched_s)} earlier"
    if counts.beyond_sessions:
        yield f"{count(counts.beyond_sessions, 'lease')} renewed without a session"
    yield count(counts.clients, "client")
    if counts.oldest_keepalive_s:
        yield f"the oldest keep-alive is at least {at_least(counts.oldest_keepalive_s)} old"
    if process.locks_held:
        yield f"holds {count(process.locks_held, 'lock')} of these, by lease ID"
    if process.keyless_kept:
        kept = count(process.keyless_kept, "lease")
        yield f"renews {kept} without keys, by lease ID"
    if counts.oldest_keepalive_s is None and counts.keepalives:
        yield "this profile does not have lease IDs (one with debug=2 might)"
    elif counts.named_keepalives < counts.keepalives:
        named = f"{counts.named_keepalives:,} of {counts.keepalives:,}"
        yield f"{named} keep-alives show their lease ID, so only numbers are compared"
    if process.is_saved:
        yield "from a saved profile"
    elif process.profiles:
        paused = f"{process.paused_at_most_s:.2g} s"
        yield f"paused for at most {paused} by {count(process.profiles, 'profile')}"


def _site(site: OpenerSite) -> str:
    text = f"{count(site.sessions, 'session')} opened by goroutines"
    if site.frame is None:
        text += " that no profile showed"
    else:
        text += f" seen in {shortened(safe(site.frame.text), MAX_CALL)}"
    if site.added:
        text += f", {site.added:,} of them during the watch"
    return f"{text}; {site.ended:,} whose goroutine has ended" if site.ended else text


def _caller(caller: CallSite) -> str:
    place = shortened(safe(caller.frame.text), MAX_CALL)
    many = count(caller.goroutines, "goroutine")
    if caller.call == "NewSession":
        sessions = count(caller.goroutines, "session")
        return f"{sessions} opened by goroutines that are now in {place}"
    return f"{many} in {caller.call}, called by {place}"
