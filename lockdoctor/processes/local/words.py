"""Finds a text, or many 64-bit words, in a heap or a binary in one pass, at C speed."""

from collections.abc import Iterable, Iterator
from mmap import mmap

WORD_BYTES = 8

_MAX_DIRECT_LOOKUPS = 256
"""Looking up this many words takes about as long as applying one table to a chunk."""

_NONZERO_TO_ONE = bytes([0] + [1] * 255)


def find_all(data: bytes | mmap, text: bytes, within: range | None = None) -> Iterator[int]:
    """Yield each offset of a text."""
    offset, end = (-1, len(data)) if within is None else (within.start - 1, within.stop)
    while (offset := data.find(text, offset + 1, end)) >= 0:
        yield offset


class WordFinder:
    """
    Finds aligned words that are alike in four bytes: lease IDs, or pointers into one heap.

    The IDs that one etcd member grants share their upper half, which is its member ID and its
    start time. Each distinct upper half gets one bit of a byte. A table maps each of the upper
    bytes to the bits of the halves that have it, and a word can match only if one bit survives
    all four tables. This is a Bloom filter, applied to a whole chunk with bytes.translate.
    `python -m tests.benchmarks.go_heap` measures it.
    """

    def __init__(self, words: Iterable[int], *, are_pointers: bool = False) -> None:
        """
        Prepare the search. IDs that fit in 32 bits are skipped: memory is full of those.

        Args:
            are_pointers: Filter by the middle bytes, since all pointers into a heap start alike.
        """
        self._words = {
            word.to_bytes(WORD_BYTES, "little", signed=True): word
            for word in words
            if are_pointers or word >> 32 not in (0, -1)
        }
        positions = (4, 3, 2, 1) if are_pointers else (7, 6, 5, 4)
        self._tables = [(position, bytearray(256)) for position in positions]
        # Neighbors share a bit, so that its tables stay sparse.
        parts = sorted({tuple(word[position] for position in positions) for word in self._words})
        for number, part in enumerate(parts):
            for byte, (_, table) in zip(part, self._tables, strict=True):
                table[byte] |= 1 << number * 8 // len(parts)

    def find(self, chunk: bytes) -> Iterator[tuple[int, int]]:
        """Yield the offset and value of each aligned word that is one of the words."""
        columns = (chunk[at::WORD_BYTES].translate(table) for at, table in self._tables)
        bits = next(columns)
        candidates = bits.translate(_NONZERO_TO_ONE)
        # In most memory, the first byte alone rules out nearly every word.
        if candidates.count(1) > _MAX_DIRECT_LOOKUPS:
            mask = int.from_bytes(bits, "little")
            for column in columns:
                if not (mask := mask & int.from_bytes(column, "little")):
                    return
            candidates = mask.to_bytes(len(bits), "little").translate(_NONZERO_TO_ONE)
        for index in find_all(candidates, b"\1"):
            offset = index * WORD_BYTES
            if word := self._words.get(chunk[offset : offset + WORD_BYTES]):
                yield offset, word
