"""Ask about one scene in many ways, and list the answers that differ without a reason."""

import functools
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from random import Random
from typing import NamedTuple

from tests.simulation.answers.asking import (
    REVOKES,
    Answer,
    Command,
    Occasion,
    Question,
    Selection,
    ask,
)
from tests.simulation.answers.scene import (
    Awaited,
    Holder,
    Scene,
    Traffic,
    Waiters,
    draw_scene,
    draw_traffic,
)
from tests.simulation.clients.layouts import Layout

QUIET = Occasion(Traffic())
"""No traffic and no history."""

SHORT_TTL_S = 10
"""With this TTL, a scan sees two keepalives in seven seconds."""

STUCK = "refused (holder-is-stuck)"
FOR_OTHER_KEYS = {"refused (outside-keys)", "refused (other-keys)"}
SKIPS_BY_NAME = {"refused (not-judged)", "refused (kind-unknown)"}
"""The answers for a named lock that a prefix passes over."""
READ_WRITE = {Awaited.READ, Awaited.WRITE}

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


def _without_wait(answer: Answer) -> Answer:
    return replace(answer, waits_for=None, awaited_limit_s=None)


def _is_refused_for_a_wait(scene: Scene, asked: Asked) -> bool:
    # A prompt would offer a key that only looks like a lock. If it refuses, it names that doubt
    # instead of the wait, so that nobody forces the deletion of what may be data.
    is_guessed = scene.layout is Layout.SINGLE and scene.limit_s is None
    is_hidden = is_guessed and asked.question.command is Command.PROMPT
    return asked.answer.outcome == ("refused (kind-unknown)" if is_hidden else STUCK)


def _alerts_later(difference: Difference) -> bool:
    asked, reference = difference.asked, difference.reference.answer
    is_alerting = asked.question.command in {Command.CHECK, Command.SERVE}
    return is_alerting and asked.answer == Answer("suspect") and reference.outcome == "suspect"


def _streams_only_its_prefixes(difference: Difference) -> bool:
    question, answer = difference.asked.question, difference.asked.answer
    is_streaming = question.command in {Command.WATCH, Command.SERVE}
    is_narrow = is_streaming and question.selection is Selection.PREFIX
    return is_narrow and answer == _without_wait(difference.reference.answer)


def _allows_more_by_name(difference: Difference) -> bool:
    scene, (command, selection) = difference.scene, difference.asked.question
    if selection is not Selection.NAME_UNDER_ROOT:
        return False
    by_name, by_prefix = difference.asked.answer, difference.reference.answer
    if by_prefix.outcome == "kept":
        is_asked = command is Command.PROMPT and scene.holder is Holder.CRASHED
        return by_name.outcome in SKIPS_BY_NAME or (is_asked and by_name.outcome == "offered")
    if not (scene.has_wait and _is_refused_for_a_wait(scene, difference.reference)):
        return False
    if command is not Command.SCRIPT:
        return False
    # A wait for a mutex protects even a lock that is named with --how, if that blocks others.
    is_protected = scene.waiters is not Waiters.NONE and scene.awaited not in READ_WRITE
    return not is_protected and by_name == Answer("freed", action="release")


def _compares_similar_locks(difference: Difference) -> bool:
    outcomes = {difference.asked.answer.outcome, difference.reference.answer.outcome}
    is_crashed = difference.scene.holder is Holder.CRASHED
    return is_crashed and outcomes in ({"long-ttl", "suspect"}, {"kept", "offered"})


def _refuses_for_other_keys(difference: Difference) -> bool:
    def is_explained(asked: Asked) -> bool:
        answer = asked.answer
        if answer.outcome not in FOR_OTHER_KEYS:
            return answer.action is not None
        return bool(answer.other_keys) and asked.question.command is Command.PLAIN_SCRIPT

    both = difference.asked, difference.reference
    is_refused = any(asked.answer.outcome in FOR_OTHER_KEYS for asked in both)
    return is_refused and all(map(is_explained, both))


def _ends_a_session_with_one_key(difference: Difference) -> bool:
    first, second = difference.asked, difference.reference
    if first.answer.outcome != second.answer.outcome:
        return False
    return any(a.answer.action == "revoke" and not a.answer.other_keys for a in (first, second))


def _waits_for_the_whole_run(difference: Difference) -> bool:
    scene, both = difference.scene, (difference.asked, difference.reference)
    # With a history, a run that has a limit ends at the next keepalive.
    has_history = any(asked.occasion.earlier for asked in both)
    is_short = scene.ttl_s <= SHORT_TTL_S or (has_history and scene.limit_s is not None)
    busy = {use.lock for asked in both for use in asked.occasion.traffic.on_session if use.rivals}
    first, second = (asked.answer for asked in both)
    if not (is_short and busy):
        return False
    if any(_is_refused_for_a_wait(scene, asked) for asked in both):
        return not scene.has_wait
    is_same = _without_wait(first) == _without_wait(second)
    return is_same and not busy.isdisjoint([first.waits_for, second.waits_for])


INTENDED: dict[str, Callable[[Difference], bool]] = {
    "`check` and `serve` wait an hour before they warn of a lock without waiters": _alerts_later,
    "`watch` and `serve` read no queue outside their prefixes": _streams_only_its_prefixes,
    "naming a lock allows more writes, and is refused where a prefix skips": _allows_more_by_name,
    "a hold without keepalives is suspect only beside busy similar locks": _compares_similar_locks,
    "a script is refused at the moments when the lease has another key": _refuses_for_other_keys,
    "a session is ended only if it has had no other hold": _ends_a_session_with_one_key,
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
        if difference.asked.answer.action == "revoke" and difference.asked.answer.is_shared:
            yield difference  # no question asks to end a shared session
        elif difference.asked.answer != difference.reference.answer:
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
    command = random.choice(REVOKES)
    yield Question(command, random.choice(NAMES))
    yield Question(command, _narrow(random))


def _narrow(random: Random) -> Selection:
    return random.choice([Selection.PREFIX, Selection.PREFIX, *PREFIXES[2:]])
