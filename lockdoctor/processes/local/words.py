"""Finds many 64-bit words in a heap in one pass, at C speed."""

import re
from collections.abc import Iterable, Iterator

WORD_BYTES = 8

_NONZERO = re.compile(rb"[^\0]")


class WordFinder:
    """
    Finds aligned words, most of which have the same upper half.

    The IDs that one etcd member grants share their upper half, which is its member ID and its
    start time. Each distinct upper half gets one bit of a byte. A table maps each of the upper
    bytes to the bits of the halves that have it, and a word can match only if one bit survives
    all four tables. This is a Bloom filter, applied to a whole chunk with bytes.translate.
    """

    def __init__(self, words: Iterable[int]) -> None:
        """Prepare the search. Words that fit in 32 bits are skipped: memory is full of those."""
        self._words = {
            word.to_bytes(WORD_BYTES, "little", signed=True): word
            for word in words
            if word >> 32 not in (0, -1)
        }
        self._tables = {position: bytearray(256) for position in (7, 6, 5, 4)}
        for number, half in enumerate({word[4:] for word in self._words}):
            for position, table in self._tables.items():
                table[half[position - 4]] |= 1 << number % 8

    def find(self, chunk: bytes) -> Iterator[tuple[int, int]]:
        """Yield the offset and value of each aligned word that is one of the words."""
        mask = -1
        for position, table in self._tables.items():
            mask &= int.from_bytes(chunk[position::WORD_BYTES].translate(table), "little")
            if not mask:
                return
        for match in _NONZERO.finditer(mask.to_bytes(len(chunk) // WORD_BYTES, "little")):
            offset = match.start() * WORD_BYTES
            if word := self._words.get(chunk[offset : offset + WORD_BYTES]):
                yield offset, word
