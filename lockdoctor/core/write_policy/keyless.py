"""The risks of revoking a keyless lease. `SESSION_RULES` in rules.py lists what follows."""

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.write_policy import reasons
from lockdoctor.core.write_policy.facts import Facts, find_scope
from lockdoctor.core.write_policy.reasons import Risk, SpareCause
from lockdoctor.core.write_policy.request import Caller, Request, Scope

SPARED_BY_MEMORY = frozendict(
    {
        SessionState.KEPT: SpareCause.KEPT,
        SessionState.UNREAD: SpareCause.UNREAD,
        SessionState.TOO_NEW: SpareCause.TOO_NEW,
        SessionState.ID_KEPT: SpareCause.ID_KEPT,
        SessionState.NOT_KNOWN: SpareCause.NOT_DROPPED,
    }
)


def session_of_another_process(facts: Facts, request: Request) -> Risk:
    """`--pid` is given, and its process does not keep the lease alive."""
    is_other = request.pids and facts.pid not in request.pids
    return reasons.NotFlagged(facts.verdict) if is_other else None


def session_in_use(facts: Facts, _: Request) -> Risk:
    """The lease is older than the command, which saw a key on it under any prefix."""
    return _spare(facts, SpareCause.IN_USE) if facts.was_in_use else None


def session_not_dropped(facts: Facts, request: Request) -> Risk:
    """
    The lease is not over `max_idle_session`, and its Go process may still use it.

    A script ignores all but a Session that has survived, or could not be read in time. Memory is
    otherwise only for a person.
    """
    state = facts.session_state
    is_ignored = request.caller is not Caller.PROMPT and not state.may_have_survived
    if is_ignored or facts.is_over_idle_limit:
        return None
    # A plain KeepAlive has no Session. The step for dropped sessions must not end its lease, but a
    # person who names a process that leaks only such leases is asked about them.
    if state is SessionState.NOT_KNOWN and not facts.is_beside_dropped:
        return None
    return _spare(facts, SPARED_BY_MEMORY[state]) if state in SPARED_BY_MEMORY else None


def session_without_leak(facts: Facts, request: Request) -> Risk:
    """
    No session leak was found, so the lease may belong to a pool, or to a process between two locks.

    With --pid, a prompt needs no leak, because sessions stop leaking, and look like a pool, as soon
    as the lock that they waited for is freed.
    """
    if facts.has_session_leak or (request.pids and request.may_ask):
        return None
    return reasons.NotFlagged(facts.verdict)


def session_not_abandoned(facts: Facts, request: Request) -> Risk:
    """
    Sessions are leaking, but this one is not over `max_idle_session`. A pool can look the same.

    A prompt plans the sessions that gave up on a lock and stayed open, apart from the rest.
    --sessions also needs the leak to be likely.
    """
    is_sure = facts.is_leak_likely or find_scope(facts, request) is Scope.NAME
    is_idle = facts.is_over_idle_limit or (facts.is_abandoned and request.caller is Caller.PROMPT)
    is_leaked = facts.is_in_session_leak and is_idle and is_sure
    return None if is_leaked else reasons.NotFlagged(facts.verdict)


def use_unseen(facts: Facts, request: Request) -> Risk:
    """
    The watch missed writes, and the session is neither abandoned nor, at a prompt, dropped.

    A session that locks for 10ms every 2s is keyless in every sample.
    """
    is_dropped = facts.session_state is SessionState.DROPPED and request.caller is Caller.PROMPT
    is_unseen = facts.has_missed_writes and not (facts.is_abandoned or is_dropped)
    return _spare(facts, SpareCause.UNWATCHED) if is_unseen else None


def _spare(facts: Facts, why: SpareCause) -> Risk:
    return reasons.SessionSpared(facts.verdict, why=why)
