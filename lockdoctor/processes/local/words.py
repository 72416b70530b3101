"""Finds a text, or many 64-bit words, in a heap or a binary in one pass, at C speed."""

from collections.abc import Iterable, Iterator
from itertools import accumulate, compress, count
from mmap import mmap
from operator import add

WORD_BYTES = 8

_MAX_DIRECT_LOOKUPS = 512
"""Looking up this many words takes about as long as applying the tables to a chunk."""

_NONZERO_TO_FULL = bytes([0] + [0xFF] * 255)


def find_all(data: bytes | mmap, text: bytes, within: range | None = None) -> Iterator[int]:
    """Yield each offset of a text."""
    offset, end = (-1, len(data)) if within is None else (within.start - 1, within.stop)
    while (offset := data.find(text, offset + 1, end)) >= 0:
        yield offset


class WordFinder:
    """
    Finds aligned words that are alike in some bytes: lease IDs, or pointers into one heap.

    The IDs that one etcd member grants share their upper half, which is its member ID and its
    start time. Each distinct upper half gets one bit of a byte. A table maps each byte after
    the top one to the bits of the halves that have it, and a word can match only if one bit
    survives all the tables. This is a Bloom filter, applied to a whole chunk with bytes.translate.
    `python -m tests.benchmarks.go_heap` measures it.
    """

    def __init__(self, words: Iterable[int], *, are_pointers: bool = False) -> None:
        """
        Prepare the search. IDs that fit in 32 bits are skipped: memory is full of those.

        Args:
            are_pointers: Filter by the middle bytes, since all pointers into a heap start alike.
        """
        self._words = {word for word in words if are_pointers or word >> 32 not in (0, -1)}
        self._top, *positions = (4, 3, 2) if are_pointers else (7, 6, 5, 4)
        tops = {word >> 8 * self._top & 0xFF for word in self._words}
        self._top_table = bytes(0xFF * (byte in tops) for byte in range(256))
        self._tables = [(position, bytearray(256)) for position in positions]
        # Neighbors share a bit, so that its tables stay sparse.
        parts = sorted({tuple(word >> 8 * at & 0xFF for at in positions) for word in self._words})
        for number, part in enumerate(parts):
            for byte, (_, table) in zip(part, self._tables, strict=True):
                table[byte] |= 1 << number * 8 // len(parts)

    def discard(self, word: int) -> None:
        """Stop finding a word, even in the chunk that is being searched."""
        self._words.discard(word)

    def find(self, chunk: bytes) -> Iterator[tuple[int, int]]:
        """Yield the offset and value of each aligned word that is one of the words."""
        size = len(chunk) - len(chunk) % WORD_BYTES
        tops = chunk[self._top : size : WORD_BYTES].translate(self._top_table)
        # In most memory, this byte alone rules out every word, or all but one stretch of them.
        if (first := tops.find(0xFF)) < 0:
            return
        stop = tops.rfind(0xFF) + 1
        candidates, stretch = tops[first:stop], chunk[first * WORD_BYTES : stop * WORD_BYTES]
        if candidates.count(0xFF) > _MAX_DIRECT_LOOKUPS:
            mask = int.from_bytes(candidates, "little")
            for at, table in self._tables:
                mask &= int.from_bytes(stretch[at::WORD_BYTES].translate(table), "little")
                if not mask:
                    return
            candidates = mask.to_bytes(len(candidates), "little").translate(_NONZERO_TO_FULL)
        # Millions of a heap's pointers can pass the filter, so no Python code runs for a miss.
        *gaps, _ = candidates.split(b"\xff")
        indexes = list(map(add, accumulate(map(len, gaps)), count()))
        read_word = memoryview(stretch).cast("q").__getitem__
        for index in compress(indexes, map(self._words.__contains__, map(read_word, indexes))):
            yield (first + index) * WORD_BYTES, read_word(index)
