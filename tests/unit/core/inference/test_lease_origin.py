"""Decoding the granting member and the grant time from a lease ID."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.keys import SessionsAlike
from lockdoctor.core.inference.lease_origin import (
    CYCLE_MS,
    FIRST_ETCD_AT,
    LeaseOrigin,
    decode_lease_origin,
    group_by_origin,
    period_at_most_s,
)
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId
from tests.support.factories.reports import NOON, a_trace

MEMBER = 0x8E9E05C52164E94D
"""A member ID with bit 15 set. Lease IDs are positive, so they drop that bit."""
BITS = 0x694D


def an_id(started_at: float = NOON, grants: int = 0, bits: int = BITS) -> LeaseId:
    """Return the lease ID that a member started at `started_at` issues after `grants` grants."""
    return LeaseId((bits << 48) + (int(started_at * 1000) % CYCLE_MS << 8) + grants)


def test_granting_member_is_identified_by_its_low_15_bits() -> None:
    assert decode_lease_origin(an_id(), {MEMBER, 7}, NOON + 60) == LeaseOrigin(BITS, MEMBER, NOON)


@given(
    started_at=st.floats(FIRST_ETCD_AT, NOON),
    grants=st.integers(0, 1 << 24),
    later_s=st.floats(0.0, 3e8),
)
def test_time_in_a_lease_id_is_a_lower_bound(
    started_at: float, grants: int, later_s: float
) -> None:
    """This holds while the member issues fewer than 256 IDs per millisecond."""
    granted_at = started_at + grants / 256_000 + later_s
    decoded = decode_lease_origin(an_id(started_at, grants), {MEMBER}, granted_at)

    assert decoded is not None
    assert started_at - 0.001 <= decoded.not_before_at <= granted_at


@pytest.mark.parametrize(
    "lease_id",
    [1234, -7, 1, 0x1122334455667788, an_id(bits=BITS + 1), an_id(FIRST_ETCD_AT - 1)],
)
def test_id_from_no_current_member_has_no_origin(lease_id: int) -> None:
    """The client chose the ID, or the member has left the cluster."""
    assert decode_lease_origin(LeaseId(lease_id), {MEMBER}, NOON + 60) is None


def test_id_more_than_a_day_in_the_future_has_no_origin() -> None:
    assert decode_lease_origin(an_id(NOON), {MEMBER}, NOON - 86_399) is not None
    assert decode_lease_origin(an_id(NOON), {MEMBER}, NOON - 86_401) is None


def test_unknown_or_ambiguous_member_gives_only_the_member_bits() -> None:
    unknown = LeaseOrigin(BITS, None, NOON)

    assert decode_lease_origin(an_id(), (), NOON) == unknown
    assert decode_lease_origin(an_id(), {MEMBER, MEMBER & 0xFFFF}, NOON) == unknown


def renewed_trace(lease_id: int, granted_ttl_s: int = 60, every_s: float = 20.0) -> RenewalTrace:
    """Return the trace of a lease granted 3s before the first sample and renewed twice."""
    ttls = [(0.0, granted_ttl_s - 4)]
    for renewals in (1, 2):
        at = every_s * renewals + 2.0
        ttls.append((at, int(granted_ttl_s - (at - (every_s * renewals - 3.0)))))
    return a_trace(*ttls, lease_id=lease_id, granted_ttl_s=granted_ttl_s)


def test_sessions_are_grouped_by_member_ttl_and_renewal_period() -> None:
    groups = group_by_origin(
        [
            renewed_trace(an_id(grants=1)),
            renewed_trace(an_id(grants=2)),
            renewed_trace(an_id(grants=3), every_s=50.0),
            renewed_trace(an_id(NOON - 60, grants=4), granted_ttl_s=30, every_s=10.0),
            renewed_trace(1234, granted_ttl_s=30, every_s=10.0),
        ],
        {MEMBER},
        NOON + 60,
    )

    assert [(g.sessions, g.member, g.granted_ttl_s) for g in groups] == [
        (2, f"{MEMBER:x}", 60),
        (1, f"{MEMBER:x}", 60),
        (1, f"{MEMBER:x}", 30),
        (1, None, 30),
    ]
    assert groups[0].granted_after_at == NOON
    assert groups[0].every_at_most_s == pytest.approx(20.0, abs=2.0)
    assert groups[1].every_at_most_s == pytest.approx(50.0, abs=2.0)
    assert (groups[3].member_bits, groups[3].granted_after_at) == (None, None)


@given(every_s=st.floats(2.0, 55.0), first_s=st.floats(0.0, 50.0), then_s=st.floats(0.5, 100.0))
def test_renewal_period_is_never_underestimated(
    every_s: float, first_s: float, then_s: float
) -> None:

    def left(at: float) -> int:
        return int(60 - at % every_s - 1e-6)

    lease_trace = a_trace((first_s, left(first_s)), (first_s + then_s, left(first_s + then_s)))

    period_s = period_at_most_s(lease_trace)
    assert period_s is None or period_s >= every_s - 0.01


def test_no_sessions_give_no_groups() -> None:
    nothing: tuple[SessionsAlike, ...] = ()

    assert group_by_origin([], {MEMBER}, NOON) == nothing
