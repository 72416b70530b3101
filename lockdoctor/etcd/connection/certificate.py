"""
Read when a PEM certificate is valid.

Python's ssl module decodes only a peer's certificate, and etcd rejects an expired client
certificate with the same alert as any other. The layout is in RFC 5280, section 4.1.
"""

import base64
import re
from datetime import UTC, datetime
from typing import NamedTuple

_PEM = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]*)-----END")

_VERSION_TAG, _UTC_TIME_TAG = 0xA0, 0x17
_LONG_LENGTH = 0x80
"""If a length has this bit, its other bits count the bytes of the real length."""


class Validity(NamedTuple):
    """When a certificate becomes valid and when it expires, as POSIX timestamps."""

    begins_at: float
    expires_at: float


def read_validity(pem: bytes) -> Validity | None:
    """Return the validity of the first certificate in a PEM file; None if it has none."""
    match = _PEM.search(pem)
    try:
        certificate = _split_der(base64.b64decode(match[1] if match else b""))[0][1]
        fields = _split_der(_split_der(certificate)[0][1])
        _serial, _algorithm, _issuer, validity, *_ = (
            content for tag, content in fields if tag != _VERSION_TAG
        )
        begins_at, expires_at = (_parse_time(*time) for time in _split_der(validity))
    except IndexError, ValueError:
        return None
    return Validity(begins_at, expires_at)


def _split_der(data: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and the content of each DER value in a sequence."""
    values, offset = [], 0
    while offset < len(data):
        tag, length, start = data[offset], data[offset + 1], offset + 2
        if length & _LONG_LENGTH:
            start += length - _LONG_LENGTH
            length = int.from_bytes(data[offset + 2 : start], "big")
        offset = start + length
        values.append((tag, data[start:offset]))
    return values


def _parse_time(tag: int, content: bytes) -> float:
    text = content.decode("ascii")
    if tag == _UTC_TIME_TAG:  # two digits stand for the years 1950 to 2049
        text = ("19" if text >= "50" else "20") + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp()
