"""
What a user must know before a write, in a plan or in a question.

We do not know whether a holder is notified, steps down, panics or carries on. So each sentence is
true of every client, and the manual says what particular ones do.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.evidence.processes import describe_dropped
from lockdoctor.core.formatting import brief_name, count, display_name, duration, safe
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.write_policy.reasons import NotOverLimit
from lockdoctor.output.messages.findings import HOW_TO_TELL, RECENTLY_WAITED, join_names
from lockdoctor.output.status import LEAKED
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import ApprovedHold, Doubt, RevokePlan, Target

MAX_NAMES = 10

TWO_HOLDERS = "If the holder is still working, the lock has two holders."
ANY_TWO_HOLDERS = "If a holder is still working, its lock has two holders."
RESTART_IF_NEEDED = "If the process opens no other, or its job carries on, restart it."
BOTH_JOBS_RUN = "If it is a deadlock, both jobs then run at once."
LOOKS_DROPPED = (
    "A job that releases by the lease's ID or context, or locks for life, looks the same."
)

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
    Doubt.JUST_UNBLOCKED: RECENTLY_WAITED,
    Doubt.STILL_WORKING: (
        "It may still be in use: its client may be paused, cut off, or one that never renews."
    ),
}


def list_holders(targets: Sequence[Target], *, is_alone: bool = True) -> Iterator[str]:
    """Name each known process once. With `is_alone`, no other target is on the screen."""
    by_process = defaultdict(list)
    for target in targets:
        if target.process:
            by_process[safe(target.process)].append(target)
    for process, own in by_process.items():
        yield f"Holder: {process}" if is_alone else f"Holder of {_name_targets(own)}: {process}"


def list_dropped(targets: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Say which holders have dropped their Session. Only the plan's first one gets the caution."""
    dropped = [target for target in targets if target.is_dropped and target.frees_lock]
    if not dropped:
        return
    names = _name_targets(dropped)
    subject = f"Each holder of {names}" if dropped[1:] else f"The holder of {names}"
    if not targets[1:]:
        subject = safe(dropped[0].process or subject)
    yield f"{subject} {describe_dropped(holds_lock=True)}"
    planned = (*plan.targets, *plan.offered)
    if dropped[0] is next(it for it in planned if it.is_dropped and it.frees_lock):
        yield LOOKS_DROPPED


def list_process_facts(targets: Sequence[Target]) -> Iterator[str]:
    """Yield each log of the targets' processes once, and warn if one would get its lock again."""
    logs = {log: safe(target.process or "") for target in targets for log in target.logs}
    has_one_process = len(set(logs.values())) == 1
    for log, process in logs.items():
        yield f"Log: {log}" if has_one_process else f"Log of {process}: {log}"
    for target in targets:
        if target.own_waiters:
            waiters = f"{target.own_waiters:,} waiters" if target.own_waiters > 1 else "waiter"
            name = format_target_name(target)
            yield f"The holder of {name} also has the next {waiters}, so it gets the lock again."


def _name_targets(targets: Sequence[Target]) -> str:
    names = [format_target_name(target) for target in targets if target.approved_holds]
    keyless = len(targets) - len(names)
    return format_names([*names, count(keyless, "keyless lease")] if keyless else names)


def format_names(names: Sequence[str]) -> str:
    """List up to MAX_NAMES names, and count the rest."""
    more = f" and {len(names) - MAX_NAMES:,} more" if names[MAX_NAMES:] else ""
    return ", ".join(names[:MAX_NAMES]) + more


def list_healthy_uses(targets: Sequence[Target]) -> Iterator[str]:
    """Yield what most suspects have in common, which a plan says once, before any question."""
    holds = [hold for target in targets for hold in target.approved_holds]
    doubts = {doubt for hold in holds for doubt in hold.doubts}
    if uses := [text for doubt, text in _HEALTHY_USES.items() if doubt in doubts]:
        text = f"{'A holder' if holds[1:] else 'It'} may be {' or '.join(uses)}."
        yield f"{text} {HOW_TO_TELL}" if Doubt.LONG_JOB in doubts else text


def list_doubts(targets: Sequence[Target], *, is_alone: bool = True) -> Iterator[str]:
    """
    Yield what sets each hold apart: at most one doubt about its kind, and one about its use.

    Each sentence comes once, after the names of its locks unless only one lock is on the screen.
    """
    holds = [(hold, target) for target in targets for hold in target.approved_holds]
    names = defaultdict(list)
    for hold, target in holds:
        for doubts in (_list_kind_doubts(hold), _list_use_doubts(hold, target)):
            if sentence := next(doubts, None):
                names[sentence].append(display_name(hold.lock.name))
    for sentence, own in names.items():
        yield sentence if is_alone and not holds[1:] else f"{format_names(own)}: {sentence}"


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
        return f"It is in a cycle of waits with {join_names(others)}."
    if not target.cycle:
        return ""
    if any(hold.status == "deadlock" for hold in target.approved_holds):
        return "It is in a cycle of waits."
    unchecked = target.unchecked_cycle
    return unchecked.sentence() if unchecked else "It may be in a cycle of waits."


def _list_partners(target: Target) -> list[str]:
    return sorted(brief_name(name) for name, key in target.cycle.items() if key not in target.holds)


def list_effects(targets: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Yield what the writes do to their clients, with each kind of write once."""
    holders = [target for target in targets if target.frees_lock]
    has_one_write = len({target.action for target in holders}) == 1
    if holders and has_one_write:
        yield _describe_write(holders, plan)
    elif holders:
        ends = any(target.action is Action.REVOKE for target in holders)
        yield ("Each revoke also ends its session. " if ends else "") + ANY_TWO_HOLDERS
    if any(target.approved_holds and not target.frees_lock for target in targets):
        yield "Removing a waiter frees no lock. Its client may keep waiting, or queue again."
    if keyless := [it for it in targets if not (it.approved_holds or it.is_dropped)]:
        # The selected ones gave up on a lock and stayed open, or are over max_idle_session.
        may_be_pool = keyless[1:] and any(target.needs_answer for target in keyless)
        yield ("They may be a pool. " if may_be_pool else "") + _describe_keyless(keyless)


def _describe_write(holders: Sequence[Target], plan: RevokePlan) -> str:
    """Describe a write that frees locks, and what goes wrong if they are still in use."""
    first, noun = holders[0], name_session(holders)
    its = "each holder's" if holders[1:] else "its"
    # Warn even if the holder has exited: its child process may still be working, as with `etcdctl
    # lock NAME COMMAND`.
    harm = ANY_TWO_HOLDERS if holders[1:] else TWO_HOLDERS
    is_in_cycle = any(target.cycle for target in holders)
    if first.action is Action.QUARANTINE:
        text = f"This deletes only {its} key, after {duration(plan.quarantine_s)}."
        return f"{text} {BOTH_JOBS_RUN if is_in_cycle else f'--undo keeps it until then. {harm}'}"
    if first.action is Action.RELEASE:
        return f"This deletes only {its} key. {BOTH_JOBS_RUN if is_in_cycle else harm}"
    is_shared = any(target.is_session_shared for target in holders)
    if is_shared or is_in_cycle or first.follows_waits:
        end = f"This ends {its} {'shared ' if is_shared else ''}{noun}. {RESTART_IF_NEEDED}"
        return end if is_in_cycle else f"{end} {harm}"
    # A shared session's very first hold looks like the only one that it will ever have.
    is_first_hold = any(it.needs_proof and not it.has_exited for it in holders)
    hint = " If the process needs it for other locks, use --how release." if is_first_hold else ""
    return f"This also ends {its} {noun}.{hint} {harm}"


def _describe_keyless(targets: Sequence[Target]) -> str:
    if not targets[1:]:
        return "If its process still uses this session, it will need a restart."
    if len({target.process for target in targets}) == 1 and targets[0].process:
        return "If the process still uses one of these sessions, it will need a restart."
    return (
        "A keyless lease may be another service's idle session, and that service would then need a"
        " restart. Use --pid to select only one process's leases."
    )


def name_session(targets: Sequence[Target]) -> str:
    """Return "session" for a queue-based lock, and "lease" for a single-key lock."""
    holds = (hold for target in targets for hold in target.approved_holds)
    return "session" if any(hold.has_queue for hold in holds) else "lease"
