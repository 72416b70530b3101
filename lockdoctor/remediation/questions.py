"""
The questions that `revoke` asks about a plan.

A question has at most six lines at 100 columns, besides its list of keys and the line for the
answer. What applies to several questions is in the plan above them.
"""

import textwrap
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from lockdoctor.core.formatting import (
    count,
    display_name,
    duration,
    lease_name,
    lower_bound,
    printable,
    safe,
)
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.write_policy.facts import Role
from lockdoctor.core.write_policy.reasons import CycleNeedsHow, NeedsHow
from lockdoctor.output.terminal.table import list_shared_directories
from lockdoctor.remediation.cautions import (
    BOTH_JOBS_RUN,
    RESTART_IF_NEEDED,
    describe_cycle,
    list_doubts,
    list_dropped,
    list_effects,
    list_holders,
)
from lockdoctor.remediation.messages import target_status
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import RevokePlan, Target
from lockdoctor.runtime.terminal import terminal_width

MAX_ANSWER_LENGTH = 60
"""The longest name that the user is asked to type. Beyond it, a lease ID or a number is used."""

SKIP_WORDS, QUIT_WORDS = ("", "n", "no"), ("q", "quit")

_MARKS = {
    **dict.fromkeys((Role.WAIT, Role.SELF_WAIT), " (waiting)"),
    **dict.fromkeys((Role.HOLD, Role.HEALTHY_HOLD), " (holds its lock)"),
    Role.LEADER: " (leads)",
}

type EndSession = Callable[[bytes], str | None]
"""Returns the command that ends the session of a named lock, if there is one."""


class Question(NamedTuple):
    """A prompt, and the answers that count as confirmation."""

    prompt: str
    answer: str
    short_answers: Sequence[str] = ()
    """Other accepted answers: the name as the plan's table shows it, without the common prefix."""
    revoke_answer: str = ""
    """The answer that confirms a target's alternative instead, if the question offers that."""


def group_targets(plan: RevokePlan) -> list[Sequence[Target]]:
    """
    Return the targets of each question: the selected ones together, then each offered lock.

    A selected lock in a cycle gets its own question too, so that one answer frees only one of them.

    Keyless leases have no names to type, so they share questions: by process if that is known, and
    otherwise by verdict. The user can then revoke the few leaked sessions, and keep a large pool.
    """
    by_verdict = defaultdict(list)
    for target in plan.offered:
        if not (target.approved_holds or target.process):
            by_verdict[target.verdict].append(target)
    selected = [target for target in plan.targets if target.approved_holds or not target.process]
    together = [target for target in selected if not target.cycle]
    in_cycles = ([target] for target in selected if target.cycle)
    locks = ([target] for target in plan.offered if target.approved_holds)
    groups = (together, *in_cycles, *locks, *_group_by_process(plan), *by_verdict.values())
    return [group for group in groups if group]


def _group_by_process(plan: RevokePlan) -> Iterator[list[Target]]:
    """Yield two groups of each known process's keyless leases: the surest leaks, and the rest."""
    by_process = defaultdict(list)
    for target in (*plan.targets, *plan.offered):
        if target.process and not target.approved_holds:
            by_process[target.process].append(target)
    for targets in by_process.values():
        # Without the collector's answer, the surest are those that the policy selected.
        surest = [it for it in targets if it.is_dropped] or [
            it for it in targets if not it.needs_answer
        ]
        leases = {target.lease_id for target in surest}
        yield from (surest, [target for target in targets if target.lease_id not in leases])


def build_question(
    targets: Sequence[Target], plan: RevokePlan, end_session: EndSession, number: str = ""
) -> Question:
    """Build the question about some targets, which asks for a word, a name, an ID or a number."""
    first = targets[0]
    lines = [_wrap(number + _build_heading(targets))]
    if not (targets[1:] or first.is_dropped):  # the sentence on a dropped one names its process
        lines += map(_wrap, list_holders(targets))
    lines += map(_wrap, list_dropped(targets, plan))
    if first.question:
        words = [first.question.words[action] for action in first.question.list_actions()]
        lines += _describe_choices(first, first.question, end_session)
        typed = " or ".join(words) if words[1:] else f"{words[0]} to delete only its key"
        return Question(_end(lines, typed), words[0], revoke_answer="".join(words[1:]))
    if not targets[1:]:
        lines += map(_wrap, list_doubts(targets))
    lines += map(_wrap, list_effects(targets, plan))
    if not targets[1:] and first.action is Action.REVOKE:
        lines += _list_other_keys(first)
    lock = typable_name(first.approved_holds[0].lock.name) if first.approved_holds else ""
    if targets[1:] or not (lock or first.lease_id):
        return Question(_end(lines, f"{len(targets)} to confirm"), str(len(targets)))
    short = _list_short_names(first, plan)
    if not lock:
        return Question(_end(lines, "the lease ID to confirm"), hex_id(first.lease_id), short)
    return Question(_end(lines, "the lock name to confirm"), lock, short)


def _end(lines: Sequence[str], typed: str) -> str:
    return "\n".join((*lines, f"Press Enter to skip, or type {typed}: "))


def _wrap(text: str, label: str = "") -> str:
    return textwrap.fill(
        text,
        terminal_width(),
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_long_words=False,
        break_on_hyphens=False,
    )


def _is_dropped_keyless(target: Target) -> bool:
    return target.is_dropped and not target.approved_holds


def _build_heading(targets: Sequence[Target]) -> str:
    actions = {target.action for target in targets}
    verb = "Free" if Action.RELEASE in actions else targets[0].action.value.capitalize()
    first = targets[0]
    if _is_dropped_keyless(first):
        which = f"{len(targets):,} sessions" if targets[1:] else "session"
        return (
            f"Revoke the {which} that {safe(first.process or '')} has dropped?"
            f" It cannot call Close on {'them' if targets[1:] else 'it'}."
        )
    if targets[1:]:
        statuses = ", ".join(sorted(set(map(target_status, targets))))
        if any(target.approved_holds for target in targets):
            noun = "lease" if verb == "Revoke" else "target"
            return f"{verb} {count(len(targets), noun)} ({statuses})?"
        is_one_process = first.process and len({target.process for target in targets}) == 1
        whose = f" that {safe(first.process or '')} keeps alive" if is_one_process else ""
        return f"{verb} {count(len(targets), 'keyless lease')} ({statuses}){whose}?"
    facts = [target_status(first)]
    # Several locks of one session each have their own time, which the plan's table shows.
    if first.held_at_least_s and not first.approved_holds[1:]:
        facts.append(f"held {lower_bound(first.held_at_least_s)}")
    # A choice of writes leaves no room for a sentence about the limit.
    if first.question and (limit_s := first.approved_holds[0].max_hold_s) is not None:
        facts.append(f"limit {duration(limit_s)}")
    elif first.usual_length:
        facts.append(first.usual_length)
    elif first.approved_holds:
        facts.append(lease_name(first.lease_id))
    heading = f"{verb} {format_target_name(first)} ({', '.join(facts)})?"
    if first.approved_holds and first.approved_holds[0].is_named_like_leader and first.question:
        heading += " It is named like a leader."
    return f"{heading} {describe_cycle(first)}".rstrip()


def _describe_choices(target: Target, question: NeedsHow, end_session: EndSession) -> Iterator[str]:
    """Yield each write that a person may choose, with what goes wrong if it is the wrong one."""
    is_cycle = isinstance(question, CycleNeedsHow)
    if target.alternative:
        width = max(map(len, question.words.values()))
        release, revoke = (f"  {word:<{width}}  " for word in question.words.values())
        harm = BOTH_JOBS_RUN if is_cycle else "If it is a leader, there may then be two."
        yield _wrap(f"Delete only its key. {harm}", release)
        yield _wrap(f"End its session. {RESTART_IF_NEEDED}", revoke)
        yield from _list_other_keys(target.alternative, " " * len(revoke))
        return
    why = target.obstacle.sentence() if target.obstacle else ""
    if not is_cycle:
        yield _wrap(f"If it is a leader, skip this and restart it: there may then be two. {why}")
        return
    text = f"If it is a deadlock, skip this: both jobs would run at once. {why}"
    if command := target.other_victim and end_session(target.other_victim):
        is_retried = target.approved_holds[0].status != "deadlock"
        stuck = "retrying" if is_retried else "waiting"
        yield _wrap(f"{text} Only if both logs show these jobs {stuck}:")
        yield f"  {command}"
    else:
        advice = target.obstacle.find_way_out().advice if target.obstacle else ""
        text = f"{text} {advice}".rstrip()
        yield _wrap(f"{text} Try the cycle's other locks, or restart a holder and lose its work.")


def _list_other_keys(target: Target, indent: str = "") -> Iterator[str]:
    """Yield the keys that go with a session, and what it does with each."""
    if target.others:
        yield f"{indent}This also deletes:"
    for key in target.others:
        mark = _MARKS.get(target.roles.get(key.key, Role.OTHER), "")
        yield f"{indent}  {display_name(key.key)}{mark}"


def _list_short_names(target: Target, plan: RevokePlan) -> list[str]:
    """Return what the plan's table may call a target, once a directory has moved to its caption."""
    names = [
        display_name(hold.lock.name)
        for planned in (*plan.targets, *plan.offered)
        for hold in planned.approved_holds
    ]
    return [
        short
        for hold in target.approved_holds[:1]
        for directory in list_shared_directories(names)
        if (short := display_name(hold.lock.name).removeprefix(directory))
        if short.lower() not in {*SKIP_WORDS, *QUIT_WORDS, "y", "yes"}
    ]


def typable_name(raw: bytes) -> str:
    """Return a name as text if it is easy to type, or else an empty string."""
    text = printable(raw)
    is_easy = text.isascii() and "\\" not in text and len(text) <= MAX_ANSWER_LENGTH
    # An answer is stripped before it is compared, so a name with outer spaces could never match.
    # And if a lock is named "no", typing that must still decline.
    is_refusal = text.lower() in {*SKIP_WORDS, *QUIT_WORDS}
    return text if is_easy and text == text.strip() and not is_refusal else ""
