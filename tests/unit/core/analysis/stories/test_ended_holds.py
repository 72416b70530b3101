"""Holds that ended during a run: their duration, and whether a client released them."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.history_record import build_run_record
from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.inference.hold_end import MAX_BRIEF_HOLD_S
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.core.locks.locks import Kind, LockKey
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.hold_lengths import PastHold
from tests.support.factories.reports import a_key
from tests.support.factories.scans import scan_data_of


def contender(lease: int, revision: int = 0) -> LockKey:
    return a_key(lock=b"/l/q", lease_id=lease, create_revision=revision or lease)


def joined(lease: int, at: float, revision: int = 0) -> KeyPut:
    return KeyPut(seen_at=at, key=contender(lease, revision))


def left(lease: int, at: float, revision: int = 900) -> KeyDeleted:
    return KeyDeleted(seen_at=at, key=contender(lease).key, revision=revision)


def read(at: float, remaining_s: int) -> Sample:
    """Return a sample of lease 1, whose TTL is 10s."""
    return LeaseSample(
        lease_id=LeaseId(1),
        asked_at=at,
        answered_at=at,
        granted_ttl_s=10,
        remaining_ttl_s=remaining_s,
        raft_term=2,
    )


def gone(at: float) -> Sample:
    return LeaseNotFound(lease_id=LeaseId(1), asked_at=at, answered_at=at, raft_term=2)


def recorded(data: ScanData) -> Sequence[PastHold]:
    return build_run_record(data, analyze(data), "scan", "limits").ended


def ended(
    initial: list[LockKey], *events: WatchEvent, samples: Sequence[Sample] = ()
) -> Sequence[PastHold]:
    """Return the ended holds, given the initial keys, watch events and samples of lease 1."""
    data = scan_data_of(initial, [], *events)
    by_lease = {LeaseId(1): samples} if samples else {}
    return recorded(
        replace(data, samples=by_lease, leadership=Leadership.from_samples(samples, ()))
    )


def endings(holds: Sequence[PastHold]) -> list[Ending]:
    return [past.ending for past in holds]


def test_hold_is_measured_from_the_front_of_the_queue() -> None:
    first, second, third = ended(
        [contender(1), contender(2)],
        left(1, 10.0, 900),  # began before the run
        joined(3, 12.0),
        left(2, 15.0, 901),  # held from 10 to 15, waited before
        left(3, 35.0, 902),  # held from 15 to 35
        joined(4, 40.0),  # still held
    )

    assert (first.at_least_s, first.at_most_s) == (pytest.approx(9.0, abs=0.1), None)
    assert (second.at_least_s, second.at_most_s) == (4.0, 6.0)
    assert (third.at_least_s, third.at_most_s) == (19.0, 21.0)


def test_waiter_that_gives_up_is_not_a_hold() -> None:
    assert ended([contender(1)], joined(2, 5.0), left(2, 6.0)) == ()


def test_holds_after_a_watch_gap_are_not_counted() -> None:
    gap = WatchGap(seen_at=8.0, why=CoverageGapReason.COMPACTED)

    assert ended([], joined(1, 5.0), gap, left(1, 9.0)) == ()


@pytest.mark.parametrize(
    ("samples", "ending"),
    [
        ([], Ending.UNKNOWN),
        ([read(6.0, 9)], Ending.RELEASED),  # the lease had not expired
        ([read(6.0, 8)], Ending.UNKNOWN),
        ([read(6.0, 8), read(15.0, 4)], Ending.RELEASED),  # the lease outlived the hold
        ([read(6.0, 9), gone(14.95)], Ending.RELEASED),  # a client closed the session
        ([read(11.0, 3), gone(16.0)], Ending.EXPIRED),
    ],
)
def test_lease_samples_tell_a_release_from_an_expiry(samples: list[Sample], ending: Ending) -> None:
    whole = ended([], joined(1, 5.0), left(1, 14.9), samples=samples)
    begun_earlier = ended([contender(1)], left(1, 14.9), samples=samples)

    assert endings(whole) == endings(begun_earlier) == [ending]


@pytest.mark.parametrize(
    ("lasted_s", "ending"),
    [(MAX_BRIEF_HOLD_S, Ending.RELEASED), (MAX_BRIEF_HOLD_S + 0.01, Ending.UNKNOWN)],
)
def test_brief_hold_counts_as_released_without_samples(lasted_s: float, ending: Ending) -> None:
    """The client has just written the key, so the lease cannot have expired."""
    assert endings(ended([], joined(1, 5.0), left(1, 5.0 + lasted_s))) == [ending]


def test_brief_hold_after_a_long_wait_does_not_count_as_released() -> None:
    """The client may have died while it waited."""
    holds = ended([contender(1)], joined(2, 5.0), left(1, 30.0), left(2, 30.5, 901))

    assert endings(holds) == [Ending.UNKNOWN] * 2


def test_hold_counts_as_released_if_its_lease_is_reused() -> None:
    jobs = joined(1, 5.0), left(1, 15.0, 900), joined(1, 16.0, 901), left(1, 30.0, 902)

    assert endings(ended([], *jobs)) == [Ending.RELEASED, Ending.UNKNOWN]


def test_deleted_key_without_a_lease_counts_as_released() -> None:
    key = replace(contender(1), lease_id=NO_LEASE)
    policy = Policy(tables=(ConfigTable(b"/l/", Limits(kind=Kind.LOCK)),))
    data = scan_data_of([], [], KeyPut(seen_at=5.0, key=key), left(1, 30.0), policy=policy)

    assert endings(recorded(data)) == [Ending.RELEASED]
