"""Lock families: locks whose names differ only by an ID."""

import string
import uuid

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.model import hold_lengths

WORDS = st.text("ghijklmnopqrstuvwxyzGHIJKLMNOPQRSTUVWXYZ_-./:", min_size=1).map(str.encode)
"""Text without hexadecimal digits."""

HEX = st.text(string.hexdigits, min_size=8, max_size=64).map(str.encode)
IDS = st.one_of(
    st.integers(0, 2**64).map(b"%d".__mod__),
    st.uuids().map(lambda value: str(value).encode()),
)


def family_of(name: bytes) -> bytes:
    return hold_lengths.family_of(LockId(name, Recipe.GO_MUTEX)).name


@pytest.mark.parametrize(
    ("name", "family"),
    [
        (b"/orders/17", b"/orders/#"),
        (b"/orders/order-17.lock", b"/orders/order-#.lock"),
        (b"/orders/order17", b"/orders/order#"),
        (b"/u/550e8400-e29b-41d4-a716-446655440000/mail", b"/u/#/mail"),
        (b"/u/feedface", b"/u/#"),
        (b"/u/user_507f1f77bcf86cd799439011", b"/u/user_#"),
        (b"/u/507F1F77BCF86CD799439011", b"/u/#"),
        (b"/u/badcafe", b"/u/badcafe"),  # seven letters might be a word
        (b"/report/nightly", b"/report/nightly"),
        (b"/report/\xff\x00", b"/report/\xff\x00"),
        (b"", b""),
    ],
)
def test_numbers_hex_ids_and_uuids_become_a_placeholder(name: bytes, family: bytes) -> None:
    assert family_of(name) == family


@given(st.lists(WORDS, min_size=1, max_size=4), st.data())
def test_names_that_differ_only_by_ids_are_one_family(
    words: list[bytes], data: st.DataObject
) -> None:

    def a_name() -> bytes:
        return b"".join(word + data.draw(IDS) for word in words)

    assert family_of(a_name()) == family_of(a_name()) == b"".join(word + b"#" for word in words)


@given(HEX, HEX, WORDS)
def test_hex_id_that_fills_a_segment_becomes_a_placeholder(
    one: bytes, other: bytes, word: bytes
) -> None:
    assert family_of(word + b"/" + one) == family_of(word + b"/" + other) == word + b"/#"


@given(st.text("17abcdefx-#/").map(str.encode))
@example(b"x1deadbeef")
@example(b"deadbeef1x")
def test_family_of_is_idempotent(name: bytes) -> None:
    """A record can therefore be looked up by its family name."""
    assert family_of(family_of(name)) == family_of(name)


def test_uuid_of_only_digits_or_only_letters_is_one_id() -> None:
    assert {
        family_of(b"/x/%s" % str(uuid.UUID(int=number)).encode()) for number in (0, 2**128 - 1)
    } == {b"/x/#"}
