"""
The questions that `revoke` asks about a plan.

A question has at most six lines at 100 columns, besides its lists and the line for the answer. Each
says how its write can do harm. Other cautions that apply to several appear only in the first.
"""

import textwrap
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from lockdoctor.core.formatting import (
    brief_name,
    count,
    display_name,
    duration,
    lease_name,
    lower_bound,
    printable,
)
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.report.code_list import MAX_STACK_FRAMES
from lockdoctor.core.write_policy.facts import Role
from lockdoctor.core.write_policy.reasons import CycleNeedsHow, NeedsHow
from lockdoctor.output.terminal.table import list_shared_directories
from lockdoctor.remediation.cautions import (
    BOTH_JOBS_RUN,
    FOR_DEADLOCK,
    LOOKS_DROPPED,
    RESTART,
    SAID_ONCE,
    STOPS_HALFWAY,
    describe_cycle,
    describe_holder,
    describe_key,
    format_names,
    list_doubts,
    list_effects,
    list_facts,
    list_logs,
)
from lockdoctor.remediation.cycle_table import describe_sides, format_sides
from lockdoctor.remediation.messages import target_status
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import CycleSide, RevokePlan, Target
from lockdoctor.runtime.terminal import terminal_width

MAX_LINES, COLUMNS = 6, 100

CHOICE_LINES = 2
"""What a choice of writes takes, besides its lists."""

MAX_ANSWER_LENGTH = 60
"""The longest name that the user is asked to type. Beyond it, a lease ID or a number is used."""

MAX_LISTED_WORK = 3

SKIP_WORDS, QUIT_WORDS = ("", "n", "no"), ("q", "quit")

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
    alone = [chosen for chosen in selected if chosen.cycle] + [
        offer for offer in plan.offered if offer.approved_holds
    ]
    # The questions about one cycle follow each other, under its table.
    by_cycle = defaultdict(list)
    for target in alone:
        by_cycle[frozenset(target.cycle) or target.holds].append([target])
    locks = chain.from_iterable(by_cycle.values())
    groups = (together, *locks, *_group_by_process(plan), *by_verdict.values())
    return [group for group in groups if group]


def _group_by_process(plan: RevokePlan) -> Iterator[list[Target]]:
    """Yield two groups of each known process's keyless leases: the surest leaks, and the rest."""
    by_process = defaultdict(list)
    for target in (*plan.targets, *plan.offered):
        if target.process and not target.approved_holds:
            by_process[target.process].append(target)
    for targets in by_process.values():
        # Without the collector's answer, the surest are those that the policy selected.
        surest = [member for member in targets if member.is_dropped] or [
            member for member in targets if not member.needs_answer
        ]
        leases = {target.lease_id for target in surest}
        yield from (surest, [target for target in targets if target.lease_id not in leases])


class Dialog:
    """Builds the questions about one plan, and remembers what the earlier ones have said."""

    def __init__(self, plan: RevokePlan, end_session: EndSession) -> None:
        self._plan = plan
        self._end_session = end_session
        self._said: set[str] = set()
        self._last: Target | None = None

    def build_question(self, targets: Sequence[Target], number: str = "") -> Question:
        """Build the question about some targets. It asks for a word, a name, an ID or a number."""
        first = targets[0]
        # Healthy programs drop sessions too, so the caution for one says nothing of another.
        if self._last and self._last.process != first.process:
            self._said.discard(LOOKS_DROPPED)
        lines = [*self._introduce_cycle(first), *self._describe(targets, number)]
        self._last = first
        if first.question:
            words = [first.question.words[action] for action in first.question.list_actions()]
            lines += self._describe_choices(first, first.question)
            typed = (
                " or ".join(words[::-1]) if len(words) > 1 else f"{words[0]} to delete only its key"
            )
            return Question(_end(lines, typed), words[0], revoke_answer="".join(words[1:]))
        if len(targets) <= 1 and first.action is Action.REVOKE:
            lines += _list_losses(first, first.sides)
        lock = typable_name(first.approved_holds[0].lock.name) if first.approved_holds else ""
        if len(targets) > 1 or not (lock or first.lease_id):
            return Question(_end(lines, f"{len(targets)} to confirm"), str(len(targets)))
        short = _list_short_names(first, self._plan)
        if not lock:
            return Question(_end(lines, "the lease ID to confirm"), hex_id(first.lease_id), short)
        return Question(_end(lines, "the lock name to confirm"), lock, short)

    def _keep_new(self, *sentences: str) -> str:
        """Join some sentences, without the cautions that were already shown."""
        new = [sentence for sentence in sentences if sentence and sentence not in self._said]
        self._said |= SAID_ONCE.intersection(new)
        return " ".join(new)

    def _say(self, *sentences: str, label: str = "") -> list[str]:
        """Return a paragraph of the sentences that are new; [] if none is."""
        return [_wrap(text, label)] if (text := self._keep_new(*sentences)) else []

    def _introduce_cycle(self, target: Target) -> Iterator[str]:
        """Yield every side of a target's cycle, unless the previous question has shown them."""
        if target.sides and not (self._last and self._last.sides == target.sides):
            yield from (_wrap(describe_sides(target.sides)), "")
            yield from (*format_sides(target.sides, terminal_width()), "")
        is_choice = target.question and (target.alternative or target.other_victim)
        if target.sides and (is_choice or target.action is Action.REVOKE):
            yield from (f"{text}\n" for text in self._say(STOPS_HALFWAY))

    def _describe(self, targets: Sequence[Target], number: str) -> Iterator[str]:
        """Yield what is asked, what is known of the holder, and what a plain confirmation does."""
        first = targets[0]
        heading = number + _build_heading(targets)
        effects = () if first.question else list_effects(targets, self._plan)
        if not any(target.approved_holds for target in targets):
            yield from self._say(heading, *effects)
            if first.is_dropped:
                yield _wrap("A healthy worker that keeps the ID only in another form would fail.")
                yield from list_logs(first)
            return
        yield _wrap(heading)
        if len(targets) > 1:  # the plan has described them
            yield from self._say(*effects)
            return
        cautions = self._keep_new(*list_doubts(targets, has_room=not first.question), *effects)
        # A cycle's table has the holder and its log.
        holder, logs = ("", []) if first.sides else (describe_holder(first), list_logs(first))
        used = _count_lines(heading) + _count_lines(cautions)
        room = MAX_LINES - used - (CHOICE_LINES if first.question else 0)
        yield from map(_wrap, _describe_activity(first, holder, room))
        yield from logs
        yield from [_wrap(cautions)] if cautions else ()

    def _describe_choices(self, target: Target, question: NeedsHow) -> Iterator[str]:
        """Yield each write that a person may choose, with what goes wrong if it is wrong."""
        is_cycle = isinstance(question, CycleNeedsHow)
        if target.alternative:
            width = max(map(len, question.words.values()))
            release, revoke = (f"  {word:<{width}}  " for word in question.words.values())
            harm = BOTH_JOBS_RUN if is_cycle else "If it is a leader, there may then be two."
            yield from self._say("End its session.", RESTART, label=revoke)
            yield from _list_losses(target.alternative, target.sides, " " * len(revoke))
            yield from self._say("Delete only its key.", harm, label=release)
            return
        why = target.obstacle.sentence() if target.obstacle else ""
        if not is_cycle:
            yield _wrap(
                f"If it is a leader, skip this and restart it: there may then be two. {why}"
            )
            return
        skip = (why, "If it is a deadlock, skip this.", BOTH_JOBS_RUN)
        if command := target.other_victim and self._end_session(target.other_victim):
            is_retried = target.approved_holds[0].status != "deadlock"
            stuck = "retrying, not new requests timing out" if is_retried else "waiting"
            yield from self._say(*skip, f"Only if each log shows one job {stuck}:")
            yield f"  {command}"
        else:
            advice = target.obstacle.find_way_out().advice if target.obstacle else ""
            yield from self._say(*skip, advice, FOR_DEADLOCK)


def _end(lines: Sequence[str], typed: str) -> str:
    return "\n".join((*lines, f"Press Enter to skip, or type {typed}: "))


def _describe_activity(target: Target, holder: str, max_lines: int) -> Iterable[str]:
    """Return the holder and what it is doing, with as many calls of its stack as fit."""
    label = [f"Holder: {holder}"] if holder else []
    if len(target.approved_holds) > 1:
        return [*label, *list_facts([target])]
    for max_frames in range(MAX_STACK_FRAMES, -1, -1):
        text = ". ".join((*label, *list_facts([target], max_frames=max_frames)))
        # The innermost call is worth a longer question, but its callers leave a line for the log.
        reserved = 1 if target.logs and max_frames > 1 else 0
        if _count_lines(text) + reserved <= max_lines:
            break
    return [text] if text else []


def _count_lines(text: str) -> int:
    """Count a paragraph's lines at a fixed width, so that every terminal shows the same facts."""
    return len(_wrap(text, width=COLUMNS).splitlines())


def _wrap(text: str, label: str = "", width: int | None = None) -> str:
    wrapper = textwrap.TextWrapper(
        width or terminal_width(),
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return "\n".join(map(wrapper.fill, text.splitlines()))


def _build_heading(targets: Sequence[Target]) -> str:
    actions = {target.action for target in targets}
    verb = "Free" if Action.RELEASE in actions else targets[0].action.value.capitalize()
    first, statuses = targets[0], ", ".join(sorted(set(map(target_status, targets))))
    if not any(target.approved_holds for target in targets):
        return _build_keyless_heading(targets, statuses)
    if len(targets) > 1:
        return (
            f"{verb} {count(len(targets), 'lease' if verb == 'Revoke' else 'target')} ({statuses})?"
        )
    facts = [statuses]
    # Several locks of one session each have their own time, which the plan's table shows.
    if first.held_at_least_s and len(first.approved_holds) <= 1:
        facts.append(f"held {lower_bound(first.held_at_least_s)}")
    # A choice of writes leaves no room for a sentence about the limit.
    if first.question and (limit_s := first.approved_holds[0].max_hold_s) is not None:
        facts.append(f"limit {duration(limit_s)}")
    elif first.usual_length:
        facts.append(first.usual_length)
    if not typable_name(first.approved_holds[0].lock.name):
        facts.append(lease_name(first.lease_id))
    heading = f"{verb} {format_target_name(first)} ({', '.join(facts)})?"
    if first.question and first.approved_holds[0].is_named_like_leader:
        heading += " It is named like a leader."
    return heading if first.sides else f"{heading} {describe_cycle(first)}".rstrip()


def _build_keyless_heading(targets: Sequence[Target], statuses: str) -> str:
    first, process = targets[0], targets[0].process
    if first.is_dropped:
        which, ids = (
            (f"{len(targets):,} sessions", "IDs") if len(targets) > 1 else ("session", "ID")
        )
        return f"Revoke the {which} that {process} has dropped? It no longer has the lease {ids}."
    if len(targets) <= 1:
        whose = f", which {process} keeps alive" if process else ""
        return f"Revoke {format_target_name(first)} ({statuses}){whose}?"
    whose = f" that {process} keeps alive" if process else ""
    return f"Revoke {count(len(targets), 'keyless lease')} ({statuses}){whose}?"


def _list_losses(target: Target, sides: Sequence[CycleSide], indent: str = "") -> Iterator[str]:
    """Yield what a restart would interrupt, and the session's keys that no table has shown."""
    if work := format_names(list(map(brief_name, target.other_work)), MAX_LISTED_WORK):
        yield _wrap(work, f"{indent}A restart would stop: ")
    shown = {*side.others for side in sides}.union(target.waits if sides else ())
    if keys := [key.key for key in target.others if key.key not in shown]:
        yield f"{indent}This also deletes:"
    for key in keys:
        yield f"{indent}  {describe_key(key, target.roles.get(key, Role.OTHER))}"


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
