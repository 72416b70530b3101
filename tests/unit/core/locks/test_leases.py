"""Parsing of lease IDs from user input."""

import pytest

from lockdoctor.core.locks.leases import parse_lease_id, try_parse_lease_id


@pytest.mark.parametrize("word", ["32698f1c0a1b2c3d", "0x32698f1c0a1b2c3d", "32698F1C0A1B2C3D"])
def test_hex_id_is_parsed_with_or_without_0x_in_any_case(word: str) -> None:
    assert try_parse_lease_id(word) == parse_lease_id(word) == 0x32698F1C0A1B2C3D


def test_id_is_decimal_only_if_too_long_for_hex() -> None:
    """Vitess writes decimal IDs. Shorter numbers are read as hex, as etcdctl does."""
    assert try_parse_lease_id(str(0x32698F1C0A1B2C3D)) == 0x32698F1C0A1B2C3D
    assert try_parse_lease_id("3632559124") == 0x3632559124


@pytest.mark.parametrize(
    "word",
    ["", "/my-lock/orders", "0", "9223372036854775808", "1800000000000000f", "dead_beef", "٣" * 18],
)
def test_name_zero_or_overflow_is_not_lease_id(word: str) -> None:
    assert try_parse_lease_id(word) is None
