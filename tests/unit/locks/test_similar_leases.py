"""Slips in the ID of a lease: which living lease was meant, if any."""

from __future__ import annotations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from lockdoctor.locks.leases import LeaseId, hex_id, is_whole, might_be_lease, similar_leases

HOLDER, WAITER, OTHER = map(LeaseId, (0x5258A2A73D3F071E, 0x5258A2A73D3F0722, 0x45A2A8CD736703))
ALIVE = frozenset({HOLDER, WAITER, OTHER})

SLIPS = {
    "5258a2a73d3f07": (HOLDER, WAITER),  # two digits were not copied
    "58a2a73d3f071e": (HOLDER,),
    "5258a2a7d3f071e": (HOLDER,),
    "5258a2a73d3f071e1": (HOLDER,),
    "5259a2a73d3f071e": (HOLDER,),
    "2558a2a73d3f071e": (HOLDER,),
    "5258A2A73D3F07lE": (HOLDER,),
    "0x5258a2a73d3f071": (HOLDER,),
    "45a2a8cd7367": (OTHER,),  # Go's clients write it without its zeros
    "0045a2a8cd": (OTHER,),
    str(int(OTHER)): (OTHER,),
}


@pytest.mark.parametrize("word", SLIPS)
def test_one_slip(word: str) -> None:
    """A digit too few, too many, wrong, or swapped with the next one; a part; a decimal ID."""
    assert similar_leases(word, ALIVE) == SLIPS[word]


@pytest.mark.parametrize(
    "word",
    ["5258a2a73d3f071f", "5258a2a73d3f0700", "45a2a8cd736704", "feed", "/a/orders", "orders"],
)
def test_no_slip(word: str) -> None:
    """An ID that only the last digits tell from a living one is that of another session."""
    assert similar_leases(word, ALIVE) == ()


@given(lease=st.integers(1 << 40, (1 << 63) - 1), ended=st.integers(1, 0xFFFFF))
def test_a_lease_that_has_ended_is_no_slip(lease: int, ended: int) -> None:
    """Its neighbors live on: no ID that etcd has counted up is taken for theirs."""
    gone = (lease & ~0xFFFFF) | ended
    assume(gone != lease)

    for word in (hex_id(LeaseId(gone)), f"{gone:x}"):
        assert similar_leases(word, {LeaseId(lease)}) == ()


@given(lease=st.integers(1 << 60, (1 << 63) - 1), kept=st.integers(4, 15))
def test_a_beginning_and_an_end_lead_to_the_lease(lease: int, kept: int) -> None:
    """However much was cut off."""
    word = hex_id(LeaseId(lease))

    assert similar_leases(word[:kept], {LeaseId(lease)}) == (lease,)
    assert similar_leases(word[-kept:], {LeaseId(lease)}) == (lease,)


def test_which_words_are_whole() -> None:
    """Where leases cannot be listed, a short one might be a part of any."""
    assert is_whole("5258a2a73d3f071e", are_listed=False)
    assert not is_whole("45a2a8cd736703", are_listed=False)
    assert is_whole("45a2a8cd736703", are_listed=True)
    assert not is_whole("feed", are_listed=True)
    assert might_be_lease(" 0x5258A2A73D3F071E\n")
    assert not might_be_lease("/my-lock/orders")
