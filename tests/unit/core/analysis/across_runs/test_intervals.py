"""Joining the successive runs of a continuous scan, and what carries over between them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.history_record import build_run_record
from lockdoctor.core.analysis.across_runs.intervals import (
    advance_prior_runs,
    carry_samples,
    compact_for_next_interval,
    merge_intervals,
    merge_prior_runs,
)
from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData, SessionData
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.sample_spans import compact_samples
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, LeaseSample
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings
from tests.support.factories.reports import a_key
from tests.support.factories.scans import HOLDER, LEASE_SAMPLES, a_snapshot, scan_data_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=30)
OTHER = a_key(lock=b"/l/r", lease_id=78, create_revision=40)
EVENTS: tuple[WatchEvent, ...] = (
    KeyPut(seen_at=5.0, key=WAITER),
    KeyPut(seen_at=15.0, key=OTHER),
    KeyDeleted(seen_at=25.0, key=WAITER.key, revision=400),
)
KEYS = ([HOLDER], [HOLDER, WAITER], [HOLDER, WAITER, OTHER], [HOLDER, OTHER])
"""The keys at the start and after each event."""


@given(events=st.integers(0, 3), sample_count=st.integers(0, 3))
def test_run_split_at_any_point_joins_back_to_the_whole(events: int, sample_count: int) -> None:
    probes = LeadershipProbe(20.0, 1, 5), LeadershipProbe(44.5, 2, 7)
    marks = [a_snapshot(at=at) for at in (10.0, 40.0)]
    whole = scan_data_of(KEYS[0], KEYS[-1], *EVENTS)
    whole = replace(
        whole, probes=probes, revision_snapshots=(*marks,), unread={LeaseId(77): "denied"}
    )
    whole = replace(whole, leadership=Leadership.from_samples(LEASE_SAMPLES, probes))
    whole = replace(whole, samples={LEASE: LEASE_SAMPLES, LeaseId(6): LEASE_SAMPLES[:1]})
    (prefix,) = whole.prefixes
    middle = a_snapshot(*KEYS[events], at=30.0)
    first = replace(
        whole,
        ended_at=30.0,
        probes=probes[:1],
        revision_snapshots=(marks[0],),
        prefixes=(replace(prefix, last=middle, events=EVENTS[:events]),),
        samples={LEASE: LEASE_SAMPLES[:sample_count], LeaseId(6): LEASE_SAMPLES[:1]},
        unread={LeaseId(77): "timed out", LEASE: "timed out"},
        leadership=Leadership.from_samples(LEASE_SAMPLES[:sample_count], probes[:1]),
    )
    grouped = group_into_locks(middle.keys, b"/l/", Policy())
    second = replace(
        whole,
        started_at=30.0,
        probes=probes[1:],
        revision_snapshots=(marks[1],),
        samples={LEASE: LEASE_SAMPLES},
        prefixes=(replace(prefix, first=middle, first_locks=grouped, events=EVENTS[events:]),),
        leadership=Leadership.from_samples(LEASE_SAMPLES[sample_count:], probes[1:]),
    )

    assert merge_intervals(first, second) == whole
    denied = replace(first, unread={LeaseId(5): "denied"})
    assert merge_intervals(denied, second).unread == {5: "denied", 77: "denied"}


def leases(*ids: int) -> frozenset[LeaseId]:
    return frozenset(map(LeaseId, ids))


def test_joined_sessions_take_their_state_from_the_second_run() -> None:
    idle, closed, taken, used, put_down, ended, new, late, released = map(LeaseId, range(1, 10))
    first = SessionData(
        first_listed_at={idle: 0.0, closed: 0.0, taken: 5.0},
        at_start=leases(idle, closed),
        listed=(idle, closed, taken, used, put_down, ended, released),
        keyless=leases(idle, closed, taken),
        in_use=leases(used, put_down, ended),
    )
    second = SessionData(
        first_listed_at={late: 70.0, taken: 45.0},
        at_start=leases(put_down, new, released),
        listed=(idle, taken, used, put_down, new, late, released),
        keyless=leases(put_down, new, late),
        in_use=leases(taken),
    )
    data = scan_data_of([HOLDER])
    sessions = merge_intervals(
        replace(data, sessions=first), replace(data, started_at=45.0, sessions=second)
    ).sessions

    assert sessions == replace(
        second,
        first_listed_at={idle: 0.0, closed: 0.0, taken: 5.0, new: 45.0, late: 70.0},
        at_start=leases(idle, put_down, released),
        keyless=leases(idle, put_down, new, late),
        in_use=leases(taken, used),
    )


def test_next_run_gets_compacted_samples_of_existing_leases() -> None:
    idle, gone = LeaseId(5), LeaseId(6)
    data = scan_data_of([HOLDER, WAITER])
    before = [
        replace(sample, raft_term=1) for sample in LEASE_SAMPLES if isinstance(sample, LeaseSample)
    ]
    older = dict.fromkeys((LEASE, WAITER.lease_id, idle, gone), before)
    sessions = SessionData(listed=(idle,), keyless=leases(idle, gone))
    probes = (LeadershipProbe(44.5, 2, 7),)
    now = replace(data, sessions=sessions, probes=probes)
    carried = compact_for_next_interval(carry_samples(replace(data, samples=older), now))

    assert carried.samples == {
        LEASE: compact_samples(LEASE_SAMPLES),
        WAITER.lease_id: compact_samples(before),
        idle: compact_samples(before),
    }
    assert carried.leadership == Leadership.from_samples([*before, *LEASE_SAMPLES], probes)
    assert compact_for_next_interval(now).samples == {LEASE: compact_samples(LEASE_SAMPLES)}


def carried_over(data: ScanData, known: KeySightings | None) -> KeySightings:
    """Return what a run carries over about its only hold, given what prior runs knew."""
    other = {OTHER.hold: a_hold(-9.0, -1.0, None)}  # it is gone
    prior_runs = replace(
        NO_PRIOR_RUNS, runs=4, holds={**other, **({HOLDER.hold: known} if known else {})}
    )
    after = advance_prior_runs(build_run_record(data, analyze(data), "scan", "limits"), prior_runs)
    assert (after.runs, list(after.holds)) == (5, [HOLDER.hold])
    return after.holds[HOLDER.hold]


def a_hold(first: float, last: float, held: float | None) -> KeySightings:
    return KeySightings(first_answered_at=first, last_asked_at=last, held_first_answered_at=held)


@pytest.mark.parametrize(
    ("known", "left"),
    [
        (None, a_hold(0.0, 45.0, 0.0)),
        (a_hold(-9.0, -1.0, None), a_hold(-9.0, 45.0, 0.0)),
        (a_hold(-9.0, -1.0, -5.0), a_hold(-9.0, 45.0, -5.0)),
        (a_hold(3.0, 4.0, 3.0), a_hold(0.0, 45.0, 0.0)),
    ],
)
def test_carried_over_hold_keeps_its_earliest_sighting(
    known: KeySightings | None, left: KeySightings
) -> None:
    assert carried_over(scan_data_of([HOLDER]), known) == left


@pytest.mark.parametrize(
    ("stored", "seen", "both"),
    [
        (a_hold(1.0, 5.0, 2.0), a_hold(3.0, 9.0, 4.0), a_hold(1.0, 9.0, 2.0)),
        (a_hold(3.0, 9.0, 4.0), a_hold(1.0, 5.0, 2.0), a_hold(1.0, 9.0, 2.0)),
        (a_hold(1.0, 5.0, None), a_hold(3.0, 9.0, 4.0), a_hold(1.0, 9.0, 4.0)),
        (a_hold(1.0, 5.0, None), a_hold(3.0, 9.0, None), a_hold(1.0, 9.0, None)),
        (None, a_hold(3.0, 9.0, 4.0), a_hold(3.0, 9.0, 4.0)),
    ],
)
def test_merging_prior_runs_keeps_the_earliest_sighting_of_a_hold(
    stored: KeySightings | None, seen: KeySightings, both: KeySightings
) -> None:
    other = {OTHER.hold: a_hold(0.0, 1.0, 0.0)}
    known = {HOLDER.hold: stored} if stored else {}
    prior_runs = replace(NO_PRIOR_RUNS, runs=7, holds={**other, **known})

    assert merge_prior_runs(
        prior_runs, replace(NO_PRIOR_RUNS, holds={HOLDER.hold: seen})
    ) == replace(prior_runs, holds={**other, HOLDER.hold: both})
