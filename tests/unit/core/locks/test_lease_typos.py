"""Suggesting the live lease that a mistyped lease ID refers to."""

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from lockdoctor.core.locks.lease_typos import (
    find_similar_leases,
    is_complete_lease_id,
    might_be_lease_id,
)
from lockdoctor.core.locks.leases import LeaseId, padded_hex_id

HOLDER, WAITER, OTHER = map(LeaseId, (0x5258A2A73D3F071E, 0x5258A2A73D3F0722, 0x45A2A8CD736703))
ALIVE = frozenset({HOLDER, WAITER, OTHER})

TYPOS = {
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


@pytest.mark.parametrize("word", TYPOS)
def test_typo_partial_or_decimal_id_suggests_lease(word: str) -> None:
    assert find_similar_leases(word, ALIVE) == TYPOS[word]


@pytest.mark.parametrize(
    "word",
    ["5258a2a73d3f071f", "5258a2a73d3f0700", "45a2a8cd736704", "feed", "/a/orders", "orders"],
)
def test_neighboring_id_or_unrelated_word_suggests_nothing(word: str) -> None:
    """An ID that differs only in its last digits belongs to another session."""
    assert find_similar_leases(word, ALIVE) == ()


@given(lease=st.integers(1 << 40, (1 << 63) - 1), ended=st.integers(1, 0xFFFFF))
def test_expired_lease_is_not_mistaken_for_typo(lease: int, ended: int) -> None:
    """Lease IDs are sequential, so an expired lease usually has live neighbors."""
    gone = (lease & ~0xFFFFF) | ended
    assume(gone != lease)

    for word in (padded_hex_id(LeaseId(gone)), f"{gone:x}"):
        assert find_similar_leases(word, {LeaseId(lease)}) == ()


@given(lease=st.integers(1 << 60, (1 << 63) - 1), kept=st.integers(4, 15))
def test_prefix_or_suffix_of_id_suggests_lease(lease: int, kept: int) -> None:
    word = padded_hex_id(LeaseId(lease))

    assert find_similar_leases(word[:kept], {LeaseId(lease)}) == (lease,)
    assert find_similar_leases(word[-kept:], {LeaseId(lease)}) == (lease,)


def test_short_id_is_complete_only_if_leases_can_be_listed() -> None:
    assert is_complete_lease_id("5258a2a73d3f071e", are_listed=False)
    assert not is_complete_lease_id("45a2a8cd736703", are_listed=False)
    assert is_complete_lease_id("45a2a8cd736703", are_listed=True)
    assert not is_complete_lease_id("feed", are_listed=True)
    assert might_be_lease_id(" 0x5258A2A73D3F071E\n")
    assert not might_be_lease_id("/my-lock/orders")
