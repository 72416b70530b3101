"""Unary calls over one HTTP/2 connection, with unusual, broken and hostile servers."""

from __future__ import annotations

import random
from collections.abc import Callable

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import ProtocolError, frame
from lockdoctor.etcd.http2.protocol import STREAM_WINDOW, Http2Client
from lockdoctor.etcd.http2.stream import DEADLINE_EXCEEDED, OK, OPEN, UNAVAILABLE, UnaryCall
from tests.support.effort import examples
from tests.support.etcd.http2_server import HEADERS, TRAILERS, Peer, Request, data_frames, greeting

FIELDS = ((":method", "POST"), (":path", "/service/method"), ("content-type", "application/grpc"))


class Loopback:
    """A client wired to an in-memory server."""

    def __init__(self, settings: dict[int, int] | None = None) -> None:
        """Exchange the prefaces."""
        self.calls = Http2Client()
        self.peer = Peer()
        self.requests: list[Request] = []
        self.flush()
        self.poll(greeting(settings))

    def ask(self, *messages: bytes) -> list[UnaryCall]:
        """Start one call per message."""
        asked = [UnaryCall(message) for message in messages]
        self.calls.send(asked, FIELDS)
        self.flush()
        return asked

    def poll(self, data: bytes) -> None:
        """Deliver bytes from the server to the client."""
        self.calls.receive(data)
        self.flush()

    def flush(self) -> None:
        """Deliver the client's pending bytes to the server."""
        self.requests += self.peer.receive(self.calls.take_outgoing())

    def head(self, flags: int, stream: int, *fields: tuple[str, str]) -> bytes:
        """Build a HEADERS frame."""
        return frame(h2.HEADERS, flags, stream, self.peer.headers(fields))


def replies(calls: list[UnaryCall]) -> list[tuple[int, bytes]]:
    """Return the status and body of each call."""
    return [(call.status, bytes(call.body)) for call in calls]


def test_requests_arrive_with_headers_and_length_prefix_on_odd_streams() -> None:
    loopback = Loopback()
    loopback.ask(b"one", b"", b"three" * 10)

    assert [request.stream for request in loopback.requests] == [1, 3, 5]
    assert all(tuple(request.headers.items()) == FIELDS for request in loopback.requests)
    assert [request.message for request in loopback.requests] == [
        b"\0\0\0\0\3one",
        b"\0\0\0\0\0",
        b"\0\0\0\0\x32" + b"three" * 10,
    ]


def test_interleaved_responses_are_matched_to_their_calls() -> None:
    loopback = Loopback()
    asked = loopback.ask(b"1", b"3", b"5", b"7")
    mixed = [
        loopback.head(h2.END_HEADERS, 1, *HEADERS),
        loopback.head(h2.END_HEADERS, 3, *HEADERS),
        data_frames(3, b"third"),
        data_frames(1, b"first"),
        loopback.head(h2.END_HEADERS | h2.END_STREAM, 3, *TRAILERS),
        loopback.peer.answer(7, b"seventh"),
        loopback.peer.answer(5, b""),
        loopback.head(h2.END_HEADERS | h2.END_STREAM, 1, *TRAILERS),
    ]

    loopback.poll(b"".join(mixed))

    assert replies(asked) == [(OK, b"first"), (OK, b"third"), (OK, b""), (OK, b"seventh")]
    assert [call.stream for call in loopback.calls.take_finished()] == [3, 7, 5, 1]


def test_padding_priority_continuation_and_unknown_frames_are_handled() -> None:
    loopback = Loopback()
    (call,) = loopback.ask(b"1")
    block = loopback.peer.headers(HEADERS)
    body = b"\0\0\0\0\5hello"
    flags = h2.PADDED | h2.PRIORITIZED

    loopback.poll(frame(h2.HEADERS, flags, 1, b"\2" + b"prior" + block[:3] + b"\0\0"))
    loopback.poll(frame(h2.CONTINUATION, 0, 1, b""))
    loopback.poll(frame(h2.CONTINUATION, h2.END_HEADERS, 1, block[3:]))
    loopback.poll(frame(h2.PRIORITY, 0, 1, b"prior") + frame(0xBE, 0xFF, 9, b"whatever"))
    loopback.poll(frame(h2.DATA, h2.PADDED, 1, b"\x03" + body[:4] + b"\0" * 3))
    loopback.poll(frame(h2.DATA, 0, 1, b"") + frame(h2.DATA, 0, 1, body[4:]))
    loopback.poll(loopback.head(h2.END_HEADERS | h2.END_STREAM, 1, *TRAILERS))

    assert replies([call]) == [(OK, b"hello")]


def test_informational_response_is_skipped() -> None:
    """See RFC 9110, section 15.2."""
    loopback = Loopback()
    (call,) = loopback.ask(b"1")
    loopback.poll(
        loopback.head(h2.END_HEADERS, 1, (":status", "103")) + loopback.peer.answer(1, b"x")
    )
    assert replies([call]) == [(OK, b"x")]


def test_error_response_carries_status_and_message() -> None:
    loopback = Loopback()
    first, second = loopback.ask(b"1", b"3")
    loopback.poll(loopback.peer.refuse(1, 7, "etcdserver: permission%20denied"))
    loopback.poll(loopback.head(h2.END_HEADERS, 3, *HEADERS))
    fields = (("grpc-status", "16"), ("grpc-message", "no"))
    loopback.poll(loopback.head(h2.END_HEADERS | h2.END_STREAM, 3, *fields))

    assert (first.status, first.message) == (7, "etcdserver: permission denied")
    assert (second.status, second.message) == (16, "no")


def test_stream_reset_fails_only_that_call() -> None:
    loopback = Loopback()
    first, second = loopback.ask(b"1", b"3")
    loopback.poll(h2.reset_frame(1, 7) + loopback.peer.answer(3, b"x"))
    assert (first.status, first.message) == (UNAVAILABLE, "the stream was reset, code 7")
    assert replies([second]) == [(OK, b"x")]


def test_goaway_fails_only_unprocessed_calls() -> None:
    loopback = Loopback()
    first, second = loopback.ask(b"1", b"3")
    loopback.poll(frame(h2.GOAWAY, 0, 0, h2.SETTING.pack(0, 1)[2:] + b"\0\0\0\0bye"))

    assert (loopback.calls.capacity, loopback.calls.is_exhausted) == (0, True)
    assert (first.status, second.status) == (OPEN, UNAVAILABLE)
    loopback.poll(loopback.peer.answer(1, b"x"))
    assert replies([first]) == [(OK, b"x")]


def test_http_503_is_unavailable_and_resets_the_stream() -> None:
    loopback = Loopback()
    (call,) = loopback.ask(b"1")
    head = loopback.head(h2.END_HEADERS, 1, (":status", "503"), ("content-type", "text/html"))
    loopback.poll(head + frame(h2.DATA, h2.END_STREAM, 1, b"<html>"))
    assert (call.status, loopback.peer.resets) == (UNAVAILABLE, [1])


def test_pings_are_acknowledged_and_acks_are_not() -> None:
    loopback = Loopback()
    loopback.poll(frame(h2.PING, 0, 0, b"12345678") + frame(h2.PING, h2.ACK, 0, b"87654321"))
    assert loopback.peer.pongs == [b"12345678"]


def test_no_calls_are_allowed_before_the_server_settings() -> None:
    calls = Http2Client()
    assert calls.capacity == 0
    calls.receive(greeting())
    assert calls.capacity > 1000


def test_max_concurrent_streams_limits_open_calls() -> None:
    loopback = Loopback({h2.MAX_CONCURRENT_STREAMS: 2})
    assert loopback.calls.capacity == 2
    loopback.ask(b"1", b"3")
    assert loopback.calls.capacity == 0
    loopback.poll(loopback.peer.answer(3, b""))
    assert loopback.calls.capacity == 1
    loopback.poll(h2.settings_frame({h2.MAX_CONCURRENT_STREAMS: 0}))
    assert loopback.calls.capacity == 0
    assert loopback.peer.is_acknowledged


def test_connection_is_spent_when_stream_ids_run_out() -> None:
    loopback = Loopback()
    loopback.calls._writer.next_stream = h2.MAX_INT31 - 4
    assert loopback.calls.capacity == 3
    loopback.ask(b"1", b"2", b"3")
    assert (loopback.requests[-1].stream, loopback.calls.capacity, loopback.calls.is_exhausted) == (
        h2.MAX_INT31,
        0,
        True,
    )


@pytest.mark.parametrize("window", [0, 1, 7, 20])
def test_requests_are_split_to_fit_small_stream_windows(window: int) -> None:
    loopback = Loopback({h2.INITIAL_WINDOW_SIZE: window})
    messages = [bytes([65 + number]) * 10 for number in range(4)]
    asked = loopback.ask(*messages)
    for _ in range(15):
        for call in asked:
            loopback.poll(h2.window_update_frame(call.stream, 1))

    assert sorted(request.message[5:] for request in loopback.requests) == messages
    loopback.poll(b"".join(loopback.peer.answer(call.stream, call.request) for call in asked))
    assert replies(asked) == [(OK, message) for message in messages]


def test_requests_wait_for_both_connection_and_stream_windows() -> None:
    loopback = Loopback({h2.INITIAL_WINDOW_SIZE: 10**6})
    loopback.ask(b"x" * 60_000, b"y" * 20_000, b"z")
    assert len(loopback.requests) == 2
    loopback.poll(
        h2.settings_frame({h2.INITIAL_WINDOW_SIZE: 10}) + h2.window_update_frame(0, 10**6)
    )
    assert len(loopback.requests) == 2
    loopback.poll(h2.settings_frame({h2.INITIAL_WINDOW_SIZE: 30_000}))
    assert sorted(len(request.message) - 5 for request in loopback.requests) == [1, 20_000, 60_000]


def test_early_response_cancels_the_rest_of_the_request() -> None:
    loopback = Loopback({h2.INITIAL_WINDOW_SIZE: 3})
    (call,) = loopback.ask(b"long")
    loopback.poll(loopback.peer.refuse(1, 8, "too many"))
    loopback.poll(h2.window_update_frame(1, 100))
    assert (call.status, loopback.requests, loopback.peer.resets) == (8, [], [1])


def test_window_updates_keep_large_responses_flowing() -> None:
    loopback = Loopback()
    asked = loopback.ask(*[b""] * 8)
    large = random.Random(1).randbytes(3 * STREAM_WINDOW)  # noqa: S311  # no secret
    before = loopback.peer.allowed[0]

    loopback.poll(b"".join(loopback.peer.answer(call.stream, large) for call in asked))

    assert all(call.body == large for call in asked)
    for call in asked:
        assert 2 * STREAM_WINDOW < loopback.peer.allowed[call.stream] <= len(large) + 5
    assert len(large) < loopback.peer.allowed[0] - before <= 8 * (len(large) + 5)


def test_canceled_call_is_reset_and_late_frames_are_ignored() -> None:
    loopback = Loopback()
    first, second = loopback.ask(b"1", b"3")
    loopback.calls.cancel([first], DEADLINE_EXCEEDED, "late")
    loopback.flush()
    loopback.poll(
        loopback.peer.answer(1, b"late") + h2.reset_frame(1, 0) + h2.window_update_frame(1, 5)
    )
    loopback.poll(loopback.peer.answer(3, b"x"))

    assert (first.status, first.message, loopback.peer.resets) == (DEADLINE_EXCEEDED, "late", [1])
    assert replies([second]) == [(OK, b"x")]
    assert loopback.calls.take_finished() == [first, second]


def test_fail_all_fails_each_open_call_once() -> None:
    loopback = Loopback()
    first, second = loopback.ask(b"1", b"3")
    loopback.poll(loopback.peer.answer(1, b"x"))
    loopback.calls.fail_all("gone")
    loopback.calls.fail_all("gone again")
    assert (first.status, second.status, second.message) == (OK, UNAVAILABLE, "gone")
    assert loopback.calls.take_finished() == [first, second]


VIOLATIONS: dict[str, Callable[[Loopback], bytes]] = {
    "headers of no stream": lambda t: t.head(h2.END_HEADERS, 0, *HEADERS),
    "an answer to nothing": lambda t: t.peer.answer(5, b""),
    "an even stream": lambda t: t.head(h2.END_HEADERS, 2, *HEADERS),
    "a push": lambda _: frame(h2.PUSH_PROMISE, h2.END_HEADERS, 1, b"\0\0\0\2"),
    "data before headers": lambda _: data_frames(1, b"x"),
    "no trailers": lambda t: t.head(h2.END_HEADERS, 1, *HEADERS) + frame(0, 1, 1, b"\0\0\0\0\0"),
    "no status": lambda t: t.head(h2.END_HEADERS | h2.END_STREAM, 1, *HEADERS),
    "headers twice": lambda t: t.head(h2.END_HEADERS, 1, *HEADERS) * 2,
    "another headers": lambda t: t.head(4, 1, *HEADERS) + t.head(5, 1, *HEADERS, *TRAILERS),
    "no message": lambda t: t.head(h2.END_HEADERS, 1, *HEADERS) + t.head(5, 1, *TRAILERS),
    "two messages": lambda t: (
        t.head(h2.END_HEADERS, 1, *HEADERS)
        + data_frames(1, b"a")
        + data_frames(1, b"b")
        + t.head(5, 1, *TRAILERS)
    ),
    "compressed": lambda t: (
        t.head(h2.END_HEADERS, 1, *HEADERS)
        + frame(h2.DATA, 0, 1, b"\1\0\0\0\1x")
        + t.head(5, 1, *TRAILERS)
    ),
    "a web page": lambda t: t.head(4, 1, (":status", "200"), ("content-type", "text/html")),
    "not found": lambda t: t.head(5, 1, (":status", "404"), ("content-type", "application/grpc")),
    "no http status": lambda t: t.head(4, 1, ("content-type", "application/grpc")),
    "another's continuation": lambda _: frame(1, 0, 1) + frame(h2.CONTINUATION, 4, 3),
    "a break in headers": lambda _: frame(1, 0, 1) + frame(h2.PING, 0, 0, b"12345678"),
    "a stray continuation": lambda _: frame(h2.CONTINUATION, 4, 1),
    "endless headers": lambda _: frame(1, 0, 1) + frame(h2.CONTINUATION, 0, 1) * 100,
    "much of headers": lambda _: frame(1, 0, 1) + frame(h2.CONTINUATION, 0, 1, b"x" * 16000) * 5,
    "no HPACK": lambda _: frame(1, h2.END_HEADERS, 1, b"\xff\xff\xff"),
    "settings of a stream": lambda _: frame(h2.SETTINGS, 0, 1),
    "a short ping": lambda _: frame(h2.PING, 0, 0, b"123"),
    "a window that opens by nothing": lambda _: h2.window_update_frame(0, 0),
    "a window beyond all": lambda _: h2.window_update_frame(0, h2.MAX_INT31),
    "a farewell of a stream": lambda _: frame(h2.GOAWAY, 0, 1, b"\0" * 8),
    "a short farewell": lambda _: frame(h2.GOAWAY, 0, 0, b"\0"),
    "a large frame": lambda _: frame(h2.DATA, 0, 1, b"x" * 16_385),
}


@pytest.mark.parametrize("what", VIOLATIONS)
def test_protocol_violation_raises_protocol_error(what: str) -> None:
    loopback = Loopback()
    loopback.ask(b"1", b"3")
    with pytest.raises(ProtocolError) as caught:
        loopback.poll(VIOLATIONS[what](loopback))
    assert str(caught.value)
    assert "HTTP/2" not in str(caught.value)


@pytest.mark.parametrize(
    "data",
    [
        b"HTTP/1.1 400 Bad Request\r\n\r\n<html>",
        b"SSH-2.0-OpenSSH_9\r\n",
        b"\x15\x03\x01\x00\x02\x02\x46and more",
        frame(h2.PING, 0, 0, b"12345678"),
        frame(0xBE, 0, 0),
        frame(h2.HEADERS, 5, 1, b"\x88"),
    ],
)
def test_preface_without_settings_is_not_http2(data: bytes) -> None:
    with pytest.raises(ProtocolError, match="does not speak HTTP/2"):
        Http2Client().receive(data)


def conversation(seed: int) -> tuple[Loopback, list[UnaryCall], bytes]:
    """Start random calls, and return them with valid server bytes that complete them."""
    rng = random.Random(seed)  # noqa: S311  # no secret
    loopback = Loopback()
    asked = loopback.ask(*[b"%d" % number for number in range(rng.randrange(1, 12))])
    server_frames = []
    for call in rng.sample(asked, len(asked)):
        if rng.random() < 0.2:
            server_frames.append(frame(h2.PING, 0, 0, b"12345678"))
        if rng.random() < 0.2:
            server_frames.append(loopback.peer.refuse(call.stream, rng.randrange(1, 17), "no"))
        elif rng.random() < 0.2:
            server_frames.append(h2.reset_frame(call.stream, rng.randrange(14)))
        else:
            server_frames.append(
                loopback.peer.answer(call.stream, call.request * rng.randrange(1, 90))
            )
    return loopback, asked, b"".join(server_frames)


@examples(60)
@given(st.integers(0, 10**6), st.lists(st.integers(1, 60), max_size=60))
def test_chunk_boundaries_do_not_affect_responses(seed: int, sizes: list[int]) -> None:
    whole, expected, data = conversation(seed)
    whole.poll(data)
    loopback, asked, again = conversation(seed)
    assert again == data
    for size in sizes:
        loopback.poll(data[:size])
        data = data[size:]
    loopback.poll(data)

    assert not loopback.calls.open_calls
    assert replies(asked) == replies(expected)


def corrupted(original: bytes, rng: random.Random) -> bytes:
    """Flip, drop, duplicate or insert a few bytes."""
    data = bytearray(original)
    for _ in range(rng.randrange(1, 5)):
        at = rng.randrange(len(data) or 1)
        kind = rng.randrange(4)
        if kind == 0 and data:
            data[at] ^= 1 << rng.randrange(8)
        elif kind == 1:
            del data[at : at + rng.randrange(1, 12)]
        elif kind == 2:
            data[at:at] = data[at : at + rng.randrange(1, 60)]
        else:
            data[at:at] = rng.randbytes(rng.randrange(1, 12))
    return bytes(data)


@examples(300)
@given(st.integers(0, 10**9))
def test_corrupted_bytes_finish_every_call_exactly_once(seed: int) -> None:
    loopback, asked, data = conversation(seed)
    try:
        loopback.poll(corrupted(data, random.Random(seed)))  # noqa: S311  # no secret
    except ProtocolError:
        pass
    finally:
        ended = loopback.calls.take_finished()
        loopback.calls.fail_all("the end")
        ended += loopback.calls.take_finished()
    assert sorted(call.stream for call in ended) == [call.stream for call in asked]
    assert all(call.status != OPEN for call in asked)


def frames_at_random() -> st.SearchStrategy[bytes]:
    """Generate frames of any type with arbitrary payloads, on open and unknown streams."""
    blocks = [hpack.Encoder().encode(list(fields)) for fields in (HEADERS, TRAILERS)]
    payload = st.one_of(st.binary(max_size=24), st.sampled_from([*blocks, b"\0\0\0\0\1x"]))
    parts = (st.integers(0, 11), st.integers(0, 63), st.integers(0, 8), payload)
    return st.builds(frame, *parts)


@examples(300)
@given(st.lists(frames_at_random(), max_size=12))
def test_random_frames_never_yield_an_unsent_message(data: list[bytes]) -> None:
    loopback = Loopback()
    asked = loopback.ask(b"1", b"3", b"5")
    try:
        for raw_frame in data:
            loopback.calls.receive(raw_frame)
    except ProtocolError as refused:
        assert str(refused)  # noqa: PT017  # accepting the frames is also valid
    assert all(call.body in {b"x", b""} for call in asked if call.status == OK)
