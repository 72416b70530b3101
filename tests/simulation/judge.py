"""Checks every statement in a world's reports against the ground truth."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, fields

from lockdoctor.core.model.verdict import Advice, Confidence, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport
from tests.simulation.degrees import Degree, degrees
from tests.simulation.draw import smallest, world
from tests.simulation.endings import judge_past_hold
from tests.simulation.look_alikes import has_look_alike
from tests.simulation.play import Played, Run, play
from tests.simulation.predicates import (  # noqa: F401  # they register
    follow_ups,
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
from tests.simulation.recall import MISSED, Recall, list_leaks, recalled
from tests.simulation.safety import is_in_use, wrong_targets
from tests.simulation.truth import NO_LEASE, Truth
from tests.simulation.world import World


def name_of(sentence: Sentence) -> str:
    """Return a statement's name as shown in the results table and in failures."""
    if isinstance(sentence, type):
        return sentence.__name__
    return sentence if isinstance(sentence, str) else str(sentence)


@dataclass
class Tally:
    """Results accumulated over many worlds."""

    worlds: int = 0
    watches: int = 0
    """Number of worlds that also got a continuous scan."""
    runs: int = 0
    checked: Counter[str] = field(default_factory=Counter)
    false: Counter[str] = field(default_factory=Counter)
    cannot_tell: Counter[str] = field(default_factory=Counter)
    reported: Counter[str] = field(default_factory=Counter)
    missed: Counter[str] = field(default_factory=Counter)
    leaks: Counter[bool] = field(default_factory=Counter)
    """All leaked locks, detectable or not, by whether a run has suspected them."""
    targets: int = 0
    """Number of targets that were planned by default or remediated."""
    wrong: int = 0
    in_use: Counter[str] = field(default_factory=Counter)
    """The locks and sessions among the targets that their clients had not leaked."""
    degrees: Counter[Degree] = field(default_factory=Counter)
    """Statuses reported for locks with a history, counted once per lock."""
    met: Counter[str] = field(default_factory=Counter)
    """How often each kind of client occurred together with each fault."""
    first_false: list[str] = field(default_factory=list)
    """A description of each false statement, miss or unsafe action, in order of occurrence."""
    failed_seeds: list[int] = field(default_factory=list)
    """The worlds that those come from. One that also fails its continuous scan is listed twice."""

    @property
    def doubtful(self) -> dict[str, int]:
        """Return the statements that could not be decided in over 1% of checks."""
        return {
            name: number
            for name, number in self.cannot_tell.items()
            if number * 100 > self.checked[name]
        }

    def add(self, played: Played) -> None:
        """Check one world."""
        self.worlds += 1
        self.runs += len(played.runs)
        clients = {type(client).__name__ for client in played.world.clients}
        faults = {fault.what for fault in played.world.faults}
        self.met.update(f"{client} and {fault}" for client in clients for fault in faults)
        if played.difference:
            self._fail("the two etcds differ", played.difference)
        self.targets += len(played.targets)
        self.in_use.update(
            "locks" if target.holds else "sessions"
            for run, target in played.targets
            if is_in_use(played.truth, run, target)
        )
        for target in wrong_targets(played):
            self.wrong += 1
            self._fail("target", target)
        for run in played.runs:
            self.add_report(played, run)
        self.add_past_holds(played)
        for recall in recalled(played):
            self._recall(recall)
        self.leaks.update(list_leaks(played))
        self.degrees.update(degrees(played))

    def add_report(self, played: Played, run: Run) -> None:
        """Check the report of one run."""
        for sentence, claim in claims(played, run):
            self._check_claim(sentence, claim)

    def add_past_holds(self, played: Played) -> None:
        """Check the holds that the history has recorded."""
        for past_hold in played.past_holds:
            for name, is_true in judge_past_hold(past_hold, played.truth):
                self.add_answer(name, past_hold, is_true=is_true)

    def add_answer(self, name: str, what: object, *, is_true: bool) -> None:
        """Record the result of a check on something other than a report, such as an event."""
        self.checked[name] += 1
        if not is_true:
            self.false[name] += 1
            self._fail(name, str(what))

    def merge(self, other: Tally) -> None:
        """Add another tally's results to this one."""
        for tally_field in fields(self):
            own_value, other_value = (
                getattr(self, tally_field.name),
                getattr(other, tally_field.name),
            )
            setattr(self, tally_field.name, own_value + other_value)

    def _check_claim(self, sentence: Sentence, claim: Claim) -> None:
        confidence = (
            claim.verdict.confidence if claim.verdict and claim.said is claim.verdict else None
        )
        name = (
            name_of(sentence) if confidence is None else f"{name_of(sentence)} ({confidence.value})"
        )
        self.checked[name] += 1
        if sentence not in PREDICATES:
            self._fail(name, "it has no predicate, or is listed as never said")
            return
        try:
            answer = PREDICATES[sentence](claim)
        except StopIteration as error:  # it would silently end an enclosing generator
            raise AssertionError(name) from error
        # A verdict that is not proven may be wrong, so it needs no excuse: it counts as false.
        must_be_true = confidence in {None, Confidence.PROVEN}
        if answer is None or (must_be_true and not (answer or _can_be_told_apart(claim))):
            self.cannot_tell[name] += 1
        elif not answer:
            self.false[name] += 1
            if must_be_true or (confidence is Confidence.LIKELY and not has_look_alike(claim)):
                subject = claim.verdict and (claim.verdict.lock or claim.verdict.leases)
                self._fail(name, f"{claim.said} of {subject} at {claim.run.look}")

    def _recall(self, recall: Recall) -> None:
        (self.reported if recall.is_reported else self.missed)[recall.verdict] += 1
        if not recall.is_reported:
            self._fail(MISSED, f"{recall.verdict} of {recall.what!r}")

    def _fail(self, name: str, what: str) -> None:
        self.first_false.append(f"{name}: {what}")


def check_worlds(numbers: Iterable[int]) -> Tally:
    """Check the worlds with these seeds, and shrink the first one that fails."""
    tally = Tally()
    for seed in numbers:
        world_tally = Tally()
        world_tally.add(play(world(seed)))
        if world_tally.first_false:
            world_tally.failed_seeds.append(seed)
            world_tally.first_false[0] += f"\n    in world {seed}"
        if world_tally.first_false and not tally.first_false:
            first = world_tally.first_false[0].split(":", 1)[0]
            shrunk = smallest(
                world(seed), lambda candidate, what=first: _reproduces(candidate, what)
            )  # type: ignore[misc]
            world_tally.first_false[0] += f", and in {shrunk}"
        tally.merge(world_tally)
    return tally


def _can_be_told_apart(claim: Claim) -> bool:
    """
    Return whether a lock's keys can be distinguished from those before a cluster wipe.

    They cannot if the new cluster has the same ID, its revisions have caught up, and one of these
    holds: a key is not on its first lease, the wipe happened during a run, or no current key has
    the name and revision of one that an earlier run read.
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


def _reproduces(candidate: World, name: str) -> bool:
    """Return whether the named statement is also false in this world."""
    tally = Tally()
    tally.add(play(candidate))
    return any(failure.startswith(f"{name}:") for failure in tally.first_false)


def claims(played: Played, run: Run) -> Iterator[tuple[Sentence, Claim]]:
    """Yield every statement in one report."""
    report = run.report
    for lock in report.all_locks:
        yield from _lock_claims(played, run, lock)
    of_sessions = (session.verdict for session in report.sessions)
    for verdict in (*report.group_verdicts, *report.session_verdicts, *of_sessions):
        yield from _verdict_claims(played, run, verdict, None)
    for group in report.session_groups:
        yield type(group), Claim(played, run, group)
    if report.has_session_list:
        yield "keyless leases", Claim(played, run, len(report.sessions))
    for cached in report.cached:
        yield type(cached), Claim(played, run, cached)
    for coverage_gaps in report.coverage_gaps:
        yield coverage_gaps.what, Claim(played, run, coverage_gaps)
    for note in report.notes:
        yield type(note), Claim(played, run, note)
    for change in report.changes:
        yield "changed", Claim(played, run, change)
    for finding in report.resolved:
        yield "ended", Claim(played, run, finding)
    yield from (("fixed", Claim(played, run, found)) for found in report.resolved if found.is_fixed)


def _lock_claims(played: Played, run: Run, lock: LockReport) -> Iterator[tuple[Sentence, Claim]]:
    yield "holder", Claim(played, run, lock.lock, lock.verdict, lock)
    if (since := run.report.held_since(lock)) is not None:
        yield "held since", Claim(played, run, since, lock.verdict, lock)
    for verdict in lock.verdicts:
        if verdict.lock == lock.lock.id:  # a verdict shared with another lock is listed there
            yield from _verdict_claims(played, run, verdict, lock)
    if lock.verdict.kind is VerdictKind.HEALTHY:
        yield REASON, Claim(played, run, REASON, lock.verdict, lock)


def _verdict_claims(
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
