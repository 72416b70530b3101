"""The warnings that a user must see before a write, at the end of a plan or before a prompt."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.formatting import display_name, duration, safe
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.recipes.companions import list_possible_companions
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS
from lockdoctor.output.messages.findings import join_names
from lockdoctor.output.status import LEAKED
from lockdoctor.remediation.plan.journal_entry import list_unrestorable
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import ApprovedHold, Doubt, RevokePlan, Target

MAX_NAMES = 10

_DOUBT_TEXTS = {
    Doubt.LEADER: "a healthy leader",
    Doubt.LONG_JOB: "a long job",
    Doubt.NOT_A_LOCK: "another kind of key",
}

_RISK_TEXTS = {
    Doubt.SHORT_HOLDS_ONLY: (
        "is a lock only by how such keys come and go, and may be a registration"
    ),
    Doubt.MAY_HAVE_WAITED: "may be a key in a queue, so its age may include waiting",
    Doubt.JUST_UNBLOCKED: (
        "may be in use again: its holder was stuck behind another lock until recently"
    ),
    Doubt.STILL_WORKING: (
        "may still be in use: its client may be paused, cut off, or one that never renews"
    ),
}


def list_holders(targets: Sequence[Target]) -> Iterator[str]:
    """Name each target's process, if known, and warn if that process would get the lock again."""
    for target in targets:
        if target.process:
            is_clear = len(targets) == 1 and target.approved_holds
            label = "Holder" if is_clear else f"Holder of {format_target_name(target)}"
            yield f"{label}: {safe(target.process)}"
            yield from (f"Log: {log}" for log in target.logs)
        if target.own_waiters:
            waiters = f"{target.own_waiters:,} waiters" if target.own_waiters > 1 else "waiter"
            yield f"That process also has the next {waiters}, so it will get the lock again."


def list_doubts(targets: Sequence[Target]) -> Iterator[str]:
    """Yield one sentence for each doubt or exceeded limit, naming the locks that it applies to."""
    holds = [(hold, target) for target in targets for hold in target.approved_holds]
    by_text: dict[str, list[str]] = {}
    for hold, target in holds:
        for text in _describe_doubts(hold, target):
            by_text.setdefault(text, []).append(display_name(hold.lock.name))
    for text, names in by_text.items():
        subject = format_names(names) if holds[1:] else "It"
        yield (f"{'Each of ' if names[1:] else ''}{subject} {text}.")


def format_names(names: Sequence[str]) -> str:
    """List up to MAX_NAMES names, and count the rest."""
    more = f" and {len(names) - MAX_NAMES:,} more" if names[MAX_NAMES:] else ""
    return ", ".join(names[:MAX_NAMES]) + more


def _describe_doubts(hold: ApprovedHold, target: Target) -> Iterator[str]:
    """Yield each doubt about a hold, as the predicate of a sentence."""
    if others := [text for doubt, text in _DOUBT_TEXTS.items() if doubt in hold.doubts]:
        named = "is named like a leader, and " if hold.is_presumed_leader else ""
        yield f"{named}may be {' or '.join(others)}"
    if target.is_session_shared and target.action is Action.RELEASE:
        yield f"is on a shared {name_session([target])}, so only its key is deleted"
    elif target.replaces_revoke:
        yield "could not be checked for a shared session, so only its key is deleted"
    if Doubt.NAME_ONLY in hold.doubts:
        by_name = "is a lock only by its name, and may be a registration"
        yield by_name if hold.hold.has_lease else "has no lease, and may be data"
    yield from (text for doubt, text in _RISK_TEXTS.items() if doubt in hold.doubts)
    if hold.queued_for:
        awaited = display_name(hold.queued_for.lock)
        risk = "" if target.action is Action.REVOKE else ", and would go on without this lock"
        yield f"may only be waiting: its holder has queued for {awaited}{risk}"
    if (hold.status == LEAKED or hold.is_in_cycle) and hold.max_hold_s is not None:
        is_over = hold.status == LEAKED or (hold.held_at_least_s or 0.0) >= hold.max_hold_s
        limit = _describe_limit(hold.max_hold_s, hold.limit_source)
        yield f"is {'' if is_over else 'not proven '}over {limit}"
    if hold.is_in_cycle and target.action is not Action.REVOKE:
        yield (
            "is in a cycle of waits. If that is a deadlock, skip this and restart its holder"
            " instead, or the holder will go on without the lock"
        )
    if Doubt.FOREIGN_LIMIT in hold.doubts:
        yield "may be healthy: the config file may be for another cluster"
    if Doubt.LEAKS_AGAIN in hold.doubts:
        yield "may leak again until the code is fixed"


def _describe_limit(limit_s: float, source: LimitSource | None) -> str:
    text = f"its limit of {duration(limit_s)}"
    if source is None:
        return text
    text += f" from {source.setting}"
    if source.overridden_s and source.overridden_s > limit_s:
        text += f", which overrides the {duration(source.overridden_s)} from {source.overridden}"
    return text


def list_warnings(targets: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Yield the effects of a write, and then what it does to the holders' sessions."""
    yield from list_effects(targets, plan)
    if ended := list_ended_sessions(targets):
        yield describe_session_end(ended, is_named=len(targets) > 1)


def list_effects(targets: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Yield warnings about the effect on clients, and about values too large to restore."""
    if any(target.action is Action.QUARANTINE for target in targets):
        yield (
            f"A quarantined key keeps its place in the queue for {duration(plan.quarantine_s)},"
            " and --undo restores it until then."
        )
    if cut := [key for target in targets for key in list_unrestorable(target.affected_keys)]:
        names = join_names([display_name(key.key) for key in cut])
        values = "their values do" if cut[1:] else "its value does"
        yield f"Once deleted, {names} cannot be restored: {values} not fit in the journal."
    # Warn even if the holder has exited: its child process may still be working, as with `etcdctl
    # lock NAME COMMAND`.
    if any(target.frees_lock for target in targets):
        yield _describe_impact_on_holders(plan)
    others = (target for target in targets if not target.frees_lock)
    yield from dict.fromkeys(map(describe_client_impact, others))


def _describe_impact_on_holders(plan: RevokePlan) -> str:
    """Return one warning for all of a plan's holders, which may be freed in different ways."""
    holders = [target for target in (*plan.targets, *plan.offered) if target.frees_lock]
    has_several_questions = plan.offered and holders[1:]
    if len({target.action for target in holders}) == 1 and not has_several_questions:
        return describe_client_impact(holders[0])
    text = "This stops no process. If a holder is still working, its lock has two holders."
    if any(target.action is not Action.REVOKE for target in holders):
        text += " A holder whose lease stays is not notified."
    return text


def list_ended_sessions(targets: Sequence[Target]) -> list[Target]:
    """Return the targets that end the session of a holder that may still be running."""
    return [
        target
        for target in targets
        if target.action is Action.REVOKE and target.frees_lock and not target.has_exited
    ]


def describe_client_impact(target: Target) -> str:
    """Return a warning about what the action does to the client that owns the target."""
    if not target.approved_holds:
        return "If a keyless lease is still in use, its client's session ends."
    if not target.frees_lock:
        return "Removing a waiter frees no lock. Its client may keep waiting, or queue again."
    if target.action is Action.REVOKE:
        return "This stops no process. If the holder is still working, the lock has two holders."
    return "The holder is not notified. If it is still working, the lock has two holders."


def name_session(targets: Sequence[Target]) -> str:
    """Return "session" for a queue-based lock, and "lease" for a single-key lock."""
    holds = (hold for target in targets for hold in target.approved_holds)
    return "session" if any(hold.has_queue for hold in holds) else "lease"


def _has_companion(target: Target) -> bool:
    """Return whether the lease has a second key of the same hold, such as etcd3-py's counter."""
    companions = {key for hold in target.holds for key in list_possible_companions(hold)}
    return any(other.key in companions for other in target.others)


def may_suggest_release(ended: Sequence[Target]) -> bool:
    """Return whether to mention --how release for sessions that are not known to be shared."""
    # Do not suggest it for a deadlock. The session would survive, and its client would continue as
    # if it held both locks. Nor suggest it if it would leave a companion key.
    return bool(ended) and not any(
        target.is_session_shared or target.verdict in DEADLOCK_VERDICTS or _has_companion(target)
        for target in ended
    )


def describe_session_end(ended: Sequence[Target], *, is_named: bool, with_hint: bool = True) -> str:
    """
    Describe how revoking the holders' leases affects their sessions.

    With `is_named`, there are several targets, so a shared session is named by its locks.
    Without `with_hint`, an earlier question has already mentioned --how release.
    """
    shared = [format_target_name(target) for target in ended if target.is_session_shared]
    noun = name_session(ended)
    if not shared:
        # Among several targets, "this" could be read as including a lock whose lease stays.
        which, whose = ("Each revoke", "its") if is_named else ("This", "the")
        end = f"{which} also ends {whose} holder's etcd {noun}."
        if not may_suggest_release(ended):
            return f"{end} If the process reuses that {noun}, every later Lock fails."
        hint = " If the holder needs it for other locks, use --how release."
        return end + hint if with_hint else end
    whose = f"The holder's {noun}"
    if is_named:
        whose = f"{'Each' if shared[1:] else 'The'} {noun} that holds {join_names(shared)}"
    call = "write" if noun == "lease" else "Lock"
    return f"{whose} is shared. Revoking ends it, and every later {call} on it fails."
