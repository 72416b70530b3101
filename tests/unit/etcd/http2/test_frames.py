"""Encoding and decoding HTTP/2 frames."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.etcd.http2 import frames as h2
from lockdoctor.etcd.http2.frames import Frame, FrameReader, ProtocolError, frame

FRAMES = st.tuples(
    st.integers(0, 255), st.integers(0, 255), st.integers(0, h2.MAX_INT31), st.binary(max_size=40)
)


def cut(data: bytes, sizes: list[int]) -> list[bytes]:
    """Split the data into chunks of these sizes, plus the remainder."""
    chunks = []
    for size in sizes:
        chunks.append(data[:size])
        data = data[size:]
    return [*chunks, data]


def read(reader: FrameReader, chunk: bytes) -> list[Frame]:
    """Feed a chunk, and return the frames that are now complete."""
    reader.feed(chunk)
    return list(iter(reader.next, None))


@given(st.lists(FRAMES, max_size=8), st.lists(st.integers(0, 30), max_size=20))
def test_frames_round_trip_with_any_chunking(frames: list[Frame], sizes: list[int]) -> None:
    stream = b"".join(frame(*fields) for fields in frames)
    reader = FrameReader()

    decoded = [fields for chunk in cut(stream, sizes) for fields in read(reader, chunk)]

    assert decoded == frames


def test_reserved_bit_of_the_stream_id_is_ignored() -> None:
    """See RFC 9113, section 4.1."""
    reader = FrameReader()
    assert read(reader, frame(h2.PING, 0, 5 | 1 << 31, b"")) == [(h2.PING, 0, 5, b"")]


def test_oversized_frame_is_rejected_from_its_header() -> None:
    with pytest.raises(ProtocolError, match="a frame of 16385 bytes"):
        read(FrameReader(), frame(h2.DATA, 0, 1, b"x" * 16385)[:9])


@given(st.binary(max_size=20), st.integers(0, 255), st.binary(max_size=20))
def test_padding_and_priority_are_stripped(content: bytes, padding: int, priority: bytes) -> None:
    padded = bytes([padding]) + content + b"\0" * padding
    assert h2.strip_padding(h2.DATA, h2.PADDED, padded) == content
    prioritised = bytes([padding]) + priority[:5].ljust(5, b"p") + content + b"\0" * padding
    assert h2.strip_padding(h2.HEADERS, h2.PADDED | h2.PRIORITIZED, prioritised) == content
    assert h2.strip_padding(h2.DATA, 0, content) == content


@pytest.mark.parametrize("payload", [b"", b"\x01", b"\x05abcd"])
def test_padding_longer_than_the_frame_is_rejected(payload: bytes) -> None:
    with pytest.raises(ProtocolError):
        h2.strip_padding(h2.HEADERS, h2.PADDED | h2.PRIORITIZED, payload)


@pytest.mark.parametrize(
    "payload",
    [
        b"\0\0\0",
        h2.SETTING.pack(h2.INITIAL_WINDOW_SIZE, 1 << 31),
        h2.SETTING.pack(h2.MAX_FRAME_SIZE, 16383),
        h2.SETTING.pack(h2.MAX_FRAME_SIZE, 1 << 24),
    ],
)
def test_truncated_or_out_of_range_settings_are_rejected(payload: bytes) -> None:
    with pytest.raises(ProtocolError):
        h2.parse_settings(payload)


@pytest.mark.parametrize(
    "read_content",
    [
        h2.parse_settings,
        h2.parse_uint32,
        lambda content: h2.strip_padding(h2.HEADERS, len(content) * 8, content),
        lambda content: h2.strip_padding(h2.DATA, h2.PADDED, content),
    ],
)
@given(payload=st.binary(max_size=60))
def test_arbitrary_payload_raises_only_protocol_error(
    read_content: Callable[[bytes], object], payload: bytes
) -> None:
    try:
        read_content(payload)
    except ProtocolError as refused:
        assert str(refused)  # noqa: PT017  # parsing it is also valid
