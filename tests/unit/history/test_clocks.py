"""Time across runs: clock steps, reboots and other machines."""

import pytest

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.model.run_record import ListedLeases
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.clocks import MAX_SKEW_S
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    HOLD,
    a_clock,
    a_hold_seen,
    a_revision_time,
    a_run,
    by_lease,
    load_prior_runs_at,
    query_prior_runs,
    stored,
)
from tests.support.factories.reports import HOLDER, NOON, a_lease_sample

HOUR = 3600.0


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    return history_place


def first_seen(path: HistoryLocation, clock: ClockAnchor) -> float:
    """Return how long ago the hold was first seen, according to a run with this clock."""
    return clock.wall_at - load_prior_runs_at(path, clock).holds[HOLD].first_answered_at


@pytest.mark.parametrize("stepped_s", [-HOUR, HOUR, 0.25])
def test_wall_clock_step_does_not_change_hold_age(path: HistoryLocation, stepped_s: float) -> None:
    stored(path, a_run(holds=[a_hold_seen()]))

    later = a_clock(NOON + 300 + stepped_s, stepped_s=stepped_s)

    assert first_seen(path, later) == pytest.approx(299.99, abs=1e-3)


def test_samples_are_converted_to_current_wall_clock(path: HistoryLocation) -> None:
    stored(path, a_run(samples=by_lease(a_lease_sample(took_s=0.5))))

    (sample,) = load_prior_runs_at(path, a_clock(NOON + 300 + HOUR, stepped_s=HOUR)).samples[HOLDER]

    assert sample.asked_at == pytest.approx(NOON + HOUR)
    assert sample.answered_at == pytest.approx(NOON + HOUR + 0.5)


def test_clock_steps_between_runs_keep_sample_order(path: HistoryLocation) -> None:
    for number, stepped_s in enumerate((0.0, -HOUR, HOUR)):
        at = NOON + 300 * number + stepped_s
        run = a_run(at, samples=by_lease(a_lease_sample(at=at, raft_term=number)), raft_term=number)
        stored(path, run, a_clock(at, stepped_s=stepped_s))

    prior = load_prior_runs_at(path, a_clock(NOON + 900), raft_term=2)

    moments = [sample.asked_at for sample in prior.samples[HOLDER]]
    assert moments == pytest.approx([NOON, NOON + 300, NOON + 600])


@pytest.mark.parametrize("boot_id", ["another boot", None])
def test_hold_from_another_boot_is_shortened_by_clock_skew(
    path: HistoryLocation, boot_id: str | None
) -> None:
    """Only wall clocks compare across boots, and their skew must not prove an age."""
    stored(path, a_run(holds=[a_hold_seen(NOON), a_hold_seen(NOON + 100)], ended_at=NOON + 101))

    seen = load_prior_runs_at(path, a_clock(NOON + 300, boot_id=boot_id)).holds[HOLD]

    assert seen.first_answered_at == pytest.approx(NOON + 0.01 + MAX_SKEW_S)
    assert seen.last_asked_at == pytest.approx(NOON + 100 - MAX_SKEW_S)


def test_unknown_boot_id_falls_back_to_wall_clock(path: HistoryLocation) -> None:
    nameless = a_clock(NOON, boot_id=None)
    stored(path, a_run(holds=[a_hold_seen()]), nameless)

    later = ClockAnchor(wall_at=NOON + 300, boot_id=None, steady_at=1.0)

    assert first_seen(path, later) == pytest.approx(299.99 - MAX_SKEW_S)


def test_sample_from_another_boot_is_widened_by_clock_skew(path: HistoryLocation) -> None:
    """Both ends move, so that skew can fake neither a renewal nor an age."""
    stored(path, a_run(samples=by_lease(a_lease_sample())))

    (sample,) = load_prior_runs_at(path, a_clock(NOON + 300, boot_id="b")).samples[HOLDER]

    assert (sample.asked_at, sample.answered_at) == (NOON - MAX_SKEW_S, NOON + MAX_SKEW_S)


def test_widened_timestamps_are_capped_at_now(path: HistoryLocation) -> None:
    stored(path, a_run(samples=by_lease(a_lease_sample()), holds=[a_hold_seen()]))

    prior = load_prior_runs_at(path, a_clock(NOON + 2, boot_id="b"))

    assert prior.samples[HOLDER][0].answered_at == NOON + 2
    assert prior.holds[HOLD].first_answered_at == NOON + 2


def test_future_run_from_another_boot_is_ignored(path: HistoryLocation) -> None:
    """A clock set back across a reboot must not invent an age or a renewal."""
    at = NOON + HOUR
    run = a_run(
        at,
        holds=[a_hold_seen(at)],
        samples=by_lease(a_lease_sample(at=at, attached_keys=())),
        listed=ListedLeases(lease_ids=(HOLDER,), sessions=()),
        revision_times=(a_revision_time(at, 5),),
    )
    stored(path, run)

    prior = load_prior_runs_at(path, a_clock(NOON, boot_id="b"))

    assert prior.runs == 0
    assert (prior.holds, prior.samples, prior.keyless_since) == ({}, {}, {})
    assert (prior.revision_times, prior.probes) == ((), ())
    assert [listing.new for listing in prior.listings] == [frozenset()]


def test_future_run_does_not_hide_earlier_evidence(path: HistoryLocation) -> None:
    stored(path, a_run(holds=[a_hold_seen()], samples=by_lease(a_lease_sample())))
    at = NOON + HOUR
    wrong = a_run(at, holds=[a_hold_seen(at)], samples=by_lease(a_lease_sample(at=at)))
    stored(path, wrong, a_clock(at, boot_id="b"))

    prior = load_prior_runs_at(path, a_clock(NOON + 600, boot_id="c"))

    seen = prior.holds[HOLD]
    assert (seen.first_answered_at, seen.last_asked_at) == (NOON + 0.01 + MAX_SKEW_S, NOON + 600)
    assert [sample.asked_at for sample in prior.samples[HOLDER]] == [NOON - MAX_SKEW_S]


def test_future_run_does_not_hide_later_evidence(path: HistoryLocation) -> None:
    at = NOON + 1000 * HOUR
    stored(path, a_run(at, samples=by_lease(a_lease_sample(at=at)), holds=[a_hold_seen(at)]))
    right = a_run(samples=by_lease(a_lease_sample()), holds=[a_hold_seen()])
    stored(path, right, a_clock(boot_id="b"))

    prior = load_prior_runs_at(path, a_clock(NOON + 300, boot_id="b"))

    assert prior.runs == 1
    assert [sample.asked_at for sample in prior.samples[HOLDER]] == [NOON]
    assert prior.holds[HOLD].first_answered_at == NOON + 1.0 + MAX_SKEW_S  # stored before that run


@pytest.mark.parametrize("behind_s", [61.0, 240 * HOUR])
def test_clock_set_back_loses_no_runs_and_inflates_no_age(
    path: HistoryLocation, behind_s: float
) -> None:
    """
    Twenty daily runs, then a reboot with a slow clock, then a correct clock.

    Runs that appear to be in the future are ignored, but not deleted.
    """
    late = Hold(b"/my-lock/late/1a2b3c", 11)
    for number in range(20):
        at = NOON + number * 24 * HOUR
        seen = [a_hold_seen(at), *([a_hold_seen(at, late)] if number > 14 else [])]
        stored(path, a_run(at, holds=seen, samples=by_lease(a_lease_sample(at=at))))
    last = NOON + 19 * 24 * HOUR
    wrong = last - behind_s
    new = Hold(b"/my-lock/new/1a2b3c", 12)
    seen = [a_hold_seen(wrong, hold) for hold in (HOLD, late, new)]
    samples = by_lease(a_lease_sample(at=wrong))
    stored(path, a_run(wrong, holds=seen, samples=samples), a_clock(wrong, boot_id="b"))

    meanwhile = load_prior_runs_at(path, a_clock(wrong + 300, boot_id="b"), holds=(HOLD, late, new))
    prior = load_prior_runs_at(path, a_clock(last + 600, boot_id="c"), holds=(HOLD, late, new))

    assert meanwhile.runs == sum(NOON + n * 24 * HOUR + 1 <= wrong + 300 for n in range(20)) + 1
    assert meanwhile.holds[late].first_answered_at <= wrong + 300
    assert prior.runs == 21
    assert prior.holds[HOLD].first_answered_at == NOON + 0.01 + MAX_SKEW_S
    assert prior.holds[late].first_answered_at == NOON + 15 * 24 * HOUR + 0.01 + MAX_SKEW_S
    assert prior.holds[new].first_answered_at >= last
    asked = [sample.asked_at for sample in prior.samples[HOLDER]]
    days = [NOON, NOON + 24 * HOUR, last - 24 * HOUR, last]
    assert asked == [day - MAX_SKEW_S for day in days]


def test_vm_snapshot_rollback_ignores_later_runs(path: HistoryLocation) -> None:
    """The boot ID stays the same, but the monotonic clock goes back."""
    listed = ListedLeases(lease_ids=(HOLDER,), sessions=())
    stored(path, a_run(NOON + HOUR, holds=[a_hold_seen(NOON + HOUR)], listed=listed))

    assert load_prior_runs_at(path, a_clock(NOON)).holds == {}
    listed = ListedLeases(lease_ids=(LeaseId(7),), sessions=())
    stored(path, a_run(NOON, holds=[a_hold_seen(NOON)], listed=listed))
    prior = load_prior_runs_at(path, a_clock(NOON + 300), lease_ids=(LeaseId(7),))
    assert prior.holds[HOLD].last_asked_at == NOON
    assert prior.listings[-1].new == frozenset()


def test_jitter_within_one_boot_stores_one_clock_row(path: HistoryLocation) -> None:
    for number in range(20):
        at = NOON + 300 * number
        jitter = ClockAnchor(
            wall_at=at + 0.0004 * (number % 2),
            boot_id="b",
            steady_at=at - NOON,
        )
        stored(path, a_run(at), jitter)

    with open_history(path, a_clock()) as history:
        count = history._run_with_retry(
            lambda c: c.execute("SELECT count(*) FROM clock").fetchone()[0]
        )

    assert count == 1


def test_run_reads_back_its_own_sample_exactly(path: HistoryLocation) -> None:
    with open_history(path, a_clock(NOON + 10)) as history:
        history.record(a_run(samples=by_lease(a_lease_sample(took_s=0.123))))
        (sample,) = query_prior_runs(history).samples[HOLDER]

    assert sample == a_lease_sample(took_s=0.123)
