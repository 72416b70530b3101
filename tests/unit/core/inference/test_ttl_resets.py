"""Proving renewals from TTL samples, by example and against a simulated lessor."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.inference.deadlines import Interval, infer_deadline, infer_last_refresh
from lockdoctor.core.inference.leadership import TERM_CONFIRM_DELAY_S, Leadership, shows_promotion
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import FOREVER_TTL_S, LeadershipProbe, LeaseNotFound, LeaseSample
from tests.support.effort import examples
from tests.support.simulated_lease import LEASE, SimulatedLease


def sample(
    at: float, remaining: int, *, granted: int = 60, term: int = 2, took: float = 0.0
) -> LeaseSample:
    return LeaseSample(
        lease_id=LEASE,
        asked_at=at,
        answered_at=at + took,
        granted_ttl_s=granted,
        remaining_ttl_s=remaining,
        raft_term=term,
    )


def traced(*samples: LeaseSample | LeaseNotFound, term_after: int | None = None) -> RenewalTrace:
    last = samples[-1]
    term = last.raft_term if term_after is None else term_after
    probe = LeadershipProbe(last.answered_at + TERM_CONFIRM_DELAY_S, term)
    return build_trace(LEASE, samples, Leadership.from_samples(samples, [probe]))


@pytest.mark.parametrize(
    ("remaining", "earliest", "latest"),
    [(9, 109.0, 110.5), (1, 101.0, 102.5), (0, 99.0, 101.5), (-1, 98.0, 99.5), (-3, 96.0, 97.5)],
)
def test_deadline_interval_allows_for_rounding_and_latency(
    remaining: int, earliest: float, latest: float
) -> None:
    seen = sample(100.0, remaining, granted=10, took=0.5)

    assert infer_deadline(seen) == Interval(earliest, latest)


def test_last_refresh_is_one_ttl_before_the_deadline() -> None:
    assert infer_last_refresh(sample(100.0, 39)) == Interval(79.0, 80.0)


def test_each_ttl_increase_proves_a_renewal() -> None:
    lease_trace = traced(sample(0, 59), sample(19, 40), sample(21, 58), sample(42, 57))

    assert lease_trace.renewals == 2
    assert lease_trace.unconfirmed == 0


def test_falling_ttl_proves_no_renewal() -> None:
    lease_trace = traced(*(sample(at, 59 - at) for at in range(0, 60, 5)))

    assert lease_trace.renewals == 0
    assert lease_trace.unrenewed_for_s == pytest.approx(55.0)


def test_rounding_is_not_a_renewal() -> None:
    assert traced(sample(0.0, 29), sample(1.9, 28)).renewals == 0


@pytest.mark.parametrize(("later", "renewals"), [(30.9, 0), (31.1, 1)])
def test_renewal_needs_deadline_intervals_that_do_not_overlap(later: float, renewals: int) -> None:
    assert traced(sample(0.0, 30), sample(later - 30, 30)).renewals == renewals


def test_outliving_the_ttl_proves_one_renewal_per_ttl() -> None:
    assert traced(sample(0, 30), sample(3600, 30)).renewals == 60


def test_renewals_of_a_2s_lease_are_proven_from_a_constant_ttl() -> None:
    """A 2s lease reports a remaining TTL of 1 nearly all the time."""
    lease_trace = traced(*(sample(at, 1, granted=2) for at in (0.0, 1.3, 2.6, 3.9)))

    assert lease_trace.renewals == 3


def test_ttl_increase_in_a_new_term_is_unconfirmed() -> None:
    """A new leader resets every lease to its full TTL."""
    lease_trace = traced(sample(0, 10), sample(5, 59, term=3))

    assert lease_trace.renewals == 0
    assert lease_trace.unconfirmed == 1


def test_ttl_increase_followed_by_a_new_term_is_unconfirmed() -> None:
    lease_trace = traced(sample(0, 10), sample(5, 58), term_after=3)

    assert lease_trace.renewals == 0
    assert lease_trace.unconfirmed == 1


def test_ttl_increase_needs_a_later_response_to_confirm_its_term() -> None:
    samples = [sample(0, 10), sample(5, 58)]

    assert build_trace(LEASE, samples, Leadership.from_samples(samples)).renewals == 0


def test_ttl_increase_with_two_leaders_in_one_term_is_not_a_renewal() -> None:
    """A member can report the new leader before it has applied the new term."""
    samples = [sample(0, 10), sample(5, 58)]
    probes = [LeadershipProbe(0, 2, 7), LeadershipProbe(9, 2, 8)]

    assert build_trace(LEASE, samples, Leadership.from_samples(samples, probes)).renewals == 0


def test_full_remaining_ttl_is_a_promotion_not_a_renewal() -> None:
    """After a grant or renewal, the remaining TTL always rounds down below the full TTL."""
    assert shows_promotion(sample(0, 60))
    assert not shows_promotion(sample(0, 59))
    assert traced(sample(0, 10), sample(5, 60), sample(8, 57)).renewals == 0


def test_renewals_before_a_leader_change_still_count() -> None:
    lease_trace = traced(
        sample(0, 59), sample(21, 58), sample(43, 57), sample(50, 50), sample(60, 60, term=3)
    )

    assert lease_trace.renewals == 2


def test_forever_ttl_sample_is_ignored() -> None:
    """A member that has lost leadership reports this sentinel."""
    lease_trace = traced(sample(0, 30), sample(1, FOREVER_TTL_S), sample(2, 28))

    assert lease_trace.renewals == 0


def test_regranted_lease_id_is_not_a_renewal() -> None:
    gone = LeaseNotFound(lease_id=LEASE, asked_at=3, answered_at=3, raft_term=2)

    assert traced(sample(0, 3, granted=5), sample(4, 59, granted=60)).renewals == 0
    assert traced(sample(0, 2, granted=5), gone, sample(4, 4, granted=5)).renewals == 0


def test_lease_gone_before_its_deadline_ended_early() -> None:

    def gone(at: float) -> LeaseNotFound:
        return LeaseNotFound(lease_id=LEASE, asked_at=at, answered_at=at, raft_term=2)

    assert traced(sample(0, 30), gone(20)).was_revoked
    assert not traced(sample(0, 30), gone(31)).was_revoked


def test_renewal_period_has_a_tight_upper_bound() -> None:
    life = SimulatedLease(60, 0.0, renewals=[20.0 * n for n in range(1, 10)])
    seen = [life.read(at, asked_s=0.01, answered_s=0.01) for at in (15.0, 22.0, 42.0, 62.0)]
    lease_trace = traced(*seen)

    assert lease_trace.renewals == 3
    assert lease_trace.at_most_every_s is not None
    assert 20.0 <= lease_trace.at_most_every_s < 21.0


def test_renewals_since_counts_only_those_proven_to_be_later() -> None:
    lease_trace = traced(sample(0, 30), sample(3600, 30), sample(3640, 50))

    assert lease_trace.renewals_since(0.0) == lease_trace.renewals == 61
    # Resets at 3,570s and 3,630s are proven. The lease survived, so it had one per TTL before.
    assert lease_trace.renewals_since(3450.0) == 4
    assert lease_trace.renewals_since(3520.0) == 2
    assert lease_trace.renewals_since(3575.0) == 1
    assert lease_trace.renewals_since(3640.0) == 0


def test_late_by_is_the_ttl_left_before_a_renewal() -> None:
    lease_trace = traced(sample(0, 20), sample(18, 2), sample(25, 55))

    assert lease_trace.lowest_ttl_before_renewal_s() == pytest.approx(3.0)


@pytest.mark.parametrize(("later", "at"), [(59.9, 59.9), (60.0, None), (600.0, None)])
def test_close_renewal_needs_samples_less_than_a_ttl_apart(later: float, at: float | None) -> None:
    """Over longer gaps, renewals are inferred from survival, which assumes etcd never paused."""
    lease_trace = traced(sample(0, 30), sample(later, 50))

    assert lease_trace.renewals >= 1
    assert lease_trace.closely_renewed_at == at


def test_suspended_etcd_shows_inferred_renewals_but_no_close_one() -> None:
    """
    Suspending etcd for ten minutes makes an unrenewed lease outlive its TTL.

    See docs/reference/limitations.md.
    """
    lease_trace = traced(sample(0, 55), sample(20, 35), sample(620, 34), sample(640, 14))

    assert lease_trace.renewals == 10
    assert lease_trace.closely_renewed_at is None


def test_clock_drift_is_not_a_renewal() -> None:
    lease_trace = traced(sample(0, 3599, granted=3600), sample(3000.1, 600, granted=3600))

    assert lease_trace.renewals == 0


latencies = st.floats(0.0, 0.4)


def times(earliest: float, latest: float) -> st.SearchStrategy[float]:
    """Draw times with microsecond resolution, like those of a real clock."""
    return st.integers(int(earliest * 1e6), int(latest * 1e6)).map(lambda number: number / 1e6)


@st.composite
def lives(draw: st.DrawFn) -> SimulatedLease:
    granted = draw(st.integers(2, 120))
    moments = times(-granted, 400.0)
    return SimulatedLease(
        granted_ttl_s=granted,
        granted_at=-draw(st.floats(0.0, float(granted) - 0.5)),
        renewals=draw(st.lists(moments, max_size=40)),
        promotions=draw(st.lists(times(1.0, 400.0), max_size=3)),
        term_lag_s=draw(st.floats(0.0, TERM_CONFIRM_DELAY_S * 0.9)),
    )


@examples(500)
@given(
    life=lives(),
    moments=st.lists(times(0.0, 400.0), min_size=2, max_size=12),
    asked_s=latencies,
    answered_s=latencies,
    drift=st.floats(-100e-6, 100e-6),
)
def test_proven_renewals_never_exceed_actual_renewals(
    life: SimulatedLease, moments: list[float], asked_s: float, answered_s: float, drift: float
) -> None:
    moments = sorted(moments)
    samples = [
        _on_another_clock(life.read(m, asked_s=asked_s, answered_s=answered_s), drift)
        for m in moments
    ]
    after = moments[-1] + answered_s + 2 * TERM_CONFIRM_DELAY_S
    last = life.read(after, asked_s=0.0, answered_s=0.0)
    probe = LeadershipProbe(after * (1 + drift), last.raft_term)
    lease_trace = build_trace(LEASE, samples, Leadership.from_samples(samples, [probe]))

    assert lease_trace.renewals <= life.renewals_between(moments[0], moments[-1])


@examples(500)
@given(life=lives(), moments=st.lists(times(0.0, 400.0), min_size=3, max_size=6))
def test_renewals_since_any_moment_never_exceed_the_actual_ones(
    life: SimulatedLease, moments: list[float]
) -> None:
    steady = SimulatedLease(life.granted_ttl_s, life.granted_at, life.renewals)
    since, sampled_at = moments[0], sorted(moments[1:])
    lease_trace = traced(*(steady.read(at, asked_s=0.0, answered_s=0.0) for at in sampled_at))

    assert lease_trace.renewals_since(since) <= sum(at >= since for at in steady.renewals)


def _on_another_clock(
    seen: LeaseSample | LeaseNotFound, drift: float
) -> LeaseSample | LeaseNotFound:
    asked_at, answered_at = seen.asked_at * (1 + drift), seen.answered_at * (1 + drift)
    if isinstance(seen, LeaseNotFound):
        return LeaseNotFound(
            lease_id=seen.lease_id,
            asked_at=asked_at,
            answered_at=answered_at,
            raft_term=seen.raft_term,
        )
    return LeaseSample(
        lease_id=seen.lease_id,
        asked_at=asked_at,
        answered_at=answered_at,
        granted_ttl_s=seen.granted_ttl_s,
        remaining_ttl_s=seen.remaining_ttl_s,
        raft_term=seen.raft_term,
    )


@examples(300)
@given(life=lives(), moments=st.lists(times(0.0, 400.0), min_size=2, max_size=12))
def test_deadline_moved_by_more_than_rounding_is_always_a_renewal(
    life: SimulatedLease, moments: list[float]
) -> None:
    steady = SimulatedLease(life.granted_ttl_s, life.granted_at, life.renewals)
    moments = sorted(moments)
    samples = [steady.read(m, asked_s=0.0, answered_s=0.0) for m in moments]
    lease_trace = traced(*samples)
    first, last = steady.deadline_at(moments[0]), steady.deadline_at(moments[-1])
    if first is not None and last is not None and last > first + 2.2:
        assert lease_trace.renewals >= 1
        assert lease_trace.renewals >= (last - first - 2.2) / steady.granted_ttl_s


@examples(300)
@given(life=lives(), moments=st.lists(times(0.0, 400.0), min_size=1, max_size=12))
def test_unrenewed_time_is_never_overstated_nor_time_left_understated(
    life: SimulatedLease, moments: list[float]
) -> None:
    steady = SimulatedLease(life.granted_ttl_s, life.granted_at, life.renewals)
    moments = sorted(moments)
    lease_trace = traced(*(steady.read(m, asked_s=0.0, answered_s=0.0) for m in moments))
    ends_at = steady.deadline_at(moments[-1])
    if ends_at is not None:
        assert lease_trace.unrenewed_for_s <= moments[-1] - (ends_at - steady.granted_ttl_s) + 0.01
        assert lease_trace.remaining_s >= ends_at - moments[-1] - 0.01


def test_keepalive_hidden_by_rounding_does_not_make_the_next_look_late() -> None:
    """The first keepalive moves the deadline from 15.1s to 16.3s, and the next has 2.25s left."""
    life = SimulatedLease(15, 0.1, renewals=[1.3, 14.05])
    samples = (life.read(at, asked_s=0.0, answered_s=0.001) for at in (1.0, 2.0, 14.0, 14.5))

    assert traced(*samples).lowest_ttl_before_renewal_s() == pytest.approx(3.0, abs=0.01)


@examples(300)
@given(life=lives(), moments=st.lists(times(0.0, 400.0), min_size=2, max_size=12))
def test_ttl_left_before_a_renewal_is_never_understated(
    life: SimulatedLease, moments: list[float]
) -> None:
    steady = SimulatedLease(life.granted_ttl_s, life.granted_at, life.renewals)
    lease_trace = traced(*(steady.read(m, asked_s=0.0, answered_s=0.0) for m in sorted(moments)))
    for increase in lease_trace.increases:
        ends_at = steady.deadline_at(increase.asked_at)
        assert ends_at is not None
        assert increase.remaining_s >= ends_at - increase.asked_at - 0.01


def test_imprecise_sample_does_not_move_a_renewal_later() -> None:
    """A sample from a previous boot is uncertain by seconds, and fits both deadlines."""
    first = sample(0.0, 9, granted=10)
    uncertain = sample(20.0, -14, granted=10, took=10.0)
    lease_trace = traced(first, uncertain, sample(60.0, -45, granted=10))

    assert [(increase.asked_at, increase.renewals) for increase in lease_trace.increases] == [
        (0.0, 1)
    ]
    assert lease_trace.lowest_ttl_before_renewal_s() == 10.0
