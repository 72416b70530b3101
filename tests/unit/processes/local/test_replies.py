"""Finding etcd's keepalive replies in memory, and nothing that only resembles one."""

import json
import struct
from functools import partial
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.processes.local.replies import Reply, ReplyFinder
from lockdoctor.processes.source_types import AwaitedReplies

import lockdoctor.etcd.protos  # isort: skip  # noqa: F401  # makes etcd3 load on today's protobuf
from etcd3 import etcdrpc  # isort: skip

CLUSTER, LEASE, TTL = 0xCDF8_1819_4E3A_8C32, 0x694D_A2AF_2190_1807, 60
LEADER = 0x8E9E_05C5_2164_694D


def over_grpc(cluster=CLUSTER, revision=7, more=b"", **fields):
    header = etcdrpc.ResponseHeader(
        cluster_id=cluster, member_id=1 << 63, revision=revision, raft_term=2
    )
    header.MergeFromString(more)
    # Without grantedTTL, this is also the encoding of a LeaseKeepAliveResponse.
    message = etcdrpc.LeaseTimeToLiveResponse(header=header, **{"ID": LEASE, "TTL": TTL, **fields})
    return message.ByteSize().to_bytes(5, "big") + message.SerializeToString()


def over_http(cluster=CLUSTER, revision=7, separators=(",", ":"), more=(), **fields):
    header = {"cluster_id": cluster, "member_id": 1 << 63, "revision": revision, "raft_term": 2}
    result = {"header": {name: str(value) for name, value in (*header.items(), *more)}}
    result |= {name: str(value) for name, value in {"ID": LEASE, "TTL": TTL, **fields}.items()}
    return json.dumps({"result": result}, separators=separators).encode()


def in_java_17(cluster=CLUSTER, revision=7, mark=1, more=b"", gaps=(16, 32), **fields):
    """Return a header's builder, the objects of unknown fields, the response and its header."""
    fields = {"ID": LEASE, "TTL": TTL, "grantedTTL": 1 << 32 | 1, **fields}
    header = struct.pack("<4Q", cluster, 1 << 63, revision, 2)
    response = struct.pack("<{}x3q{}x".format(*gaps), *fields.values())
    return header + struct.pack("<Q", mark) + more + response + header + struct.pack("<Q", 0xFF)


def in_java_25(*args, **fields):
    return in_java_17(*args, gaps=(24, 24), **fields)


def find(*chunks, cluster=CLUSTER, lease=LEASE):
    awaited = AwaitedReplies(cluster_id=cluster, min_revision=0, ttls={lease: TTL}, period_s=1)
    finder = ReplyFinder(awaited)
    return {reply for address, chunk in chunks for reply in finder.find(address, chunk)}


LEADER_ID = b"\x28" + b"\xff" * 9 + b"\x01"
ZONE = b"\x32\x04\x10\x07\x18\x3c"
"""An invented sixth field, whose text looks like a lease and its TTL."""
UNKNOWN_FIELD_OBJECTS = bytes(256)

ENCODERS = {
    "grpc": over_grpc,
    "grpc with leader_id": partial(over_grpc, more=LEADER_ID),
    "grpc with six fields": partial(over_grpc, more=LEADER_ID + ZONE),
    "http": over_http,
    "http with leader_id": partial(over_http, more=[("leader_id", LEADER)]),
    "http with six fields": partial(over_http, more=[("leader_id", LEADER), ("zone", "a")]),
    "java 17": in_java_17,
    "java 17 with leader_id": partial(in_java_17, more=UNKNOWN_FIELD_OBJECTS),
    "java 25": in_java_25,
    "java 25 with leader_id": partial(in_java_25, more=UNKNOWN_FIELD_OBJECTS),
    "java 25 with six fields": partial(in_java_25, more=UNKNOWN_FIELD_OBJECTS * 2),
}
FORMS = pytest.mark.parametrize("encode", ENCODERS.values(), ids=ENCODERS)


@FORMS
@given(
    cluster=st.integers(1, (1 << 64) - 1),
    lease=st.integers(-(1 << 63), (1 << 63) - 1).filter(bool),
    revision=st.integers(1, (1 << 63) - 1),
    around=st.binary(max_size=300),
    cuts=st.sets(st.integers(1, 1200), max_size=5),
)
def test_reply_has_one_address_wherever_the_chunks_end(
    encode, cluster, lease, revision, around, cuts
):
    heap = around + encode(cluster, revision, ID=lease) + around
    edges = pairwise([0, *sorted(cut for cut in cuts if cut < len(heap)), len(heap)])
    chunks = [(start, heap[start:end]) for start, end in edges]

    (reply,) = find((0, heap), cluster=cluster, lease=lease)

    assert reply == Reply(reply.address, lease, revision)
    assert find(*chunks, cluster=cluster, lease=lease) == {reply}


@FORMS
@pytest.mark.parametrize(
    "other",
    [
        {"cluster": CLUSTER + 1},
        {"ID": LEASE + 1},
        {"grantedTTL": TTL},  # TimeToLive, after a new leader has reset the lease
        {"TTL": -1},  # TimeToLive, after the lease has ended
    ],
    ids=str,
)
def test_other_replies_are_not_found(encode, other):
    assert find((0, encode(**other))) == set()


def test_gateway_may_add_spaces_but_its_reply_to_a_grant_is_no_keepalive():
    grant = json.dumps(json.loads(over_http())["result"], separators=(",", ":")).encode()

    assert len(find((0, over_http(separators=(", ", ":"))))) == 1
    assert find((0, grant + b"\n")) == set()


@pytest.mark.parametrize("encode", [in_java_17, in_java_25])
def test_java_object_that_a_collection_has_moved_is_not_found(encode):
    assert find((0, encode(mark=1 << 3 | 1))) == set()


@pytest.mark.parametrize("encode", [in_java_17, in_java_25])
def test_java_response_that_outlives_its_builder_is_not_found(encode):
    """A full collection moves the responses that a program keeps, and resets their mark words."""
    builder_bytes = 32

    assert find((0, encode()[builder_bytes:] * 2)) == set()


def test_chunks_that_are_not_adjacent_are_not_joined():
    reply = over_grpc()

    assert find((0, reply[:20]), (4096, reply[20:])) == set()
