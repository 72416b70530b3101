"""
What a user must know before a write, in a plan or in a question.

We do not know whether a holder is notified, steps down, panics or carries on. So each sentence is
true of every client, and the manual says what particular ones do.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.formatting import brief_name, count, display_name, duration
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.report.code_list import MAX_STACK_FRAMES
from lockdoctor.core.write_policy.facts import Role
from lockdoctor.core.write_policy.reasons import NotOverLimit
from lockdoctor.output.messages.holder_facts import describe_holder_state
from lockdoctor.output.status import LEAKED
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import ApprovedHold, Doubt, RevokePlan, Target

MAX_NAMES = 10
MAX_PARTNERS = 2

TWO_HOLDERS = "If the holder is still working, the lock has two holders."
BOTH_JOBS_RUN = "In a real deadlock, both jobs would run at once."
STOPS_HALFWAY = (
    "In a deadlock, end one job. It stops halfway, and what it has written stays, so choose one"
    " that has written nothing or is retried. Fewer keys does not mean safer."
)
LOOKS_DROPPED = (
    "A dropped lock cannot be unlocked, but may be held for life or until a context ends."
)
RESTART = "If the process opens no new one, restart it and lose its other work."
MAY_NEED_SESSION = "If the process needs it for other locks, use --how release."
FOR_DEADLOCK = "Try the other locks, or restart a holder and lose its work."
SAID_ONCE = frozenset({STOPS_HALFWAY, LOOKS_DROPPED, RESTART, MAY_NEED_SESSION, FOR_DEADLOCK})
"""Shown only once in a dialog. Without TWO_HOLDERS, "deletes only its key" would sound harmless."""

_MARKS = {
    **dict.fromkeys((Role.WAIT, Role.SELF_WAIT), " (waiting)"),
    **dict.fromkeys((Role.HOLD, Role.HEALTHY_HOLD), " (holds its lock)"),
    Role.LEADER: " (leads)",
}

_HEALTHY_USES = {Doubt.LEADER: "a healthy leader", Doubt.LONG_JOB: "a long job"}

_KIND_DOUBTS = {
    Doubt.NAME_ONLY: "It is a lock only by its name, and may be a registration.",
    Doubt.SHORT_HOLDS_ONLY: (
        "It is a lock only by how such keys come and go, and may be a registration."
    ),
    Doubt.NOT_A_LOCK: "It may be another kind of key.",
    Doubt.FOREIGN_LIMIT: "It may be healthy: the config file may be for another cluster.",
}

_USE_DOUBTS = {
    Doubt.MAY_HAVE_WAITED: "It may be a key in a queue, so its age may include waiting.",
    Doubt.JUST_UNBLOCKED: "Its session recently waited for another lock.",
    Doubt.STILL_WORKING: (
        "It may still be in use: its client may be paused, cut off, or one that never renews."
    ),
}


def list_holders(targets: Sequence[Target], *, is_alone: bool = True) -> Iterator[str]:
    """Name each known process once, with its logs. With `is_alone`, no other target is shown."""
    by_holder = defaultdict(list)
    for target in targets:
        if holder := describe_holder(target):
            by_holder[holder].append(target)
    for holder, own in by_holder.items():
        yield f"Holder: {holder}" if is_alone else f"Holder of {name_targets(own)}: {holder}"
        yield from list_logs(own[0])


def describe_holder(target: Target) -> str:
    """Name a target's process, and any that only have its lease's ID; "" if none is known."""
    names = format_names(target.candidates, MAX_PARTNERS)
    candidates = f"perhaps {names}, which may only be waiting" if names else ""
    return "; ".join(filter(None, (target.process, candidates)))


def list_logs(target: Target) -> list[str]:
    return [f"Log: {log}" for log in target.logs]


def list_facts(
    targets: Sequence[Target], *, is_alone: bool = True, max_frames: int = MAX_STACK_FRAMES
) -> Iterator[str]:
    """Yield what the goroutines of each holder are doing, in the words of the scan."""
    holds = [hold for target in targets for hold in target.approved_holds]
    facts = ((hold, describe_holder_state(hold.holder_state, max_frames)) for hold in holds)
    return _name_locks(facts, needs_names=not is_alone or len(holds) > 1)


def _name_locks(
    sentences: Iterable[tuple[ApprovedHold, str]], *, needs_names: bool
) -> Iterator[str]:
    """Yield each sentence once, after the names of the locks that it is about."""
    names = defaultdict(list)
    for hold, sentence in sentences:
        if sentence:
            names[sentence].append(display_name(hold.lock.name))
    for sentence, own in names.items():
        yield f"{format_names(own)}: {sentence}" if needs_names else sentence


def describe_key(key: bytes, role: Role) -> str:
    """Return a key's name, and what its session does with it."""
    return display_name(key) + _MARKS.get(role, "")


def name_targets(targets: Sequence[Target]) -> str:
    """List the targets' locks, and count the keyless leases."""
    names = [format_target_name(target) for target in targets if target.approved_holds]
    keyless = len(targets) - len(names)
    return format_names([*names, count(keyless, "keyless lease")] if keyless else names)


def format_names(names: Sequence[str], limit: int = MAX_NAMES) -> str:
    """List the first names, and count the rest."""
    more = f" and {len(names) - limit:,} more" if len(names) > limit else ""
    return ", ".join(names[:limit]) + more


def list_healthy_uses(targets: Sequence[Target]) -> Iterator[str]:
    """Yield what most suspects have in common, which a plan says once, before any question."""
    holds = [hold for target in targets for hold in target.approved_holds]
    # A fact's own caution is more exact.
    doubts = {doubt for hold in holds if not _find_caution(hold) for doubt in hold.doubts}
    if uses := [text for doubt, text in _HEALTHY_USES.items() if doubt in doubts]:
        text = f"{'A holder' if len(holds) > 1 else 'It'} may be {' or '.join(uses)}."
        check = " Check the holder's log for progress, though a job can be quiet."
        yield text + check if Doubt.LONG_JOB in doubts else text


def list_doubts(
    targets: Sequence[Target], *, is_alone: bool = True, has_room: bool = True
) -> Iterator[str]:
    """
    Yield the caution for each holder's fact, and one doubt each about a hold's kind and use.

    Each doubt comes once, after the names of its locks unless only one lock is on the screen.

    Args:
        has_room: False beside a choice of writes, which has cautions of its own. That of a dropped
            lock stays, since a healthy leader drops its Session too.
    """
    holds = [(hold, target) for target in targets for hold in target.approved_holds]
    sentences = []
    for hold, target in holds:
        doubts = next(_list_kind_doubts(hold), ""), next(_list_use_doubts(hold, target), "")
        own = (*(doubts if has_room else ()), _describe_own_waiters(target))
        sentences += [(hold, sentence) for sentence in own]
    cautions = dict.fromkeys(_find_caution(hold) for hold, _ in holds)
    yield from (text for text in cautions if text == LOOKS_DROPPED or (text and has_room))
    yield from _name_locks(sentences, needs_names=not is_alone or len(holds) > 1)


def _find_caution(hold: ApprovedHold) -> str:
    """Return what else a holder's fact can mean; "" if it points to no diagnosis."""
    state = hold.holder_state
    if state is None:
        return ""
    if state.is_probable_leak:
        return LOOKS_DROPPED
    if state.is_possible_hang:
        return "A slow job looks the same as a hang."
    return "A healthy job runs, but so does a retry loop." if state.is_running else ""


def _describe_own_waiters(target: Target) -> str:
    if not target.own_waiters:
        return ""
    waiters = f"{target.own_waiters:,} waiters" if target.own_waiters > 1 else "waiter"
    return f"This unblocks the next {waiters}, in the same process as the holder."


def _list_kind_doubts(hold: ApprovedHold) -> Iterator[str]:
    """Yield why a key may not be a job's lock at all, the worst mistake first."""
    if Doubt.NAME_ONLY in hold.doubts and not hold.hold.has_lease:
        yield "It has no lease, and may be data."
    if hold.is_named_like_leader:
        yield "It is named like a leader."
    yield from (text for doubt, text in _KIND_DOUBTS.items() if doubt in hold.doubts)
    if Doubt.LEAKS_AGAIN in hold.doubts:
        yield "It may leak again until the code is fixed."


def _list_use_doubts(hold: ApprovedHold, target: Target) -> Iterator[str]:
    """Yield why a lock may still be in use, the strongest reason first."""
    limit_s = hold.max_hold_s if hold.is_holder else None
    is_over = hold.status == LEAKED or (hold.held_at_least_s or 0.0) >= (limit_s or 0.0)
    if limit_s is not None and not is_over:
        yield NotOverLimit(limit_s).sentence()
    if hold.queued_for and not _list_partners(target):
        awaited = brief_name(hold.queued_for.lock)
        yield f"Its session also queues for {awaited}, so the holder may only be waiting."
    yield from (text for doubt, text in _USE_DOUBTS.items() if doubt in hold.doubts)
    if limit_s is not None and (hold.status == LEAKED or target.cycle):
        yield f"It is over {_describe_limit(limit_s, hold.limit_source)}."


def _describe_limit(limit_s: float, source: LimitSource | None) -> str:
    text = f"its limit of {duration(limit_s)}"
    if source is None:
        return text
    text += f" from {source.setting}"
    if source.overridden_s and source.overridden_s > limit_s:
        text += f", which overrides the {duration(source.overridden_s)} from {source.overridden}"
    return text


def describe_cycle(target: Target) -> str:
    """Return the sentence that names the other locks of a target's cycle, if it is in one."""
    if others := _list_partners(target):
        return f"It is in a cycle of waits with {format_names(others, MAX_PARTNERS)}."
    if not target.cycle:
        return ""
    if any(hold.status == "deadlock" for hold in target.approved_holds):
        return "It is in a cycle of waits."
    unchecked = target.unchecked_cycle
    return unchecked.sentence() if unchecked else "It may be in a cycle of waits."


def _list_partners(target: Target) -> list[str]:
    return sorted(brief_name(name) for name, key in target.cycle.items() if key not in target.holds)


def list_effects(targets: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Yield the sentences on what the writes do to their clients, with each kind of write once."""
    if holders := [target for target in targets if target.frees_lock]:
        yield from _describe_write(holders, plan)
        # Warn even if the holder has exited: its child process may still be working, as with
        # `etcdctl lock NAME COMMAND`.
        if any(not target.cycle for target in holders):
            yield TWO_HOLDERS
        if any(target.cycle and target.action is not Action.REVOKE for target in holders):
            yield BOTH_JOBS_RUN
    if any(target.approved_holds and not target.frees_lock for target in targets):
        yield "Removing a waiter frees no lock. Its client may keep waiting, or queue again."
    if keyless := [
        target for target in targets if not (target.approved_holds or target.is_dropped)
    ]:
        yield _describe_keyless(keyless)


def _describe_write(holders: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Describe a write that frees locks."""
    first, noun = holders[0], name_session(holders)
    its = "each holder's" if len(holders) > 1 else "its"
    is_shared = any(target.is_session_shared for target in holders)
    if len({target.action for target in holders}) > 1:
        yield "Each revoke also ends its session."
    elif first.action is Action.QUARANTINE:
        yield f"This deletes only {its} key, after {duration(plan.quarantine_s)}."
        if not first.cycle:  # a cycle's own cautions leave no room
            yield "--undo keeps it until then."
    elif first.action is Action.RELEASE:
        yield f"This deletes only {its} key."
    elif is_shared or first.follows_waits or any(target.cycle for target in holders):
        yield f"This ends {its} {'shared ' if is_shared else ''}{noun}."
        yield RESTART
    else:
        yield f"This also ends {its} {noun}."
        # A shared session's very first hold looks like the only one that it will ever have.
        if any(target.needs_proof and not target.has_exited for target in holders):
            yield MAY_NEED_SESSION


def _describe_keyless(targets: Sequence[Target]) -> str:
    if len(targets) <= 1:
        return "If its process still uses it, it will need a restart."
    if len({target.process for target in targets}) == 1 and targets[0].process:
        return "If it still uses one, it will need a restart."
    # The selected ones gave up on a lock and stayed open, or are over max_idle_session.
    pool = "They may be a pool. " if any(target.needs_answer for target in targets) else ""
    return (
        f"{pool}A keyless lease may be another service's idle session, and that service would then"
        " need a restart. Use --pid to select only one process's leases."
    )


def name_session(targets: Sequence[Target]) -> str:
    """Return "session" for a queue-based lock, and "lease" for a single-key lock."""
    holds = (hold for target in targets for hold in target.approved_holds)
    return "session" if any(hold.has_queue for hold in holds) else "lease"
