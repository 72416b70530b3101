"""Parsing the state of the leader's count of expired leases."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.interfaces import MemberStatus
from lockdoctor.processes.server_metrics.expiry_count import parse_expiry_state

METRICS = b"""# HELP etcd_debugging_server_lease_expired_total The total number of expired leases.
etcd_debugging_server_lease_expired_total 12
etcd_server_id{server_id="e9e05c52164694d"} 1
etcd_server_is_leader 1
etcd_server_leader_changes_seen_total 3
etcd_server_proposals_failed_total 7
process_start_time_seconds 1.79000000012e+09
"""
STATUS = MemberStatus(
    asked_at=0.0,
    answered_at=0.0,
    endpoint="etcd:2379",
    cluster_id=1,
    member_id=2,
    leader_id=0x0E9E05C52164694D,
    raft_term=4,
    revision=1,
    version="3.5.1",
    alarms=(),
)
STATE = parse_expiry_state(METRICS, STATUS)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b"total 12", b"total 13"),
        (b"total 3", b"total 4"),
        (b"012e+09", b"112e+09"),
        (b"total 7", b"total 8"),
    ],
    ids=["expiry", "election", "restart", "revoke timed out"],
)
def test_state_changes_whenever_a_lease_may_have_expired(old: bytes, new: bytes) -> None:
    assert parse_expiry_state(METRICS.replace(old, new), STATUS) not in {STATE, None}


def test_state_changes_with_the_raft_term_but_not_with_the_role() -> None:
    assert parse_expiry_state(METRICS, replace(STATUS, raft_term=5)) not in {STATE, None}
    assert parse_expiry_state(METRICS, replace(STATUS, leader_id=None)) == STATE


@pytest.mark.parametrize(
    ("old", "new"),
    [(b"leader 1", b"leader 0"), (b"694d", b"694e"), (b"total 12", b"total NaN")],
    ids=["a follower", "another cluster", "no number"],
)
def test_only_the_leaders_count_has_a_state(old: bytes, new: bytes) -> None:
    assert parse_expiry_state(METRICS.replace(old, new), STATUS) is None


@given(st.integers(0, len(METRICS)), st.binary(max_size=20))
def test_damaged_metrics_never_raise(position: int, junk: bytes) -> None:
    state = parse_expiry_state(METRICS[:position] + junk + METRICS[position:], STATUS)

    assert state is None or state.isascii()
