"""Identifying a member from its Status response, or from any response header."""

import pytest
from google.protobuf.message import Message

from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.etcd.connection.identify import Identity
from lockdoctor.etcd.protos import rpc

HEADER = {"cluster_id": 0xC1, "member_id": 7, "raft_term": 3, "revision": 9}


def a_status(*errors: str, learner: bool = False, **fields: object) -> Message:
    """Build a Status response. The errors and isLearner fields postdate etcd3's protos."""
    status: Message = rpc.StatusResponse(header=HEADER, version="3.5.1", raftTerm=4, **fields)
    newer = b"".join(b"\x42" + bytes([len(error)]) + error.encode() for error in errors)
    status.MergeFromString(newer + (b"\x50\x01" if learner else b""))
    return status


def test_identity_from_status_has_leader_version_and_alarms() -> None:
    """The raft term of the status is newer than that of its header."""
    identity = Identity(a_status(leader=7))

    assert identity.has_status
    assert (identity.cluster_id, identity.member_id, identity.leader_id) == (0xC1, 7, 7)
    assert (identity.raft_term, identity.version, identity.alarms) == (4, "3.5.1", ())
    assert identity.can_serve
    assert identity.rank > Identity(a_status(leader=8)).rank


def test_identity_from_a_header_ranks_below_a_known_leader() -> None:
    identity = Identity(rpc.LeaseTimeToLiveResponse(header=HEADER | {"raft_term": 4}, TTL=-1))

    assert not identity.has_status
    assert (identity.cluster_id, identity.member_id, identity.leader_id) == (0xC1, 7, None)
    assert (identity.raft_term, identity.version, identity.alarms) == (4, "", None)
    assert identity.can_serve
    assert identity.rank < Identity(a_status(leader=7)).rank


@pytest.mark.parametrize(
    "status",
    [a_status(leader=0), a_status("etcdserver: no leader"), a_status(leader=8, learner=True)],
)
def test_leaderless_member_or_learner_cannot_serve(status: Message) -> None:
    assert not Identity(status).can_serve


@pytest.mark.parametrize(
    ("errors", "alarms"),
    [
        (["memberID:18 alarm:NOSPACE "], [ClusterAlarm("NOSPACE", 18)]),
        (["memberID:18  alarm:NOSPACE"], [ClusterAlarm("NOSPACE", 18)]),  # as 3.7 prints it
        (["alarm:CORRUPT "], [ClusterAlarm("CORRUPT", 0)]),
        (
            ["memberID:2 alarm:NOSPACE ", "etcdserver: no leader", "memberID:1 alarm:CORRUPT "],
            [ClusterAlarm("CORRUPT", 1), ClusterAlarm("NOSPACE", 2)],
        ),
        (["memberID:3 alarm:NEW_ONE "], [ClusterAlarm("NEW_ONE", 3)]),
        (["\x1b[31malarm", "alarm"], []),
    ],
)
def test_alarms_are_parsed_from_status_errors_worst_first(
    errors: list[str], alarms: list[ClusterAlarm]
) -> None:
    assert Identity(a_status(*errors, leader=7)).alarms == tuple(alarms)
