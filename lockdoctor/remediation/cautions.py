"""The warnings that a user must see before a write, at the end of a plan or before a prompt."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.formatting import display_name, duration, safe
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.write_policy.reasons import CycleNeedsHow, NeedsHow
from lockdoctor.output.messages.findings import join_names
from lockdoctor.output.status import LEAKED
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

_SHARED_SESSION_ENDS = "If the whole process shares it, every later Lock there fails."
# Before 3.5, Mutex.Lock does not check its own key after it has waited (etcd issue 11456).
_LOSER = (
    "Its pending Lock fails too, but not with Go's client 3.4 or the lock service of etcd 3.4:"
    " restart such a holder."
)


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
        named = "is named like a leader, and " if hold.is_named_like_leader else ""
        yield f"{named}may be {' or '.join(others)}"
    if Doubt.NAME_ONLY in hold.doubts:
        by_name = "is a lock only by its name, and may be a registration"
        yield by_name if hold.hold.has_lease else "has no lease, and may be data"
    yield from (text for doubt, text in _RISK_TEXTS.items() if doubt in hold.doubts)
    keeps_session = target.action is not Action.REVOKE and not target.question
    if hold.queued_for:
        awaited = display_name(hold.queued_for.lock)
        risk = ", and would go on without this lock" if keeps_session else ""
        yield f"may only be stuck behind {awaited}: its session has queued for that lock{risk}"
    if (hold.status == LEAKED or hold.is_in_cycle) and hold.max_hold_s is not None:
        is_over = hold.status == LEAKED or (hold.held_at_least_s or 0.0) >= hold.max_hold_s
        limit = _describe_limit(hold.max_hold_s, hold.limit_source)
        yield f"is {'' if is_over else 'not proven '}over {limit}"
    if (hold.is_in_cycle or hold.is_wait_mutual) and keeps_session:
        yield (
            "is in a cycle of waits. If that is a deadlock, skip this and restart one of its"
            " holders instead, or this one will go on without the lock"
        )
    elif hold.is_wait_mutual and hold.queued_for and hold.queued_for.is_attempt:
        # Each retry writes a new key, and a write is refused if the lease's keys have changed.
        yield (
            "may be retrying that lock, and then its session cannot be ended. For such a deadlock,"
            " skip this and restart one of its holders"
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
    yield from describe_sessions(targets)


def list_effects(targets: Sequence[Target], plan: RevokePlan) -> Iterator[str]:
    """Yield warnings about the effect on clients."""
    if any(target.action is Action.QUARANTINE for target in targets):
        yield (
            f"A quarantined key keeps its place in the queue for {duration(plan.quarantine_s)},"
            " and --undo restores it until then."
        )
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
    has_one_write = len({it.action for it in holders}) == 1 and not any(
        it.question for it in holders
    )
    if has_one_write and not has_several_questions:
        return describe_client_impact(holders[0])
    text = "This stops no process. If a holder is still working, its lock has two holders."
    if any(target.action is not Action.REVOKE and not target.question for target in holders):
        text += " A holder whose lease stays is not notified."
    return text


def _list_ended_sessions(targets: Sequence[Target]) -> list[Target]:
    """Return the targets that end the session of a holder that may still be running."""
    return [
        target
        for target in targets
        if target.action is Action.REVOKE and target.frees_lock and not target.has_exited
    ]


def describe_client_impact(target: Target) -> str:
    """Return a warning about what the action does to the client that owns the target."""
    if not target.approved_holds:
        return (
            "A session that a process reuses has no key between two locks. If you revoke it, every"
            " later Lock there fails."
        )
    if not target.frees_lock:
        return "Removing a waiter frees no lock. Its client may keep waiting, or queue again."
    if target.action is Action.REVOKE:
        return "This stops no process. If the holder is still working, the lock has two holders."
    return "The holder is not notified. If it is still working, the lock has two holders."


def name_session(targets: Sequence[Target]) -> str:
    """Return "session" for a queue-based lock, and "lease" for a single-key lock."""
    holds = (hold for target in targets for hold in target.approved_holds)
    return "session" if any(hold.has_queue for hold in holds) else "lease"


def describe_sessions(targets: Sequence[Target], *, with_hint: bool = True) -> Iterator[str]:
    """
    Yield what the write does to the holders' sessions, or what each write to choose from would do.

    Args:
        with_hint: False if an earlier question has already mentioned --how release.
    """
    names_by_question: dict[NeedsHow, list[str]] = {}
    for target in targets:
        if target.question:
            names_by_question.setdefault(target.question, []).append(format_target_name(target))
    for question, names in names_by_question.items():
        subject = f"{'Each of ' if names[1:] else ''}{format_names(names)}" if targets[1:] else "It"
        yield "\n".join(_describe_choices(subject, question))
    decided = [target for target in targets if not target.question]
    if ended := _list_ended_sessions(decided):
        yield _describe_session_end(ended, is_named=len(targets) > 1, with_hint=with_hint)
    elif kept := [it for it in decided if it.action is Action.RELEASE and it.lease_id]:
        yield f"{'Each' if kept[1:] else 'Its'} {name_session(kept)} stays open."


def _describe_choices(subject: str, question: NeedsHow) -> Iterator[str]:
    """Yield each write that a person may choose, with what goes wrong if it is the wrong one."""
    is_cycle = isinstance(question, CycleNeedsHow)
    if is_cycle:
        yield f"{subject} is in a cycle of waits, where a leak and a deadlock look the same:"
    else:
        yield f"{subject} may be held by a leader, so neither write is the default:"
    harm = (
        "If it is a deadlock, the holder goes on without the lock."
        if is_cycle
        else "A leader is not notified, so there are two until you restart it."
    )
    yield f"- {question.words[Action.RELEASE]}: Delete only its key. {harm}"
    if question.may_revoke:
        ending = _SHARED_SESSION_ENDS if not is_cycle else f"{_SHARED_SESSION_ENDS} {_LOSER}"
        yield f"- {question.words[Action.REVOKE]}: End its session. {ending}"
    else:
        yield "Its lease has other keys. To end the session, skip this and restart the holder."


def may_suggest_release(targets: Sequence[Target]) -> bool:
    """Return whether to mention --how release for the sessions that these targets end."""
    # Not for a deadlock: its client would continue as if it held both locks. Nor if it would leave
    # a companion key.
    ended = _list_ended_sessions(targets)
    return bool(ended) and not any(it.others or it.is_session_shared for it in ended)


def _describe_session_end(ended: Sequence[Target], *, is_named: bool, with_hint: bool) -> str:
    """Describe how a revoke affects the holders. With `is_named`, there are several targets."""
    shared = [format_target_name(target) for target in ended if target.is_session_shared]
    noun = name_session(ended)
    if shared:
        whose = f"The holder's {noun}"
        if is_named:
            whose = f"{'Each' if shared[1:] else 'The'} {noun} that holds {join_names(shared)}"
        call = "write" if noun == "lease" else "Lock"
        return f"{whose} is shared. Revoking ends it, and every later {call} on it fails."
    # Among several targets, "this" could be read as including a lock whose lease stays.
    which, whose = ("Each revoke", "its") if is_named else ("This", "the")
    end = f"{which} also ends {whose} holder's etcd {noun}."
    if may_suggest_release(ended):
        hint = " If the holder needs it for other locks, use --how release."
        return end + hint if with_hint else end
    if any(target.guarded for target in ended):  # it waits in a cycle
        return f"{end} {_SHARED_SESSION_ENDS} {_LOSER}"
    return f"{end} If the process reuses that {noun}, every later Lock fails."
