"""The lease response decoder agrees with protobuf on every input."""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.leases import LeaseId, Sample
from lockdoctor.etcd.connection.connection import Attempt
from lockdoctor.etcd.http2.stream import DEADLINE_EXCEEDED, OK, UnaryCall
from lockdoctor.etcd.protos import rpc, to_sample
from lockdoctor.etcd.ttl_batch import decode_results, encode_request

ATTEMPT: Any = None
"""A placeholder, because nothing is retried here."""

ASKED_AT, AT = 1.0, 2.0


def any_cluster(_message: Any, _attempt: Attempt) -> None:
    """Accept a response from any cluster."""


IDS = (1, 127, 128, 16_384, 0x694D_0000_0000_0001, 2**63 - 1, -1)
"""Lease IDs whose varints take from one to ten bytes."""

headers = st.builds(
    rpc.ResponseHeader, member_id=st.sampled_from([1, 2**62]), raft_term=st.sampled_from([0, 7])
)
usual = st.builds(
    rpc.LeaseTimeToLiveResponse,
    header=st.one_of(st.none(), headers),
    ID=st.sampled_from(IDS),
    TTL=st.sampled_from([-1, 0, 300]),
    grantedTTL=st.sampled_from([0, 600]),
).map(lambda message: message.SerializeToString())
oddities = st.sampled_from(
    [b"", b"\x10\x01", b"\x18\x09", b"\x20\x00", b"\x2a\x01k", b"\x0a\x02\x20\x09", b"\x98\x06\x01"]
)
"""Extra fields to add to a response: an ID, TTLs, a key, a header, an unknown field."""
odd = st.one_of(st.tuples(usual, oddities).map(b"".join), st.tuples(oddities, usual).map(b"".join))
broken = st.one_of(
    st.binary(max_size=40),
    st.tuples(usual, st.integers(0, 40)).map(lambda cut: cut[0][: cut[1]]),
)


def answered(lease_id: int, body: bytes, *, with_keys: bool = False, status: int = OK) -> UnaryCall:
    asked = LeaseId(lease_id)
    attempt: Attempt = ATTEMPT
    call = UnaryCall(encode_request(asked, with_keys=with_keys), (asked, with_keys, attempt))
    call.asked_at, call.status, call.body = ASKED_AT, status, body
    return call


def decoded(call: UnaryCall) -> Sample | None:
    """Decode the response with protobuf alone, as the reference."""
    lease_id, with_keys, _ = call.context
    try:
        message = rpc.LeaseTimeToLiveResponse.FromString(call.body)
    except DecodeError:
        return None
    if lease_id != message.ID:
        return None
    return to_sample(message, lease_id, ASKED_AT, AT, with_keys=with_keys)


@given(
    st.lists(
        st.tuples(
            st.one_of(usual, usual, odd, broken), st.sampled_from([None, *IDS]), st.booleans()
        ),
        max_size=30,
    )
)
def test_decoded_samples_match_protobuf(
    conversation: list[tuple[bytes, int | None, bool]],
) -> None:
    calls = [
        answered(other_id or id_in(body) or 1, body, with_keys=with_keys)
        for body, other_id, with_keys in conversation
    ]
    samples, failed = decode_results(calls, AT, any_cluster)

    expected = {call: decoded(call) for call in calls}
    assert samples == [sample for sample in expected.values() if sample is not None]
    assert [failure.call for failure in failed] == [
        call for call in calls if expected[call] is None
    ]
    assert all(failure.protocol_error is not None for failure in failed)


def id_in(body: bytes) -> int:
    """Return the lease ID in a response, or 1 if it does not parse."""
    try:
        return int(rpc.LeaseTimeToLiveResponse.FromString(body).ID)
    except DecodeError:
        return 1


def etcd_response(lease_id: int, remaining_ttl_s: int = 55, granted_ttl_s: int = 60) -> bytes:
    """Return a response as etcd would serialize it."""
    header = rpc.ResponseHeader(cluster_id=2**63 + 5, member_id=2**62, revision=9, raft_term=4)
    serialized: bytes = rpc.LeaseTimeToLiveResponse(
        header=header, ID=lease_id, TTL=remaining_ttl_s, grantedTTL=granted_ttl_s
    ).SerializeToString()
    return serialized


def test_last_of_two_lease_id_fields_wins() -> None:
    twice = [etcd_response(1) + b"\x10\x01", etcd_response(127) + b"\x10\x01"]
    samples, failed = decode_results(map(answered, (1, 127), twice), AT, any_cluster)

    assert [sample.lease_id for sample in samples] == [1]
    assert [failure.call.context[0] for failure in failed] == [127]


def test_response_for_another_lease_is_a_failure() -> None:
    right, wrong = answered(7, etcd_response(7)), answered(7, etcd_response(8))
    samples, failed = decode_results([right, wrong], AT, any_cluster)
    assert (len(samples), [failure.call for failure in failed]) == (1, [wrong])


def test_attached_keys_are_none_unless_requested() -> None:
    without = answered(1, etcd_response(1))
    body = without.body.replace(b"\x10\x01", b"\x10\x01\x10\x01")
    samples, _ = decode_results([without, answered(1, body, with_keys=True)], AT, any_cluster)
    assert [getattr(sample, "attached_keys", "gone") for sample in samples] == [None, ()]


def test_failed_call_yields_no_sample_despite_its_body() -> None:
    whole, failed = (
        answered(7, etcd_response(7)),
        answered(7, etcd_response(7), status=DEADLINE_EXCEEDED),
    )
    samples, lookups = decode_results([whole, failed], AT, any_cluster)
    assert (len(samples), lookups) == (1, [(failed, None)])


def test_cluster_id_is_checked_on_every_response() -> None:
    """A response from another cluster may differ only in its header."""
    bodies = [
        rpc.LeaseTimeToLiveResponse(
            header=rpc.ResponseHeader(cluster_id=cluster_id, member_id=1, raft_term=7),
            ID=1,
            TTL=3,
            grantedTTL=9,
        ).SerializeToString()
        for cluster_id in (0xA, 0xB)
    ]
    asked: list[int] = []

    def note(answer: Any, _attempt: Attempt) -> None:
        asked.append(answer.header.cluster_id)

    for body in (bodies[0], bodies[0], bodies[1], bodies[1]):
        decode_results([answered(1, body)], AT, note)

    assert asked == [0xA, 0xA, 0xB, 0xB]
