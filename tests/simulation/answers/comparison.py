"""Ask about one scene in many ways, and list the answers that differ without a reason."""

from __future__ import annotations

import functools
from collections import Counter
from collections.abc import Callable, Iterator
from random import Random
from typing import NamedTuple

from tests.simulation.answers.asking import Answer, Command, Occasion, Question, Selection, ask
from tests.simulation.answers.scene import Holder, Scene, Traffic, Waiters, draw_scene, draw_traffic

QUIET = Occasion(Traffic())
"""No traffic and no history."""

SHORT_TTL_S = 10
"""With this TTL, a scan sees two keepalives in seven seconds."""

PREFIXES = [selection for selection in Selection if not selection.is_named]
NAMES = [selection for selection in Selection if selection.is_named]


class Asked(NamedTuple):
    """A question, and its answer."""

    occasion: Occasion
    question: Question
    answer: Answer


class Difference(NamedTuple):
    """An answer that is not the same as its reference."""

    scene: Scene
    asked: Asked
    reference: Asked

    def __str__(self) -> str:
        return "\n  ".join(map(repr, (self.scene, *self.asked, "but:", *self.reference)))


def _alerts_later(difference: Difference) -> bool:
    asked, reference = difference.asked, difference.reference.answer
    is_alerting = asked.question.command in {Command.CHECK, Command.SERVE}
    return is_alerting and asked.answer == Answer("suspect") and reference.outcome == "suspect"


def _streams_only_its_prefixes(difference: Difference) -> bool:
    question, answer = difference.asked.question, difference.asked.answer
    is_streaming = question.command in {Command.WATCH, Command.SERVE}
    is_narrow = is_streaming and question.selection is Selection.PREFIX
    return is_narrow and answer == difference.reference.answer._replace(waits_for=None)


def _allows_more_by_name(difference: Difference) -> bool:
    if difference.asked.question.selection is not Selection.NAME_UNDER_ROOT:
        return False
    by_name, by_prefix = difference.asked.answer.outcome, difference.reference.answer.outcome
    scene = difference.scene
    if scene.holder is Holder.WAITING and by_prefix.startswith("refused"):
        return scene.waiters is Waiters.NONE  # a wait protects even a named lock that blocks others
    return by_prefix == "kept" or (by_name, by_prefix) == ("freed", "offered")


def _asks_about_whole_lease(difference: Difference) -> bool:
    outcomes = difference.asked.answer.outcome, difference.reference.answer.outcome
    return difference.scene.holder is Holder.LEAKED_TWICE and outcomes == ("freed", "offered")


def _compares_similar_locks(difference: Difference) -> bool:
    outcomes = {difference.asked.answer.outcome, difference.reference.answer.outcome}
    is_crashed = difference.scene.holder is Holder.CRASHED
    return is_crashed and outcomes in ({"long-ttl", "suspect"}, {"kept", "offered"})


def _misses_a_shared_session(difference: Difference) -> bool:
    question, answer = difference.asked.question, difference.asked.answer
    is_narrow = question.selection in {
        Selection.NAME,
        Selection.NAME_UNDER_PREFIX,
        Selection.PREFIX,
    }
    return is_narrow and answer.outcome == "refused (outside-keys)"


def _waits_for_the_whole_run(difference: Difference) -> bool:
    scene, both = difference.scene, (difference.asked, difference.reference)
    # With a history, a run that has a limit ends at the next keepalive.
    has_history = any(asked.occasion.earlier for asked in both)
    is_short = scene.ttl_s <= SHORT_TTL_S or (has_history and scene.limit_s is not None)
    busy = {use.lock for asked in both for use in asked.occasion.traffic.on_session if use.rivals}
    first, second = (asked.answer for asked in both)
    if not (is_short and busy):
        return False
    if "refused (holder-is-stuck)" in {first.outcome, second.outcome}:
        return scene.holder is not Holder.WAITING
    return first[:2] == second[:2] and not busy.isdisjoint([first.waits_for, second.waits_for])


INTENDED: dict[str, Callable[[Difference], bool]] = {
    "`check` and `serve` wait an hour before they warn of a lock without waiters": _alerts_later,
    "`watch` and `serve` read no queue outside their prefixes": _streams_only_its_prefixes,
    "naming a lock allows more writes, and is refused where a prefix skips": _allows_more_by_name,
    "a wider plan also has the lease's other lock, which needs an answer": _asks_about_whole_lease,
    "a hold without keepalives is suspect only beside busy similar locks": _compares_similar_locks,
    "a lease that gains an unscanned key just before the plan is refused": _misses_a_shared_session,
    "in a run of a few seconds, a wait for a busy lock can last it all": _waits_for_the_whole_run,
}
"""Every difference that is allowed, by its reason."""


def find_reference(occasion: Occasion, question: Question) -> tuple[Occasion, Question]:
    """Return the next plainer way to ask. Step by step, that leads to all keys of a quiet etcd."""
    command, selection = question
    if not command.writes and command is not Command.SCAN and selection is Selection.ALL_KEYS:
        return occasion, Question(Command.SCAN, selection)
    if command is Command.SHOW:
        return occasion, Question(Command.SCAN, Selection.ALL_KEYS)
    if selection.is_named and selection is not Selection.NAME_UNDER_ROOT:
        return occasion, Question(command, Selection.NAME_UNDER_ROOT)
    if selection is not Selection.ALL_KEYS:
        return occasion, Question(command, Selection.ALL_KEYS)
    return QUIET, question


def compare(
    scene: Scene, questions: list[tuple[Occasion, Question]], counts: Counter[str]
) -> Iterator[Difference]:
    """Yield the unintended differences. Count the commands, and each intended difference."""

    @functools.cache
    def get(occasion: Occasion, question: Question) -> Asked:
        counts["questions"] += 1
        return Asked(occasion, question, ask(scene, occasion, question))

    pending, compared = list(questions), set()
    while pending:
        way = pending.pop()
        reference = find_reference(*way)
        if way in compared or way == reference:
            continue
        compared.add(way)
        pending.append(reference)
        difference = Difference(scene, get(*way), get(*reference))
        if difference.asked.answer != difference.reference.answer:
            reason = next((why for why, applies in INTENDED.items() if applies(difference)), None)
            if reason is None:
                yield difference
            else:
                counts[reason] += 1


def compare_seed(seed: int, counts: Counter[str]) -> Iterator[Difference]:
    """Draw a scene, its traffic and the questions, and compare the answers."""
    random = Random(seed)  # noqa: S311  # no secret
    scene, traffic = draw_scene(random), draw_traffic(random)
    earlier = random.choice([Command.SCAN, Command.SCAN, Command.CHECK])
    occasions = [
        Occasion(traffic, delay_s=random.uniform(0, 30)),
        Occasion(
            traffic,
            delay_s=random.uniform(0, 30),
            earlier=Question(earlier, random.choice(PREFIXES)),
            pause_s=random.choice([2.0, 5.0, 20.0, 200.0, 900.0]),
        ),
    ]
    questions = [
        (occasion, question) for occasion in occasions for question in _draw_questions(random)
    ]
    slow = [Command.CHECK, Command.WATCH, Command.SERVE] + [Command.TREAT] * bool(scene.limit_s)
    questions.append((random.choice(occasions), Question(random.choice(slow), _narrow(random))))
    return compare(scene, questions, counts)


def _draw_questions(random: Random) -> Iterator[Question]:
    yield Question(Command.SHOW, Selection.NAME)
    for selection in random.sample(PREFIXES[1:], 3):
        yield Question(Command.SCAN, selection)
    command = random.choice([Command.PROMPT, Command.SCRIPT])
    yield Question(command, random.choice(NAMES))
    yield Question(command, _narrow(random))


def _narrow(random: Random) -> Selection:
    return random.choice([Selection.PREFIX, Selection.PREFIX, *PREFIXES[2:]])
