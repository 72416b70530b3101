"""Bugs injected into lockdoctor, each with the check that must catch it."""

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis import hold_age
from lockdoctor.core.inference import holds, ttl_resets
from lockdoctor.core.inference.deadlines import count_min_renewals
from lockdoctor.core.inference.holds import hold_age_bounds
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.locks import grouping
from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.locks import Basis, Kind, Lock
from lockdoctor.core.locks.policy import Policy, Thresholds
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.rules import lock_rules, orphaned_leases
from lockdoctor.core.rules.lock_context import LockContext
from tests.simulation.predicates.reasons import REASON
from tests.simulation.recall import MISSED

Plant = Callable[[pytest.MonkeyPatch], object]


PROVEN_LEAK = "VerdictKind.LEAKED_LOCK (proven)"


class Mutant(NamedTuple):
    """One injected bug."""

    what: str
    plant: Plant
    found_by: str
    """The name of the check that must fail."""


def _flipped_comparison(patch: pytest.MonkeyPatch) -> None:
    def one_more(*args: Any) -> int:
        return count_min_renewals(*args) + 1

    patch.setattr(ttl_resets, "count_min_renewals", one_more)


def _no_term_check(patch: pytest.MonkeyPatch) -> None:
    def always(*_: object) -> bool:
        return True

    add = ttl_resets.TraceBuilder.add

    def under_one_term(self: Any, sample: Any) -> None:
        add(self, replace(sample, raft_term=2) if isinstance(sample, LeaseSample) else sample)

    patch.setattr(Leadership, "is_steady", always)
    patch.setattr(ttl_resets.TraceBuilder, "add", under_one_term)


def _age_without_rounding(patch: pytest.MonkeyPatch) -> None:
    def older(*args: Any) -> tuple[float, float | None]:
        at_least, at_most = hold_age_bounds(*args)
        return at_least + 5.0, at_most

    patch.setattr(hold_age, "hold_age_bounds", older)


def _key_age_as_hold_age(patch: pytest.MonkeyPatch) -> None:
    def from_the_key(seen: Any, past: Any) -> tuple[float, float | None]:
        at_least = holds.min_key_age_s(seen, past)
        return at_least, None

    patch.setattr(hold_age, "hold_age_bounds", from_the_key)


def _limit_ignored(patch: pytest.MonkeyPatch) -> None:
    limit = property(lambda self: 1e9 if self.max_hold_s is None else 1.0)
    patch.setattr(Thresholds, "configured_limit_s", limit)
    within = property(lambda _: False)
    patch.setattr(LockContext, "is_within_limit", within)


def _gate_without_kind(patch: pytest.MonkeyPatch) -> None:
    def always_a_lock(lock: Lock, *_: object, **__: object) -> Lock:
        is_unknown = lock.kind is Kind.UNKNOWN
        return replace(lock, kind=Kind.LOCK, basis=Basis.LAYOUT) if is_unknown else lock

    patch.setattr(Policy, "configures_kinds", True)
    patch.setattr(grouping, "with_configured_kind", always_a_lock)


def _cleared_without_reason(patch: pytest.MonkeyPatch) -> None:
    """Report every lock whose lease is kept alive as healthy."""

    def healthy(context: LockContext, *_: object) -> Verdict:
        kind, confidence = VerdictKind.HEALTHY, Confidence.POSSIBLE
        evidence = list(context.renewal_evidence())
        return context.build_verdict(
            kind, Severity.OK, evidence, Advice.NOTHING, confidence=confidence
        )

    patch.setattr(orphaned_leases, "_build_leak_verdict", healthy)


def _no_leak_rules(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(orphaned_leases, "_build_leak_verdict", lambda *_, **__: None)


def _always_overdue(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(lock_rules, "is_overdue", lambda _: True)


MUTANTS = (
    Mutant("no leak is reported", _no_leak_rules, MISSED),
    Mutant("a punctual holder is expiring", _always_overdue, "VerdictKind.EXPIRING (likely)"),
    Mutant("a leaked lock is called healthy", _cleared_without_reason, REASON),
    Mutant("one renewal more than the readings prove", _flipped_comparison, "Renewed"),
    Mutant("a new leader's reset counts as a renewal", _no_term_check, "Renewed"),
    Mutant("a hold is five seconds older than seen", _age_without_rounding, "Held"),
    Mutant("the time in the queue counts as held", _key_age_as_hold_age, "Held"),
    Mutant("the stated limit is ignored", _limit_ignored, PROVEN_LEAK),
    Mutant("the gate does not ask for the kind", _gate_without_kind, "target"),
)
