"""Protobuf's wire format, for the messages that no descriptor at hand describes."""

from typing import Any

lazy from google.protobuf.empty_pb2 import Empty  # --help and most reports decode nothing
lazy from google.protobuf.unknown_fields import UnknownFieldSet

VARINT = rb"[\x80-\xff]{0,9}[\0-\x7f]"
"""The regular expression of a varint."""


def decode_fields(message: bytes) -> dict[int, Any]:
    """Return a message's fields by number. Raises protobuf's DecodeError if it is malformed."""
    return {field.field_number: field.data for field in UnknownFieldSet(Empty.FromString(message))}


def decode_varint(varint: bytes) -> int:
    """Decode a protobuf int64."""
    number = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(varint))
    return number - (number >> 63 << 64)
