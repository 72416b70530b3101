"""Finding many words in one pass."""

import struct

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.processes.local.words import WordFinder

IDS = st.integers(1 << 32, (1 << 63) - 1) | st.integers(-(1 << 63), -(1 << 33))


@given(leases=st.lists(IDS, min_size=1, max_size=30), is_crowded=st.booleans(), data=st.data())
def test_word_finder_agrees_with_a_plain_loop(leases, is_crowded, data):
    near = st.sampled_from(leases).flatmap(
        lambda lease: st.integers(0, 62).map(lambda bit: lease ^ 1 << bit)
    )
    words = data.draw(st.lists(st.sampled_from([0, *leases]) | near | IDS, max_size=60))
    if is_crowded:  # so many words have the right top byte that the other tables are applied
        words += [leases[0] ^ 1 << 40] * 600
    part_of_a_word = struct.pack("<q", leases[0])[: data.draw(st.integers(0, 7))]

    matches = WordFinder(leases).find(struct.pack(f"<{len(words)}q", *words) + part_of_a_word)

    assert list(matches) == [(8 * at, word) for at, word in enumerate(words) if word in leases]


@given(
    offsets=st.lists(st.integers(0, 1 << 33), min_size=1, max_size=30),
    heap=st.sampled_from([1 << 26, 0xC0_0000_0000, 0x1E9D_0800_0000]),
    is_crowded=st.booleans(),
    data=st.data(),
)
def test_pointer_finder_agrees_with_a_plain_loop(offsets, heap, is_crowded, data):
    pointers = [heap + offset for offset in offsets]
    near = st.integers(0, 47).map(lambda bit: pointers[0] ^ 1 << bit)
    words = data.draw(st.lists(st.sampled_from([0, *pointers]) | near, max_size=60))
    if is_crowded:
        words += [pointers[0] ^ 1 << 20] * 600

    matches = WordFinder(pointers, are_pointers=True).find(struct.pack(f"<{len(words)}q", *words))

    assert list(matches) == [(8 * at, word) for at, word in enumerate(words) if word in pointers]
