"""What folding readings keeps, and what it loses, against a simulated lessor."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.inference.deadlines import CLOCK_DRIFT, Leadership
from lockdoctor.inference.lookup_schedule import compress, is_overdue
from lockdoctor.inference.renewals import RenewalTrace, trace
from lockdoctor.locks.leases import LeadershipProbe, Sample
from tests.support.factories.reports import NOON, an_observation
from tests.support.simulated_lease import LEASE, SimulatedLease, kept_alive

ROUND_TRIP_S = 0.02
WIDTH_S = 1.0 + ROUND_TRIP_S
"""How exactly one reading places the deadline."""

gaps = st.lists(st.floats(0.1, 400.0), min_size=2, max_size=25)
ttls = st.integers(2, 300)


def ends(samples: Sequence[Sample]) -> list[Sample]:
    return [sample for span in compress(samples) for sample in span.ends]


def looks(lease: SimulatedLease, gaps_s: Sequence[float]) -> list[Sample]:
    half = ROUND_TRIP_S / 2
    moments = accumulate(gaps_s)
    return [lease.read(moment, asked_s=half, answered_s=half) for moment in moments]


def proven(samples: Sequence[Sample], of: Sequence[Sample]) -> RenewalTrace:
    """What readings prove once an answer after all of them has confirmed the last raft term."""
    last = of[-1]
    probes = [LeadershipProbe(last.answered_at + 5, last.raft_term)]
    return trace(LEASE, samples, Leadership.of(samples, probes))


@st.composite
def lives(draw: st.DrawFn) -> tuple[SimulatedLease, list[float]]:
    """A lease with any renewals and any leaders, and when it is looked at."""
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
def test_folded_readings_never_prove_more_than_happened(
    life: tuple[SimulatedLease, list[float]],
) -> None:
    """For any renewals, any leaders and any looks."""
    lease, gaps_s = life
    samples = looks(lease, gaps_s)

    found = proven(ends(samples), samples)

    happened = lease.renewals_between(samples[0].asked_at, samples[-1].answered_at)
    assert found.renewals <= happened


@given(ttls, st.floats(0.0, 1.0), gaps)
def test_survival_is_proven_by_the_first_and_the_last_reading(
    granted_ttl_s: int, phase: float, gaps_s: list[float]
) -> None:
    """A lease that outlived its TTL was renewed as often as the time between demands."""
    lease = kept_alive(granted_ttl_s, phase_s=phase * 0.3 * granted_ttl_s, until=sum(gaps_s))
    samples = looks(lease, gaps_s)
    between_s = samples[-1].asked_at - samples[0].answered_at
    outlived_s = between_s * (1 - 2 * CLOCK_DRIFT) - granted_ttl_s - 2 * WIDTH_S

    found = proven(ends(samples), samples)

    assert found.renewals >= math.ceil(outlived_s / granted_ttl_s)


@given(ttls, st.floats(0.0, 1.0), gaps)
def test_folding_loses_one_renewal_for_a_reading_at_the_most(
    granted_ttl_s: int, phase: float, gaps_s: list[float]
) -> None:
    """Two rises that become one prove one less, and the two ends place it less exactly."""
    lease = kept_alive(granted_ttl_s, phase_s=phase * 0.3 * granted_ttl_s, until=sum(gaps_s))
    samples = looks(lease, gaps_s)

    everything, folded = proven(samples, samples), proven(ends(samples), samples)

    increases = len(everything.increases)
    inexact = math.ceil((2 * WIDTH_S + CLOCK_DRIFT * sum(gaps_s)) / granted_ttl_s)
    assert folded.renewals >= everything.renewals - max(0, increases - 1) - inexact


@given(lives(), st.integers(0, 25))
def test_folding_in_parts_is_folding_at_once(
    life: tuple[SimulatedLease, list[float]], cut: int
) -> None:
    """What is stored after each run is what would be kept of all readings together."""
    samples = looks(*life)

    in_parts = ends([*ends(samples[:cut]), *samples[cut:]])

    assert in_parts == ends(samples)


def test_what_is_counted_is_what_was_read() -> None:
    """Of many readings four stay, and the spans know for how many they stand."""
    samples = [an_observation(at=NOON + 20 * number) for number in range(7)]

    assert [span.samples for span in compress(samples)] == [2, 5]
    assert ends(samples) == [*samples[:2], *samples[-2:]]


def renewed_at(*moments: float) -> SimulatedLease:
    """A lease of 60 s that is renewed at some moments."""
    return SimulatedLease(granted_ttl_s=60, granted_at=0.0, renewals=moments)


LATE = renewed_at(*range(40, 800, 40))
"""Its client renews after two thirds of the TTL."""


@pytest.mark.parametrize("every_s", [7.0, 13.0, 33.0, 61.0])
def test_the_rhythm_of_a_client_stays_known(every_s: float) -> None:
    """Once a low TTL was no end, none is taken for it, whatever is left of the readings."""
    kept: list[Sample] = []
    surprises = 0
    for sample in looks(LATE, [3.3, *[every_s] * int(700 / every_s)]):
        found = proven([*kept, sample], [sample])
        surprises += bool(found.renewals) and is_overdue(found)
        kept = ends([*kept, sample])

    assert surprises <= 1
    assert len(kept) <= 8


def test_a_rhythm_is_forgotten_by_no_leader() -> None:
    """The readings under the leader before are kept."""
    lease = replace(LATE, promotions=[401.0])
    samples = looks(lease, [7.0] * 67)

    assert is_overdue(proven(samples[-3:], samples))
    assert not is_overdue(proven(ends(samples), samples))


def test_a_client_that_stopped_is_overdue_by_its_own_rhythm() -> None:
    """After two thirds of the TTL, where another one would be after a third."""
    stopped = replace(LATE, renewals=[40.0, 80.0, 120.0, 160.0])
    overdue = []
    for until_s in (185.0, 199.0, 203.0):
        samples = looks(stopped, [3.3, *[13.0] * 12, until_s - 159.3])
        overdue.append(is_overdue(proven(ends(samples), samples)))

    assert overdue == [False, False, True]


def test_a_renewal_proven_before_the_last_reading_survives_a_new_leader() -> None:
    """The last reading under a leader proves nothing: it might show the next one's work."""
    lease = replace(renewed_at(*range(20, 400, 20)), promotions=[101.0])
    samples = looks(lease, [15.0, 25.0, 25.0, 25.0, 20.0])

    assert proven(ends(samples), samples).renewals > 0
