"""What compressing lease samples preserves and loses, against a simulated lessor."""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.inference.deadlines import CLOCK_DRIFT
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.inference.sample_spans import fold_into_spans
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import LeadershipProbe, Sample
from tests.support.factories.reports import NOON, a_lease_sample
from tests.support.simulated_lease import LEASE, SimulatedLease, kept_alive

ROUND_TRIP_S = 0.02
WIDTH_S = 1.0 + ROUND_TRIP_S
"""The width of the deadline interval that one sample gives."""

gaps = st.lists(st.floats(0.1, 400.0), min_size=2, max_size=25)
ttls = st.integers(2, 300)


def ends(samples: Sequence[Sample]) -> list[Sample]:
    return [sample for span in fold_into_spans(samples) for sample in span.kept_samples]


def take_samples(lease: SimulatedLease, gaps_s: Sequence[float]) -> list[Sample]:
    half = ROUND_TRIP_S / 2
    moments = accumulate(gaps_s)
    return [lease.read(moment, asked_s=half, answered_s=half) for moment in moments]


def proven(samples: Sequence[Sample], of: Sequence[Sample]) -> RenewalTrace:
    """Return the trace of `samples`, with the raft term confirmed after the last of `of`."""
    last = of[-1]
    probes = [LeadershipProbe(last.answered_at + 5, last.raft_term)]
    return build_trace(LEASE, samples, Leadership.from_samples(samples, probes))


@st.composite
def lives(draw: st.DrawFn) -> tuple[SimulatedLease, list[float]]:
    """Draw a lease with random renewals and leader changes, and the gaps between its samples."""
    granted_ttl_s, gaps_s = draw(ttls), draw(gaps)
    until = sum(gaps_s)
    moments = st.lists(st.floats(0.0, until), max_size=40).map(sorted)
    lease = SimulatedLease(
        granted_ttl_s=granted_ttl_s,
        granted_at=-draw(st.floats(0.0, granted_ttl_s - 1.0)),
        renewals=draw(moments),
        promotions=draw(st.lists(st.floats(0.0, until), max_size=3).map(sorted)),
        term_lag_s=draw(st.floats(0.0, 0.9)),
    )
    return lease, gaps_s


@given(lives())
def test_compressed_samples_never_prove_more_renewals_than_happened(
    life: tuple[SimulatedLease, list[float]],
) -> None:
    lease, gaps_s = life
    samples = take_samples(lease, gaps_s)

    lease_trace = proven(ends(samples), samples)

    happened = lease.renewals_between(samples[0].asked_at, samples[-1].answered_at)
    assert lease_trace.renewals <= happened


@given(ttls, st.floats(0.0, 1.0), gaps)
def test_compressed_samples_still_prove_renewals_by_survival(
    granted_ttl_s: int, phase: float, gaps_s: list[float]
) -> None:
    lease = kept_alive(granted_ttl_s, phase_s=phase * 0.3 * granted_ttl_s, until=sum(gaps_s))
    samples = take_samples(lease, gaps_s)
    between_s = samples[-1].asked_at - samples[0].answered_at
    outlived_s = between_s * (1 - 2 * CLOCK_DRIFT) - granted_ttl_s - 2 * WIDTH_S

    lease_trace = proven(ends(samples), samples)

    assert lease_trace.renewals >= math.ceil(outlived_s / granted_ttl_s)


@given(ttls, st.floats(0.0, 1.0), gaps)
def test_compression_loses_at_most_one_renewal_per_merged_increase(
    granted_ttl_s: int, phase: float, gaps_s: list[float]
) -> None:
    """The two remaining samples also place the deadline less precisely."""
    lease = kept_alive(granted_ttl_s, phase_s=phase * 0.3 * granted_ttl_s, until=sum(gaps_s))
    samples = take_samples(lease, gaps_s)

    everything, compressed = proven(samples, samples), proven(ends(samples), samples)

    increases = len(everything.increases)
    inexact = math.ceil((2 * WIDTH_S + CLOCK_DRIFT * sum(gaps_s)) / granted_ttl_s)
    assert compressed.renewals >= everything.renewals - max(0, increases - 1) - inexact


@given(lives(), st.integers(0, 25))
def test_incremental_compression_equals_compressing_at_once(
    life: tuple[SimulatedLease, list[float]], cut: int
) -> None:
    samples = take_samples(*life)

    in_parts = ends([*ends(samples[:cut]), *samples[cut:]])

    assert in_parts == ends(samples)


def test_compression_keeps_four_samples_and_the_total_count() -> None:
    samples = [a_lease_sample(at=NOON + 20 * number) for number in range(7)]

    assert [span.samples for span in fold_into_spans(samples)] == [2, 5]
    assert ends(samples) == [*samples[:2], *samples[-2:]]


def renewed_at(*moments: float) -> SimulatedLease:
    """Return a 60s lease that is renewed at these times."""
    return SimulatedLease(granted_ttl_s=60, granted_at=0.0, renewals=moments)


LATE = renewed_at(*range(40, 800, 40))
"""A lease that is renewed after two thirds of its TTL."""


@pytest.mark.parametrize("every_s", [7.0, 13.0, 33.0, 61.0])
def test_late_renewer_looks_overdue_at_most_once_under_compression(every_s: float) -> None:
    kept: list[Sample] = []
    surprises = 0
    for sample in take_samples(LATE, [3.3, *[every_s] * int(700 / every_s)]):
        lease_trace = proven([*kept, sample], [sample])
        surprises += bool(lease_trace.renewals) and is_overdue(lease_trace)
        kept = ends([*kept, sample])

    assert surprises <= 1
    assert len(kept) <= 8


def test_renewal_period_is_remembered_across_a_leader_change() -> None:
    lease = replace(LATE, promotions=[401.0])
    samples = take_samples(lease, [7.0] * 67)

    assert is_overdue(proven(samples[-3:], samples))
    assert not is_overdue(proven(ends(samples), samples))


def test_stopped_client_is_overdue_by_its_own_renewal_period() -> None:
    stopped = replace(LATE, renewals=[40.0, 80.0, 120.0, 160.0])
    overdue = []
    for until_s in (185.0, 199.0, 203.0):
        samples = take_samples(stopped, [3.3, *[13.0] * 12, until_s - 159.3])
        overdue.append(is_overdue(proven(ends(samples), samples)))

    assert overdue == [False, False, True]


def test_proven_renewal_survives_compression_across_a_leader_change() -> None:
    """The last sample of a term proves nothing: it may show the next leader's TTL reset."""
    lease = replace(renewed_at(*range(20, 400, 20)), promotions=[101.0])
    samples = take_samples(lease, [15.0, 25.0, 25.0, 25.0, 20.0])

    assert proven(ends(samples), samples).renewals > 0
