"""The --details lines on goroutine dumps and on etcd's own lease counters."""

from collections.abc import Iterator

from lockdoctor.core.evidence.process_data import (
    CallSite,
    CounterChanges,
    CreatorSite,
    ProcessReport,
)
from lockdoctor.core.evidence.processes import MAX_CALL_LENGTH, format_ended_leases
from lockdoctor.core.formatting import (
    at_least,
    count,
    duration,
    format_latency,
    safe,
    shorten_middle,
    times,
)


def process_lines(process: ProcessReport) -> Iterator[str]:
    """Yield what a process's goroutine dump shows: a summary, then one line per call site."""
    name = safe(process.name)
    yield f"{name}: {'; '.join(_summary_clauses(process))}"
    for caller in process.counts.callers:
        if caller.call != "NewSession" or not process.creators:
            yield f"{name}: {_describe_caller(caller)}"
    for site in process.creators:
        yield f"{name}: {_describe_creator(site)}"


def describe_counters(server: CounterChanges) -> str:
    """Describe how etcd's own counters changed during the scan; "" if none was read."""
    changes = [
        count(server.granted, "lease") + " granted" if server.granted is not None else "",
        format_ended_leases(server.revoked, server.expired) if server.revoked is not None else "",
        count(server.renewed, "keepalive") if server.renewed is not None else "",
    ]
    parts = []
    if counted := ", ".join(filter(None, changes)):
        parts.append(f"etcd counted {counted} in {duration(server.watched_s)}")
    if server.keepalive_streams is not None:
        parts.append(f"{count(server.keepalive_streams, 'keepalive stream')} open")
    if server.leader_changes:
        parts.append(f"the leader changed {times(server.leader_changes)}")
    if restarted := [member.member for member in server.members if member.was_restarted]:
        parts.append(f"restarted during the scan: {', '.join(map(safe, restarted))}")
    return "; ".join(parts)


def _summary_clauses(process: ProcessReport) -> Iterator[str]:
    """Yield the clauses of a process's summary line: sessions, keepalives and dump quality."""
    counts = process.counts
    qualifier = "" if counts.is_whole else "at least "
    waiting = f" ({counts.waiting:,} waiting)" if counts.waiting else ""
    yield f"{qualifier}{count(counts.sessions, 'open session')}{waiting}"
    if process.sessions_before is not None and process.sessions_before != counts.sessions:
        yield f"{count(process.sessions_before, 'session')} {duration(process.watched_s)} earlier"
    if counts.keepalives_without_session:
        yield (
            f"at least {count(counts.keepalives_without_session, 'lease')}"
            " kept alive without a session"
        )
    yield count(counts.clients, "client")
    if counts.oldest_keepalive_s:
        yield f"the oldest keepalive has run for at least {at_least(counts.oldest_keepalive_s)}"
    if process.locks_held:
        yield f"holds {count(process.locks_held, 'lock')}"
    if process.keyless_kept:
        yield f"keeps at least {count(process.keyless_kept, 'keyless lease')} alive"
    if counts.oldest_keepalive_s is None and counts.keepalives:
        yield "this dump has no lease IDs (use debug=2)"
    elif counts.named_keepalives < counts.keepalives:
        named = f"{counts.named_keepalives:,} of {counts.keepalives:,}"
        yield f"{named} keepalives show their lease ID, so only counts are compared"
    if process.is_saved:
        yield "from a saved dump"
    elif process.profiles:
        dumps = count(process.profiles, "dump")
        yield f"paused for at most {format_latency(process.paused_at_most_s)} by {dumps}"


def _describe_creator(site: CreatorSite) -> str:
    """Describe the sessions that were created by goroutines at one code location."""
    text = f"{count(site.sessions, 'session')} created by goroutines"
    if site.frame is None:
        text += " that appear in no dump"
    else:
        text += f" seen in {shorten_middle(safe(site.frame.text), MAX_CALL_LENGTH)}"
    if site.added:
        text += f", {site.added:,} of them during the scan"
    return f"{text}; {site.ended:,} outlived their goroutine" if site.ended else text


def _describe_caller(caller: CallSite) -> str:
    """Describe the goroutines that share one call site of the etcd client."""
    location = shorten_middle(safe(caller.frame.text), MAX_CALL_LENGTH)
    if caller.call == "NewSession":
        return f"{count(caller.goroutines, 'session')} created by goroutines now in {location}"
    return f"{count(caller.goroutines, 'goroutine')} in {caller.call}, called from {location}"
