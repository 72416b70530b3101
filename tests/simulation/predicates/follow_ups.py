"""The predicate for what a follow-up says about the runs that it repeats."""

from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.recent_runs import REUSED_FOR_S
from lockdoctor.core.report.notes import SamplesReused
from tests.simulation.play import Played, Run
from tests.simulation.predicates.registry import NEAR_S, Claim, holds

MAX_SKEW_S = 10.0
"""How far off a time from another boot may be."""


def find_measuring_run(played: Played, leak: SessionLeak) -> Run:
    """Return the first run that reported a session leak's size. It has to be true of that run."""
    return next(
        run
        for run in played.runs
        if any(leak in verdict.evidence for verdict in run.report.session_verdicts)
    )


@holds(SamplesReused)
def _samples_reused(claim: Claim) -> bool | None:
    """Check that the time is that of a recent run, and each hold's keepalive is as new as said."""
    note, run = claim.said, claim.run
    until = run.true(note.until_at)
    earlier = [other for other in claim.played.runs if other.ended_at <= run.started_at]
    if not any(
        other.started_at - MAX_SKEW_S <= until <= other.ended_at + MAX_SKEW_S for other in earlier
    ):
        return False
    if note.leak:
        measured_at = find_measuring_run(claim.played, note.leak).ended_at
        if (
            not max(run.started_at - REUSED_FOR_S, until - MAX_SKEW_S)
            <= measured_at
            <= run.started_at
        ):
            return False
    is_recent = until >= run.started_at - REUSED_FOR_S - MAX_SKEW_S
    return is_recent and all(_was_kept_alive(claim, hold) for hold in note.holds)


def _was_kept_alive(claim: Claim, hold: Hold) -> bool:
    """Return whether a hold dates from before the run, and its client renewed it as said."""
    truth, run = claim.truth, claim.run
    life = truth.key_at(hold.key, run.keys_read_at[0])
    if life is None or life.create_revision != hold.create_revision:
        return False
    lease = truth.leases[life.lease_at(run.keys_read_at[0])]
    since = run.ended_at - claim.said.keepalive_ago_s - NEAR_S
    return bool(
        lease.renewed_between(since, run.ended_at + NEAR_S)
        and lease.renewed_between(life.created_at, run.started_at)
    )
