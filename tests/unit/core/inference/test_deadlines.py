"""Overdue, lost and ghost leases, each reported only when two samples confirm it."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.renewals import Expired, ListedNotFound
from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S, expired_for_s, gone_since
from lockdoctor.core.inference.sample_schedule import next_sample_at
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, Sample
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.rules.lease_rules import analyze_expiry
from tests.support.factories.reports import NOON, a_lease_sample, a_trace

LEASE = LeaseId(7)


def late(at: float, remaining: int, lease: int = LEASE) -> Sample:
    """Return a sample of an 8s lease, taken `at` seconds after noon."""
    return a_lease_sample(
        at=NOON + at, remaining_ttl_s=remaining, granted_ttl_s=8, lease_id=lease, took_s=0.5
    )


def gone(at: float, lease: int = LEASE) -> Sample:
    """Return a sample that did not find the lease."""
    return LeaseNotFound(
        lease_id=LeaseId(lease), asked_at=NOON + at, answered_at=NOON + at + 0.5, raft_term=2
    )


@pytest.mark.parametrize(
    ("samples", "for_s"),
    [
        ([late(0.0, -1), late(5.4, -7)], None),
        ([late(0.0, -1), late(5.5, -7)], 7.0),
        ([late(0.0, -1), late(5.6, -7)], 7.0),
        ([late(0.0, 0), late(5.6, -6)], None),
        ([late(0.0, -300)], None),
        ([late(0.0, -1), late(5.6, -7), gone(7.0)], None),
        ([late(0.0, -1), late(3.0, 7), late(14.0, -3)], None),
        ([], None),
    ],
)
def test_two_negative_ttls_five_seconds_apart_are_overdue(
    samples: list[Sample], for_s: float | None
) -> None:
    assert expired_for_s(samples) == for_s


@given(
    moments=st.lists(st.floats(-8.0, 20.0), min_size=1, max_size=8).map(sorted),
    late_by_s=st.floats(0.0, 4.9),
)
def test_lease_revoked_within_five_seconds_of_expiry_is_never_overdue(
    moments: list[float], late_by_s: float
) -> None:
    samples: list[Sample] = [
        late(at, math.trunc(-at - 0.5)) if at + 0.5 < late_by_s else gone(at) for at in moments
    ]

    for end in range(len(samples) + 1):
        assert expired_for_s(samples[:end]) is None


def test_expired_lease_is_resampled_until_proven_overdue() -> None:
    """The first retry comes soon, because etcd revokes most expired leases within moments."""
    first, second = late(0.0, -1), late(1.5, -2)
    proof = late(7.25, -8)

    assert next_sample_at([first], 0) == NOON + 1.5
    assert next_sample_at([first, second], 0) == pytest.approx(
        NOON + 2.0 + CONFIRM_AFTER_S, abs=0.3
    )
    assert next_sample_at([first, second, proof], 2) is None


@pytest.mark.parametrize(
    ("samples", "since"),
    [
        ([gone(0.0), gone(5.4)], None),
        ([gone(0.0), gone(5.5)], NOON + 0.5),
        ([gone(0.0), gone(5.6)], NOON + 0.5),
        ([gone(0.0)], None),
        ([gone(0.0), late(2.0, 6), gone(8.0)], None),
        ([gone(0.0), gone(8.0), late(9.0, 6)], None),
        ([], None),
    ],
)
def test_lease_not_found_twice_five_seconds_apart_is_gone(
    samples: list[Sample], since: float | None
) -> None:
    assert gone_since(samples) == since


def traces(*sample_lists: list[Sample]) -> dict[LeaseId, RenewalTrace]:
    return {
        samples[0].lease_id: a_trace(samples=samples, lease_id=samples[0].lease_id)
        for samples in sample_lists
    }


@pytest.mark.parametrize(("listed_at", "is_ghost"), [(5.4, False), (5.5, True), (5.6, True)])
def test_lease_listed_five_seconds_after_it_was_not_found_is_a_ghost(
    listed_at: float,
    is_ghost: bool,  # noqa: FBT001
) -> None:
    verdicts = analyze_expiry(traces([gone(0.0), gone(9.0)]), (), {LEASE: NOON + listed_at})

    assert [verdict.kind for verdict in verdicts] == [VerdictKind.GHOST_LEASE] * is_ghost


def test_lease_not_found_once_or_not_listed_is_not_a_ghost() -> None:
    assert list(analyze_expiry(traces([gone(0.0)]), (), {LEASE: NOON + 60.0})) == []
    assert list(analyze_expiry(traces([gone(0.0), gone(9.0)]), (), {})) == []


def test_overdue_and_ghost_leases_are_one_finding_each() -> None:
    verdicts = analyze_expiry(
        traces(
            [gone(0.0, 1), gone(9.0, 1)],
            [gone(0.0, 2), gone(9.0, 2)],
            [late(0.0, -1, 3), late(9.0, -10, 3)],
            [late(0.0, 7, 4), late(9.0, 7, 4)],
        ),
        [LeaseId(3), LeaseId(4), LeaseId(5)],
        {LeaseId(1): NOON + 8.0, LeaseId(2): NOON + 7.0},
    )

    overdue, ghosts = verdicts
    assert (overdue.kind, overdue.leases) == (VerdictKind.OVERDUE, (3,))
    assert overdue.evidence == (Expired(leases=1, for_s=10.0),)
    assert ghosts.leases == (1, 2)
    assert ghosts.evidence == (ListedNotFound(leases=2, for_s=7.5),)
    assert (ghosts.severity, ghosts.confidence) == (Severity.WARNING, Confidence.PROVEN)
