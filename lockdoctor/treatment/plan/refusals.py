"""Returns why a target is refused or skipped, and the flag that allows it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from lockdoctor.evidence.unseen import reason_text
from lockdoctor.treatment.plan.reasons import (
    Failure,
    FailureKind,
    FailureReason,
    RefusalReason,
)
from lockdoctor.treatment.plan.restore_plan import RestoreSkipReason
from lockdoctor.treatment.plan.unattended import TreatmentSkipReason
from lockdoctor.wording import safe


def refusal_text(reason: RefusalReason) -> str:
    """Return why a target is refused, and what to do."""
    return f"{reason.sentence()} {reason.advice()}".rstrip()


def refusal_texts(found: Iterable[RefusalReason]) -> str:
    """Return all reasons against a target in one text."""
    return " ".join(map(refusal_text, found))


def failure_text(failure: FailureReason) -> str:
    """Return why an action failed: a message as it is, or the sentence for a failure."""
    if isinstance(failure, Failure):
        return safe(FAILURES[failure.kind].format(reason_text(failure.detail)))
    return safe(failure)


NOT_TREATED: Mapping[TreatmentSkipReason, str] = {
    TreatmentSkipReason.RUN_CUT_SHORT: "the run ended early",
    TreatmentSkipReason.NOT_PROVEN: "the leak is not proven",
    TreatmentSkipReason.NEVER_RELEASED: (
        "no client was seen to release it before, so it might be no lock"
    ),
    TreatmentSkipReason.NO_CONTENDER: "the key that blocks the queue is not of the lock",
    TreatmentSkipReason.HELD_TOO_BRIEFLY: "it is not held for `treat_min_held` yet",
    TreatmentSkipReason.IN_TOO_FEW_RUNS: "found in fewer runs in a row than `treat_min_runs`",
    TreatmentSkipReason.RENEWAL_UNSEEN: (
        "no renewal was seen between two readings less than a TTL apart"
    ),
    TreatmentSkipReason.ENOUGH_IN_THIS_RUN: "`treat_max_per_run` is reached",
    TreatmentSkipReason.ENOUGH_TODAY: "`treat_max_per_day` is reached",
}
"""Why a leaked lock was not treated unattended."""

NOT_RESTORED: Mapping[RestoreSkipReason, str] = {
    RestoreSkipReason.EXISTS: "it exists now",
    RestoreSkipReason.CUT: "the journal has only the beginning of its value",
    RestoreSkipReason.REFUSED: "etcd refused the write",
    RestoreSkipReason.UNCLEAR: "no response arrived, so the outcome is unknown",
    RestoreSkipReason.NOT_REACHED: "the run ended before it",
}
"""Why a key was not put back."""

FAILURES: Mapping[FailureKind, str] = {
    FailureKind.CUT_OFF: "The run was interrupted a second time before the response arrived",
    FailureKind.FULL: "{}",
    FailureKind.LEASE_NOT_READ: "The lease could not be read again: {}",
    FailureKind.NEW_LEASE_ENDED: "The new lease has ended",
    FailureKind.STOPPED: "Stopped by {}",
    FailureKind.JOURNAL_NEWER: (
        "A newer lockdoctor wrote lines of the journal, so today's actions cannot be counted."
        " Update lockdoctor."
    ),
}
"""Why an action failed; the detail replaces the braces."""
