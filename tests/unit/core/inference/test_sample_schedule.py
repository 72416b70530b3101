"""Scheduling lease lookups to prove renewals with as few samples as possible."""

from hypothesis import example, given
from hypothesis import strategies as st

from lockdoctor.core.inference.sample_schedule import (
    ASSUME_STEADY_LEADER,
    is_overdue,
    needed_window_s,
    next_sample_at,
)
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import LeaseNotFound, LeaseSample, Sample
from tests.support.effort import examples
from tests.support.simulated_lease import LEASE, SimulatedLease, kept_alive


def track(life: SimulatedLease, needed: int, *, until: float, latency_s: float) -> list[Sample]:
    """Sample a lease on schedule until it is decided or the time is up."""
    samples = [life.read(0.0, asked_s=latency_s, answered_s=latency_s)]
    while (at := next_sample_at(samples, needed)) is not None and at <= until:
        assert at > samples[-1].answered_at
        samples.append(life.read(at + latency_s, asked_s=latency_s, answered_s=latency_s))
    return samples


@examples(400)
@given(
    granted=st.integers(2, 600),
    phase=st.floats(0.0, 0.999),
    needed=st.integers(1, 2),
    latency_s=st.floats(0.0, 0.1),
)
@example(granted=5, phase=0.5, needed=2, latency_s=0.0)  # last sample at the end of the window
def test_go_keepalive_is_proven_within_the_needed_window(
    granted: int, phase: float, needed: int, latency_s: float
) -> None:
    life = kept_alive(granted, phase_s=phase * granted / 3, until=granted * 4.0 + 30)
    first = life.read(0.0, asked_s=latency_s, answered_s=latency_s)
    assert isinstance(first, LeaseSample)
    window = needed_window_s(first, needed)
    samples = track(life, needed, until=window, latency_s=latency_s)

    assert build_trace(LEASE, samples, ASSUME_STEADY_LEADER).renewals >= needed
    assert len(samples) <= needed + 1


@examples(300)
@given(granted=st.integers(2, 600), age=st.floats(0.0, 0.95), latency_s=st.floats(0.0, 0.1))
def test_unrenewed_lease_is_seen_to_expire_within_five_samples(
    granted: int, age: float, latency_s: float
) -> None:
    life = SimulatedLease(granted, -age * granted)
    samples = track(life, 2, until=granted * 2.0 + 10, latency_s=latency_s)

    assert build_trace(LEASE, samples, ASSUME_STEADY_LEADER).renewals == 0
    assert isinstance(samples[-1], LeaseNotFound)
    assert len(samples) <= 5


def test_two_renewals_of_a_60s_lease_are_proven_within_44s() -> None:
    life = kept_alive(60, phase_s=0.0, until=120.0)
    samples = track(life, 2, until=60.0, latency_s=0.01)

    assert len(samples) == 3
    assert 40.0 < samples[-1].answered_at < 44.0


def test_renewal_just_before_expiry_is_detected_as_late() -> None:
    life = SimulatedLease(30, 0.0, renewals=[29.0, 58.0])
    samples = track(life, 1, until=60.0, latency_s=0.01)
    lease_trace = build_trace(LEASE, samples, ASSUME_STEADY_LEADER)

    assert lease_trace.renewals == 1
    assert (lease_trace.lowest_ttl_before_renewal_s() or 30) < 30 / 6


def test_lease_below_two_thirds_of_its_ttl_is_overdue() -> None:
    life = SimulatedLease(60, 0.0)
    in_time = [life.read(20.0, asked_s=0.0, answered_s=0.0)]
    late = [life.read(24.0, asked_s=0.0, answered_s=0.0)]

    assert not is_overdue(build_trace(LEASE, in_time, ASSUME_STEADY_LEADER))
    assert is_overdue(build_trace(LEASE, late, ASSUME_STEADY_LEADER))


def test_client_known_to_renew_late_is_not_overdue() -> None:
    life = SimulatedLease(30, 0.0, renewals=[29.0, 58.0, 87.0])
    samples = [life.read(at, asked_s=0.0, answered_s=0.0) for at in (5.0, 28.0, 30.0, 56.0)]

    assert is_overdue(build_trace(LEASE, samples[:2], ASSUME_STEADY_LEADER))
    assert not is_overdue(build_trace(LEASE, samples, ASSUME_STEADY_LEADER))
