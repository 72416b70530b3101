"""The pipelined lease reader against members that are unusual, broken or hostile."""

from __future__ import annotations

import math
import random
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import Any

import pytest

from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample, NoSampleReason
from lockdoctor.errors import ClusterTimeoutError
from lockdoctor.etcd.client import EtcdCluster, connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import frame
from lockdoctor.etcd.http2.pool import MAX_FAILED_CONNECTIONS
from lockdoctor.etcd.throttle import INITIAL_IN_FLIGHT
from lockdoctor.etcd.ttl_grpc import MAX_TIMEOUTS
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.http2_server import (
    RAFT_TERM,
    Request,
    greeting,
    parse_ttl_request,
    ttl_of,
    ttl_response,
)
from tests.support.etcd.misbehaving_member import Script, ScriptedMember, Session, serving
from tests.support.eventually import eventually, run

IDS = range(0x7000, 0x7000 + 400)


def answer_all(session: Session, requests: Sequence[Request]) -> None:
    """Respond to every request, as etcd does."""
    for request in requests:
        session.answer(request)


class ReadResult:
    """The samples from a read, with the cluster's notes."""

    def __init__(self, cluster: EtcdCluster, answers: list[Any]) -> None:
        """Copy the notes before the cluster is closed."""
        self.notes = list(cluster.notes)
        self.answers = answers

    def assert_complete(self, ids: Iterable[int] = IDS) -> None:
        """Assert that each lease has exactly one sample, with the right TTLs and timestamps."""
        assert sorted(answer.lease_id for answer in self.answers) == sorted(ids)
        for answer in self.answers:
            assert isinstance(answer, LeaseSample)
            assert (answer.remaining_ttl_s, answer.granted_ttl_s) == ttl_of(answer.lease_id)
            assert answer.raft_term == RAFT_TERM
            assert answer.asked_at <= answer.answered_at


async def read(
    address: str,
    ids: Iterable[int] = IDS,
    *,
    with_keys: bool = False,
    times: int = 1,
    clock: SystemClock | None = None,
    per_s: float = math.inf,
    **more: Any,
) -> ReadResult:
    """Connect and look up the leases."""
    settings = ConnectionSettings(endpoints=(address,), **more)
    cluster = await connect(settings, clock or SystemClock(), per_s)
    try:
        for _ in range(times):
            leases = map(LeaseId, ids)
            answers = [sample async for sample in cluster.read_leases(leases, with_keys=with_keys)]
        return ReadResult(cluster, answers)
    finally:
        await cluster.close()


def serve(member: ScriptedMember, ids: Iterable[int] = IDS, **more: Any) -> ReadResult:
    """Start the mock member and look up the leases on it."""

    async def scenario() -> ReadResult:
        async with serving(member) as address:
            return await read(address, ids, **more)

    return run(scenario(), within_s=30)


def test_repeated_reads_share_one_connection_without_fallback() -> None:
    member = ScriptedMember(answer_all)
    result = serve(member, times=3)

    result.assert_complete()
    assert result.notes == []
    assert (member.sessions, len(member.asked), member.asked_by_rpc) == (1, 3 * len(IDS), [])


class JumpingClock(SystemClock):
    """A clock that jumps ahead on every call, so no two calls return the same time."""

    def __init__(self) -> None:
        """Start at the system time."""
        super().__init__()
        self._steps = random.Random(7)  # noqa: S311
        self._hurry_s = 0.0

    def now(self) -> float:
        """Return seconds since the Unix epoch."""
        self._hurry_s += self._steps.uniform(0, 0.001)
        return super().now() + self._hurry_s


def test_rate_limit_that_clears_between_two_clock_reads_does_not_stall() -> None:
    serve(ScriptedMember(answer_all), clock=JumpingClock(), per_s=100).assert_complete()


def test_rate_limited_requests_are_sent_in_bursts() -> None:
    """Waking up for each lookup would cost more than the lookup itself."""
    batches: list[int] = []

    def script(session: Session, requests: Sequence[Request]) -> None:
        batches.append(len(requests))
        answer_all(session, requests)

    ids = range(1, 801)
    serve(ScriptedMember(script), ids, per_s=5000).assert_complete(ids)

    arrived = list(accumulate(batches))
    paced = [size for size, total in zip(batches, arrived, strict=True) if total > 550]
    assert sum(paced) > 200
    assert len(paced) <= sum(paced) / 5


def test_requests_carry_few_headers_and_require_a_leader() -> None:
    """Every header costs the server memory."""
    headers: list[dict[str, str]] = []

    def script(session: Session, requests: Sequence[Request]) -> None:
        headers.extend(request.headers for request in requests)
        answer_all(session, requests)

    serve(ScriptedMember(script))

    assert len({tuple(fields.items()) for fields in headers}) == 1
    assert headers[0][":path"] == "/etcdserverpb.Lease/LeaseTimeToLive"
    assert (headers[0]["te"], headers[0]["content-type"]) == ("trailers", "application/grpc")
    assert headers[0]["hasleader"] == "true"
    assert len(headers[0]) <= 8
    assert "token" not in headers[0]


def in_small_bits(session: Session, requests: Sequence[Request]) -> None:
    """Open each stream's window a few bytes at a time until its request is complete."""
    answer_all(session, requests)
    begun = [request.stream for request in session.peer.requests.values() if not request.is_whole]
    session.write(b"".join(h2.window_update_frame(stream, 3) for stream in begun))


@pytest.mark.parametrize(
    ("settings", "script"),
    [
        ({h2.MAX_CONCURRENT_STREAMS: 1}, answer_all),
        ({h2.MAX_CONCURRENT_STREAMS: 3, h2.HEADER_TABLE_SIZE: 0}, answer_all),
        ({h2.INITIAL_WINDOW_SIZE: 5}, in_small_bits),
        ({h2.HEADER_TABLE_SIZE: 70}, answer_all),
    ],
)
def test_restrictive_http2_settings_are_respected(settings: dict[int, int], script: Script) -> None:

    def watched(session: Session, requests: Sequence[Request]) -> None:
        assert len(requests) <= settings.get(h2.MAX_CONCURRENT_STREAMS, 1000)
        script(session, requests)

    member = ScriptedMember(watched, greeting(settings))
    result = serve(member, IDS[:30])

    result.assert_complete(IDS[:30])
    assert (result.notes, member.asked_by_rpc) == ([], [])


def test_goaway_retries_only_the_unprocessed_requests() -> None:

    def script(session: Session, requests: Sequence[Request]) -> None:
        if session.number == 2:
            answer_all(session, requests)
        elif session.asked == len(requests):
            last = requests[len(requests) // 2].stream
            session.write(frame(h2.GOAWAY, 0, 0, h2.UINT32.pack(last) + b"\0\0\0\0"))
            answer_all(session, [request for request in requests if request.stream <= last])

    member = ScriptedMember(script)
    result = serve(member)

    result.assert_complete()
    assert result.notes == []
    assert member.sessions == 3
    assert 0 < len(member.asked_by_rpc) < len(IDS) // 2


def test_reset_streams_are_retried_through_grpc() -> None:

    def script(session: Session, requests: Sequence[Request]) -> None:
        for request in requests:
            if parse_ttl_request(request)[0] % 10 == 3:
                session.write(h2.reset_frame(request.stream, 7))
            else:
                session.answer(request)

    member = ScriptedMember(script)
    result = serve(member)

    result.assert_complete()
    assert result.notes == []
    assert sorted(member.asked_by_rpc) == [lease for lease in IDS if lease % 10 == 3]


@pytest.mark.parametrize("spoken", [0, 1, 9, 30, 60, 200, 500, 900])
def test_broken_connection_neither_loses_nor_duplicates_samples(spoken: int) -> None:
    ends: list[int] = []

    def script(session: Session, requests: Sequence[Request]) -> None:
        responses = [
            session.peer.answer(request.stream, ttl_response(parse_ttl_request(request)[0]))
            for request in requests
        ]
        if session.number > 0 or not requests:
            session.write(b"".join(responses))
        elif session.asked == len(requests):
            session.write(b"".join(responses)[:spoken])
            session.close()
            ends.extend(accumulate(map(len, responses)))

    member = ScriptedMember(script)
    result = serve(member)

    result.assert_complete()
    assert result.notes == []
    assert member.sessions == 2
    answered = sum(end <= spoken for end in ends)
    assert set(member.asked_by_rpc) >= set(IDS[answered:INITIAL_IN_FLIGHT])
    assert set(member.asked_by_rpc).isdisjoint(IDS[:answered])


def test_repeatedly_broken_connections_fall_back_to_grpc_with_a_note() -> None:

    def script(session: Session, requests: Sequence[Request]) -> None:
        if requests:
            session.close()

    member = ScriptedMember(script)
    result = serve(member)

    result.assert_complete()
    (note,) = result.notes
    assert f"accepted {MAX_FAILED_CONNECTIONS} connections without a response" in note
    assert member.sessions == MAX_FAILED_CONNECTIONS


def test_silent_member_raises_a_cluster_timeout() -> None:

    def script(session: Session, requests: Sequence[Request]) -> None:
        """Never respond."""

    async def scenario() -> None:
        async with serving(ScriptedMember(script)) as address:
            with pytest.raises(ClusterTimeoutError, match="timed out"):
                await read(address, command_timeout_s=0.4)

    run(scenario(), within_s=20)


def test_few_unanswered_requests_time_out_and_are_reset() -> None:
    lost = set(IDS[:: len(IDS) // (MAX_TIMEOUTS - 4)])
    sessions = set()

    def script(session: Session, requests: Sequence[Request]) -> None:
        sessions.add(session)
        answer_all(
            session, [request for request in requests if parse_ttl_request(request)[0] not in lost]
        )

    result = serve(ScriptedMember(script), command_timeout_s=1.5)

    failed = {sample.lease_id for sample in result.answers if isinstance(sample, FailedSample)}
    assert failed == lost
    assert {sample.reason for sample in result.answers if isinstance(sample, FailedSample)} == {
        NoSampleReason.TIMED_OUT
    }
    assert len(result.answers) == len(IDS)
    assert sum(len(session.peer.resets) for session in sessions) == len(lost)


def test_server_with_zero_concurrent_streams_falls_back_to_grpc() -> None:
    member = ScriptedMember(answer_all, greeting({h2.MAX_CONCURRENT_STREAMS: 0}))
    result = serve(member, IDS[:40])
    result.assert_complete(IDS[:40])
    assert len(member.asked_by_rpc) == 40


@pytest.mark.parametrize(
    "hello",
    [
        b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/html\r\n\r\n<html>",
        b"\0" * 9,
        frame(h2.GOAWAY, 0, 0, b"\0" * 8),
    ],
)
def test_non_http2_greeting_falls_back_to_grpc_with_a_note(hello: bytes) -> None:
    member = ScriptedMember(answer_all, hello)
    result = serve(member)

    result.assert_complete()
    (note,) = result.notes
    assert note.startswith("Lease requests fell back to the slower gRPC client: the")
    assert "does not speak HTTP/2" in note
    assert (member.asked, sorted(member.asked_by_rpc)) == ([], list(IDS))


def test_incomplete_greeting_falls_back_to_grpc_with_a_note() -> None:
    member = ScriptedMember(answer_all, b"\0\0\0")
    result = serve(member, dial_timeout_s=0.3)
    result.assert_complete()
    assert len(result.notes) == 1


def wrong_lease(session: Session, request: Request) -> bytes:
    """Return a response for a different lease."""
    return session.peer.answer(request.stream, ttl_response(parse_ttl_request(request)[0] + 1))


def no_message(session: Session, request: Request) -> bytes:
    """Return a response that is not valid protobuf."""
    return session.peer.answer(request.stream, b"\xff\xff\xff")


def web_page(session: Session, request: Request) -> bytes:
    """Return an HTML response."""
    fields = ((":status", "200"), ("content-type", "text/html"))
    head = frame(h2.HEADERS, h2.END_HEADERS, request.stream, session.peer.headers(fields))
    return head + frame(h2.DATA, h2.END_STREAM, request.stream, b"<html>")


def garbage(session: Session, request: Request) -> bytes:
    """Return bytes that are not HTTP/2 frames."""
    del session, request
    return bytes(range(256)) * 4


@pytest.mark.parametrize("broken", [wrong_lease, no_message, web_page, garbage])
def test_malformed_response_falls_back_to_grpc_with_a_note(broken: Any) -> None:

    def script(session: Session, requests: Sequence[Request]) -> None:
        for number, request in enumerate(requests):
            if number == 5:
                session.write(broken(session, request))
            else:
                session.answer(request)

    member = ScriptedMember(script)
    result = serve(member)

    result.assert_complete()
    (note,) = result.notes
    assert note.endswith(", which the fast reader does not support.")
    assert member.sessions == 1
    assert member.asked_by_rpc


@pytest.mark.parametrize("seed", range(8))
def test_corrupted_bytes_give_one_result_per_lease_or_a_timeout(seed: int) -> None:
    rng = random.Random(seed)  # noqa: S311  # no secret

    def script(session: Session, requests: Sequence[Request]) -> None:
        for request in requests:
            response = bytearray(
                session.peer.answer(request.stream, ttl_response(parse_ttl_request(request)[0]))
            )
            if rng.random() < 0.02:
                at = rng.randrange(len(response))
                response[at : at + rng.randrange(9)] = rng.randbytes(rng.randrange(9))
            session.write(bytes(response))

    member = ScriptedMember(script)
    try:
        result = serve(member, command_timeout_s=1.0)
    except ClusterTimeoutError as silent:
        assert "timed out" in str(silent)  # noqa: PT017  # a timeout is also acceptable
    else:
        assert sorted(answer.lease_id for answer in result.answers) == list(IDS)


@pytest.mark.parametrize(("one_in", "count"), [(1, 1), (1, 400), (2, 400)])
def test_denied_lookup_is_retried_without_keys_on_the_same_connection(
    one_in: int, count: int
) -> None:

    def script(session: Session, requests: Sequence[Request]) -> None:
        for request in requests:
            lease_id, wants_keys = parse_ttl_request(request)
            if wants_keys and lease_id % one_in == 0:
                session.write(
                    session.peer.refuse(request.stream, 7, "etcdserver: permission denied")
                )
            else:
                session.answer(request, [b"b", b"a"] if wants_keys else [])

    member = ScriptedMember(script)
    result = serve(member, IDS[:count], with_keys=True, command_timeout_s=60.0)

    result.assert_complete(IDS[:count])
    for answer in result.answers:
        assert answer.attached_keys == ((b"a", b"b") if answer.lease_id % one_in else None)
    assert (member.sessions, member.asked_by_rpc) == (1, [])


def test_rejected_token_is_refreshed_once() -> None:
    carried: list[str] = []

    def script(session: Session, requests: Sequence[Request]) -> None:
        for request in requests:
            carried.append(request.headers["token"])
            if carried[-1] == "token-1":
                refusal = "etcdserver: invalid auth token"
                session.write(session.peer.refuse(request.stream, 16, refusal))
            else:
                session.answer(request)

    member = ScriptedMember(script)
    result = serve(member, user="root", password="secret")

    result.assert_complete()
    assert (result.notes, member.tokens, member.sessions) == ([], 2, 1)
    assert carried == sorted(carried)
    assert set(carried) == {"token-1", "token-2"}
    assert sorted(member.asked_by_rpc) == sorted(
        lease for (lease, _), token in zip(member.asked, carried, strict=True) if token == "token-1"
    )


def test_exhausted_stream_ids_open_a_new_connection() -> None:
    member = ScriptedMember(answer_all)

    async def scenario() -> ReadResult:
        async with serving(member) as address:
            settings = ConnectionSettings(endpoints=(address,))
            cluster = await connect(settings, SystemClock(), math.inf)
            first = [a async for a in cluster.read_leases([LeaseId(IDS[0])], with_keys=False)]
            (pipe,) = cluster._leases.pool._connections
            pipe._calls._writer.next_stream = h2.MAX_INT31 - 8
            rest = [a async for a in cluster.read_leases(map(LeaseId, IDS[1:]), with_keys=False)]
            await cluster.close()
            return ReadResult(cluster, first + rest)

    run(scenario()).assert_complete()
    assert (member.sessions, member.asked_by_rpc) == (2, [])


def test_concurrent_reads_are_independent() -> None:
    member = ScriptedMember(answer_all)

    async def scenario() -> None:
        async with serving(member) as address:
            settings = ConnectionSettings(endpoints=(address,))
            cluster = await connect(settings, SystemClock(), math.inf)
            first = cluster.read_leases(map(LeaseId, IDS), with_keys=False)
            begun = [await first.__anext__()]
            abandoned = cluster.read_leases(map(LeaseId, IDS), with_keys=False)
            assert await abandoned.__anext__()
            await abandoned.aclose()  # type: ignore[attr-defined]  # it is a generator
            second = [a async for a in cluster.read_leases(map(LeaseId, IDS), with_keys=False)]
            ReadResult(cluster, second).assert_complete()
            ReadResult(cluster, begun + [a async for a in first]).assert_complete()
            await cluster.close()

    run(scenario())


def test_abandoned_read_resets_its_streams_and_keeps_the_connection() -> None:
    sessions = set()

    def script(session: Session, requests: Sequence[Request]) -> None:
        sessions.add(session)
        session.waiting += requests
        if session.asked < 40:
            answer_all(session, requests[:1])
        else:
            answer_all(session, requests)

    async def scenario() -> None:
        async with serving(ScriptedMember(script)) as address:
            settings = ConnectionSettings(endpoints=(address,))
            cluster = await connect(settings, SystemClock(), math.inf)
            sample = cluster.read_leases(map(LeaseId, IDS[:16]), with_keys=False)
            assert await sample.__anext__()
            await sample.aclose()  # type: ignore[attr-defined]  # it is a generator
            (session,) = sessions
            await eventually(lambda: len(session.peer.resets) == 15, within_s=10)
            session.asked = 100
            answers = [a async for a in cluster.read_leases(map(LeaseId, IDS), with_keys=False)]
            ReadResult(cluster, answers).assert_complete()
            await cluster.close()

    run(scenario())
