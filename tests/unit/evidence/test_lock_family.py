"""Locks whose names differ by an ID only."""

from __future__ import annotations

import string
import uuid

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from lockdoctor.locks.locks import LockId, Recipe
from lockdoctor.model import prior_runs as past

WORDS = st.text("ghijklmnopqrstuvwxyzGHIJKLMNOPQRSTUVWXYZ_-./:", min_size=1).map(str.encode)
"""Text without a digit, in which no letter is one of a hexadecimal number."""

HEX = st.text(string.hexdigits, min_size=8, max_size=64).map(str.encode)
IDS = st.one_of(
    st.integers(0, 2**64).map(b"%d".__mod__),
    st.uuids().map(lambda each: str(each).encode()),
)


def family_of(name: bytes) -> bytes:
    return past.family_of(LockId(name, Recipe.GO_MUTEX)).name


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
def test_each_id_is_left_out(name: bytes, family: bytes) -> None:
    """Numbers, hexadecimal numbers and UUIDs, as a whole segment or a part of one."""
    assert family_of(name) == family


@given(st.lists(WORDS, min_size=1, max_size=4), st.data())
def test_names_that_differ_by_ids_only_are_one_family(
    words: list[bytes], data: st.DataObject
) -> None:
    """Whatever the IDs are, and wherever they stand; other words make another family."""

    def a_name() -> bytes:
        return b"".join(word + data.draw(IDS) for word in words)

    assert family_of(a_name()) == family_of(a_name()) == b"".join(word + b"#" for word in words)


@given(HEX, HEX, WORDS)
def test_hexadecimal_ids_stand_alone(one: bytes, other: bytes, word: bytes) -> None:
    """Beside letters, digits might be a part of a word."""
    assert family_of(word + b"/" + one) == family_of(word + b"/" + other) == word + b"/#"


@given(st.text("17abcdefx-#/").map(str.encode))
@example(b"x1deadbeef")
@example(b"deadbeef1x")
def test_a_family_is_its_own(name: bytes) -> None:
    """Its name has no ID left, so a record can be found by it."""
    assert family_of(family_of(name)) == family_of(name)


def test_random_uuids_never_fall_apart() -> None:
    """Their parts can be letters alone."""
    assert {
        family_of(b"/x/%s" % str(uuid.UUID(int=each)).encode()) for each in (0, 2**128 - 1)
    } == {b"/x/#"}
