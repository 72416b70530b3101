"""Holds each sentence of each report of a world against the truth."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, fields

from lockdoctor.analysis.findings import LockReport
from lockdoctor.model.verdict import Advice, Confidence, Verdict, VerdictKind
from tests.simulation.alarms import Alarms
from tests.simulation.degrees import Degree, degrees
from tests.simulation.draw import smallest, world
from tests.simulation.play import Played, Run, play
from tests.simulation.predicates import (  # noqa: F401  # they register
    groups,
    leases,
    locks,
    past,
    sessions,
    undetermined,
    verdicts,
)
from tests.simulation.predicates.reasons import REASON
from tests.simulation.predicates.registry import PREDICATES, Claim, Sentence
from tests.simulation.recall import Recall, recalled
from tests.simulation.safety import wrong_targets
from tests.simulation.truth import NO_LEASE, Truth
from tests.simulation.world import World


def name_of(sentence: Sentence) -> str:
    """Return how the table and a failure name a sentence."""
    if isinstance(sentence, type):
        return sentence.__name__
    return sentence if isinstance(sentence, str) else str(sentence)


@dataclass
class Tally:
    """What the audit has found in many worlds."""

    worlds: int = 0
    watches: int = 0
    """Worlds that a lasting watch has seen, too."""
    runs: int = 0
    checked: Counter[str] = field(default_factory=Counter)
    false: Counter[str] = field(default_factory=Counter)
    cannot_tell: Counter[str] = field(default_factory=Counter)
    told: Counter[str] = field(default_factory=Counter)
    missed: Counter[str] = field(default_factory=Counter)
    targets: int = 0
    """What was planned by default or treated."""
    wrong: int = 0
    degrees: Counter[Degree] = field(default_factory=Counter)
    """What was said of locks that have a past, once for each lock."""
    alarms: Alarms = field(default_factory=Alarms)
    met: Counter[str] = field(default_factory=Counter)
    """How often a kind of client was there when something happened to etcd."""
    first_false: list[str] = field(default_factory=list)
    """Each thing that may never be said or done, as the first world showed it."""

    @property
    def doubtful(self) -> dict[str, int]:
        """Return the sentences of which more than one in a hundred could not be judged."""
        return {
            name: number
            for name, number in self.cannot_tell.items()
            if number * 100 > self.checked[name]
        }

    def add(self, played: Played) -> None:
        """Judge one world."""
        self.worlds += 1
        self.runs += len(played.runs)
        clients = {type(client).__name__ for client in played.world.clients}
        faults = {fault.what for fault in played.world.faults}
        self.met.update(f"{client} and {fault}" for client in clients for fault in faults)
        if played.difference:
            self._fail("the two etcds differ", played.difference)
        self.targets += len(played.targets)
        for target in wrong_targets(played):
            self.wrong += 1
            self._fail("target", target)
        for run in played.runs:
            self.add_report(played, run)
        for recall in recalled(played):
            self._recall(recall)
        self.degrees.update(degrees(played))

    def add_report(self, played: Played, run: Run) -> None:
        """Judge the report of one run."""
        for sentence, claim in claims(played, run):
            self._judge(sentence, claim)

    def add_answer(self, name: str, what: object, *, is_true: bool) -> None:
        """Take the answer of a predicate on something else than a report."""
        self.checked[name] += 1
        if not is_true:
            self.false[name] += 1
            self._fail(name, str(what))

    def merge(self, other: Tally) -> None:
        """Add what another process has found."""
        for each in fields(self):
            mine, its = getattr(self, each.name), getattr(other, each.name)
            setattr(self, each.name, mine + its)

    def _judge(self, sentence: Sentence, claim: Claim) -> None:
        sure = claim.verdict.confidence if claim.verdict and claim.said is claim.verdict else None
        name = name_of(sentence) if sure is None else f"{name_of(sentence)} ({sure.value})"
        self.checked[name] += 1
        if sentence not in PREDICATES:
            self._fail(name, "it has no predicate, or is listed as never said")
            return
        try:
            answer = PREDICATES[sentence](claim)
        except StopIteration as error:  # it would end a generator without a word
            raise AssertionError(name) from error
        if answer is None or not (answer or _can_be_told_apart(claim)):
            self.cannot_tell[name] += 1
        elif not answer:
            self.false[name] += 1
            if sure in {None, Confidence.PROVEN}:
                about = claim.verdict and (claim.verdict.lock or claim.verdict.leases)
                self._fail(name, f"{claim.said} of {about} at {claim.run.look}")

    def _recall(self, recall: Recall) -> None:
        (self.told if recall.is_told else self.missed)[recall.verdict] += 1

    def _fail(self, name: str, what: str) -> None:
        self.first_false.append(f"{name}: {what}")


def judged(numbers: Iterable[int]) -> Tally:
    """Judge the worlds of some numbers; the first that is wrong is made smaller."""
    tally = Tally()
    for number in numbers:
        found = Tally()
        found.add(play(world(number)))
        if found.first_false and not tally.first_false:
            first = found.first_false[0].split(":", 1)[0]
            least = smallest(world(number), lambda each, what=first: _is_said(each, what))  # type: ignore[misc]
            found.first_false[0] += f"\n    in world {number}, and in {least}"
        tally.merge(found)
    return tally


def _can_be_told_apart(claim: Claim) -> bool:
    """
    Return whether anything shows that a lock's keys are not those of a cluster that was wiped.

    Nothing in etcd does where the new cluster has the same ID, its revisions have caught up, and
    the keys are not on their first lease, no key of today has the name and the revision of one that
    an earlier run read, or it was wiped while a run watched the old one.
    """
    truth, queue, runs = claim.truth, claim.queue if claim.lock else [], claim.played.runs
    wiped = [act.at for act in truth.acts if act.name == "rebuild" and not act.args[0]]
    return not any(
        life.created_at >= at and life.create_revision <= truth.revision_at(at - 1e-6)
        for life in queue
        for at in wiped
        if life.lease_at(claim.at) in {NO_LEASE, *(lease for _, lease in life.leases[1:])}
        or any(r.started_at <= at <= r.ended_at for r in runs)
        or not any(
            _holds(truth, r.read_at) & _holds(truth, claim.at) for r in runs if r.ended_at < at
        )
    )


def _holds(truth: Truth, moment: float) -> set[tuple[bytes, int]]:
    return {(life.key, life.create_revision) for life in truth.keys_at(moment)}


def _is_said(small: World, what: str) -> bool:
    """Return whether the same is false in another world."""
    found = Tally()
    found.add(play(small))
    return any(each.startswith(f"{what}:") for each in found.first_false)


def claims(played: Played, run: Run) -> Iterator[tuple[Sentence, Claim]]:
    """Yield everything that one report says."""
    report = run.report
    for lock in report.all_locks:
        yield from _of_lock(played, run, lock)
    of_sessions = (session.verdict for session in report.sessions)
    for verdict in (*report.group_verdicts, *report.session_verdicts, *of_sessions):
        yield from _of_verdict(played, run, verdict, None)
    for group in report.session_groups:
        yield type(group), Claim(played, run, group)
    for cached in report.cached:
        yield type(cached), Claim(played, run, cached)
    for coverage_gaps in report.coverage_gaps:
        yield coverage_gaps.what, Claim(played, run, coverage_gaps)
    for note in report.notes:
        yield type(note), Claim(played, run, note)
    for change in report.changes:
        yield "changed", Claim(played, run, change)
    for finding in report.gone:
        yield "ended", Claim(played, run, finding)


def _of_lock(played: Played, run: Run, lock: LockReport) -> Iterator[tuple[Sentence, Claim]]:
    yield "holder", Claim(played, run, lock.lock, lock.verdict, lock)
    if (since := run.report.held_since(lock)) is not None:
        yield "held since", Claim(played, run, since, lock.verdict, lock)
    for verdict in lock.verdicts:
        if verdict.lock == lock.lock.id:  # what it shares with another lock is listed there
            yield from _of_verdict(played, run, verdict, lock)
    if lock.verdict.kind is VerdictKind.HEALTHY:
        yield REASON, Claim(played, run, REASON, lock.verdict, lock)


def _of_verdict(
    played: Played, run: Run, verdict: Verdict, lock: LockReport | None
) -> Iterator[tuple[Sentence, Claim]]:
    yield verdict.kind, Claim(played, run, verdict, verdict, lock)
    if verdict.undetermined_reason is not None:
        yield (
            verdict.undetermined_reason,
            Claim(played, run, verdict.undetermined_reason, verdict, lock),
        )
    for evidence in verdict.evidence:
        yield type(evidence), Claim(played, run, evidence, verdict, lock)
    if isinstance(verdict.remedy, Advice) and verdict.remedy in PREDICATES:
        yield verdict.remedy, Claim(played, run, verdict.remedy, verdict, lock)
