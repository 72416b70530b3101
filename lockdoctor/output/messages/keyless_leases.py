"""What to say of keyless leases that are no finding, or that no step ends."""

from collections import Counter

from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.evidence.process_data import MIN_KEYLESS_LEASES, SessionState
from lockdoctor.core.formatting import count, duration
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.model.verdict import (
    RESTART_COST,
    SESSION_VERDICTS,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.holder import STILL_IN_PROGRAM, list_keyless_clients

MIN_KEYLESS_TO_NOTE = 10
"""Fewer keyless leases than this are normal, since a session is keyless between two holds."""

MANY_KEYLESS = 100
"""
This many keyless leases get a note even if they are expiring.

A client may be granting leases in a loop.
"""

_STATES = {
    VerdictKind.IDLE_SESSION: "kept alive",
    VerdictKind.EXPIRING: "expiring",
    VerdictKind.UNDETERMINED: "no keepalive seen yet",
}


def summarize_keyless_leases(report: Report) -> str:
    """Describe the number, TTL and growth of keyless leases; "" if few or already a finding."""
    may_be_sessions = may_be_leaked_sessions(report)
    if not (may_be_sessions or _has_many_keyless_leases(report)):
        return ""
    kinds = Counter(session.verdict.kind for session in report.sessions)
    parts = [f"{kinds[kind]:,} {state}" for kind, state in _STATES.items() if kinds[kind]]
    if len(parts) == 1:  # the count would only repeat the total
        parts = [state for kind, state in _STATES.items() if kinds[kind]]
    text = f"{count(kinds.total(), 'keyless lease')} in the cluster"
    if not may_be_sessions:
        return f"{text}{_describe_ttl(report)}."
    text += f" ({', '.join(parts)})"
    if _has_many_keyless_leases(report):
        text += _describe_ttl(report)
    if before := report.previous_keyless_count:
        span, added = duration(report.ended_at - before.at), kinds.total() - before.leases
        if added <= 0:
            return f"{text}. Their number has not grown in {span}."
        text += f", up by {added:,} in {span}"
    return f"{text}. A count that keeps growing is a session leak."


def advise_on_sessions(leak: Verdict, report: Report) -> str:
    """Say what to do about a session leak on this host that gets no step; "" for any other."""
    processes = filter(None, (client.local for client in list_keyless_clients(report, leak)))
    process = next(processes, None)
    if process is None or report.leaked_sessions:
        return ""
    if first_evidence([leak], SessionsIdle):
        return "They are over max_idle_session, so `revoke --sessions` ends them."
    states = [process.get_session_state(lease) for lease in process.leases & {*leak.leases}]
    # A leak that grows always has new sessions, so the older ones decide.
    kept_count = sum(state in STILL_IN_PROGRAM for state in states)
    if kept_count >= MIN_KEYLESS_LEASES or 0 < kept_count == len(states):
        return (
            "The program may still have them, as a pool would. If they have leaked, restart it,"
            f" {RESTART_COST}, or set max_idle_session so that `revoke --sessions` ends them."
        )
    if SessionState.TOO_NEW in states:
        return "They are too new to tell whether they were dropped. Scan again in two minutes."
    if not process.is_go:  # `revoke --pid` finds only a Go client's leases
        return (
            "Only a Go process shows whether it still uses them. If they have leaked, restart it,"
            f" {RESTART_COST}, or run `revoke --sessions`, which asks about the whole cluster's."
        )
    why = "no Session of theirs could be read"  # any cause is on the "Not read" line
    if process.has_never_collected:
        why = "Go's collector has never run in the process"
    return (
        f"They may be in use: {why}. If you know which process leaks, `revoke --sessions --pid PID`"
        " ends its sessions."
    )


def _describe_ttl(report: Report) -> str:
    """Return ", with a TTL of 5m" for the most common TTL, which helps to identify the client."""
    ttls = Counter(filter(None, (session.trace.granted_ttl_s for session in report.sessions)))
    for ttl_s, lease_count in ttls.most_common(1):
        share = "" if lease_count == len(report.sessions) else f"{lease_count:,} "
        return f", {share}with a TTL of {duration(ttl_s)}"
    return ""


def _has_many_keyless_leases(report: Report) -> bool:
    """Return whether the keyless leases outside any finding are numerous enough for a note."""
    if not _has_session_finding(report):
        return len(report.sessions) >= MANY_KEYLESS
    kinds = [session.verdict.kind for session in report.sessions]
    return kinds.count(VerdictKind.EXPIRING) >= MANY_KEYLESS


def may_be_leaked_sessions(report: Report) -> bool:
    """Return whether there is no session finding yet, but enough live keyless leases for one."""
    if _has_session_finding(report):
        return False
    return _count_possible_sessions(report) >= MIN_KEYLESS_TO_NOTE


def _has_session_finding(report: Report) -> bool:
    return any(verdict.kind in SESSION_VERDICTS for verdict in report.findings)


def _count_possible_sessions(report: Report) -> int:
    """
    Count the keyless leases that are kept alive, or may be.

    python-etcd3 and etcd3gw grant a lease for each attempt and let it expire, so some leases are
    always too young to classify. Young leases are not counted if most other leases with the same
    TTL are expiring.
    """
    recipes = (Recipe.PYTHON_ETCD3, Recipe.SINGLE_KEY)
    locks = [lock for lock in report.lock_groups if lock.lock.recipe in recipes]
    unlocked = {ended.key.lease_id for lock in locks for ended in lock.activity.ended}
    # A failed attempt writes no key, so its lease cannot be linked to a lock directly. But it has
    # the same TTL as the lease of that lock's holder. So a holder without keepalives counts as one
    # more expiring lease with that TTL.
    holders = (lock.holder_trace for lock in locks if lock.lock.kind is Kind.LOCK)
    expiring = Counter(trace.granted_ttl_s for trace in holders if trace and not trace.renewals)
    kept, young = Counter[int | None](), Counter[int | None]()
    for session in report.sessions:
        kind, ttl_s = session.verdict.kind, session.trace.granted_ttl_s
        if kind is VerdictKind.IDLE_SESSION:
            kept[ttl_s] += 1
        elif kind is VerdictKind.EXPIRING or session.trace.lease_id in unlocked:
            expiring[ttl_s] += 1
        else:
            young[ttl_s] += 1
    return kept.total() + sum(young[ttl_s] for ttl_s in young if expiring[ttl_s] <= kept[ttl_s])
