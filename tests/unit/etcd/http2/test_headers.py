"""HPACK encoding of request headers and decoding of response headers."""

from __future__ import annotations

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.etcd.http2.frames import ProtocolError
from lockdoctor.etcd.http2.headers import HeaderDecoder, HeaderEncoder

FIELDS = (
    (":method", "POST"),
    (":path", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("content-type", "application/grpc"),
    ("token", "secret.17"),
)

TEXT = st.text(st.characters(codec="ascii", categories=("L", "N")), min_size=1, max_size=8)
BLOCKS = st.lists(
    st.tuples(
        st.sampled_from([None, 0, 60, 4096]),
        st.lists(st.tuples(st.sampled_from(["grpc-message", "x-a", "x-b"]), TEXT), max_size=4),
    ),
    max_size=12,
)
"""Header blocks, each optionally preceded by a table size change."""


def decoded(server: hpack.Decoder, block: bytes) -> tuple[tuple[str, str], ...]:
    """Decode a block as a server would."""
    return tuple((str(name), str(value)) for name, value in server.decode(block))


def test_repeated_headers_take_one_byte_per_field() -> None:
    headers, server = HeaderEncoder(), hpack.Decoder()

    blocks = [headers.encode(FIELDS) for _ in range(5)]

    assert [decoded(server, block) for block in blocks] == [FIELDS] * 5
    assert [len(block) for block in blocks[1:]] == [len(FIELDS)] * 4
    assert len(set(blocks[1:])) == 1


def test_changed_token_is_encoded_correctly() -> None:
    headers, server = HeaderEncoder(), hpack.Decoder()
    other = (*FIELDS[:-1], ("token", "other.18"))

    for fields in (FIELDS, FIELDS, other, other, FIELDS, other, FIELDS, FIELDS):
        assert decoded(server, headers.encode(fields)) == fields


@pytest.mark.parametrize("size", [0, 40, 200])
def test_encoder_respects_a_smaller_header_table(size: int) -> None:
    headers, server = HeaderEncoder(), hpack.Decoder()
    server.decode(headers.encode(FIELDS))
    headers.limit_table(size)
    server.max_allowed_table_size = size

    for _ in range(4):
        assert decoded(server, headers.encode(FIELDS)) == FIELDS


def test_token_larger_than_the_table_is_encoded_correctly() -> None:
    headers, server = HeaderEncoder(), hpack.Decoder()
    fields = (*FIELDS[:-1], ("token", "j" * 5000))
    for _ in range(3):
        assert decoded(server, headers.encode(fields)) == fields


@given(BLOCKS)
def test_decoder_agrees_with_hpack_for_any_table_size(
    blocks: list[tuple[int | None, list[tuple[str, str]]]],
) -> None:
    server, plain, ours = hpack.Encoder(), hpack.Decoder(), HeaderDecoder()
    for size, fields in [(0, []), *blocks]:
        if size is not None:
            server.header_table_size = size
        for _ in range(2):
            block = server.encode(fields)
            expected = dict(decoded(plain, block)).get("grpc-message", "")
            head = ours.decode(block)
            assert head.grpc_message == expected
            assert head.block in {None, block}
            assert head.block is None or plain.header_table_size == 0


def test_grpc_message_is_percent_decoded() -> None:
    block = hpack.Encoder().encode([("grpc-status", "7"), ("grpc-message", "n%C3%B6 %zz%ff")])
    head = HeaderDecoder().decode(block)
    assert (head.grpc_status, head.grpc_message) == (7, "nö %zz�")


@pytest.mark.parametrize("status", ["", "x", "-1", "1234", "٣"])
def test_invalid_grpc_status_is_rejected(status: str) -> None:
    with pytest.raises(ProtocolError):
        HeaderDecoder().decode(hpack.Encoder().encode([("grpc-status", status)]))


@given(st.lists(st.binary(max_size=40), max_size=6))
def test_arbitrary_block_raises_only_protocol_error(blocks: list[bytes]) -> None:
    headers = HeaderDecoder()
    try:
        for block in blocks:
            headers.decode(block)
    except ProtocolError as refused:
        assert str(refused)  # noqa: PT017  # decoding it is also valid
