"""Find names that differ from another only in slashes, case, accents, punctuation or typos."""

import re
import unicodedata
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from fnmatch import fnmatchcase
from functools import cached_property
from itertools import zip_longest

MIN_TYPO_WORD_LENGTH = 4
"""Shorter words are not checked for typos: /shard-a and /shard-b are different locks."""

MAX_PLAIN_SEARCHES = 8
"""
How many linear searches of a column are made before it is indexed.

Building the index costs about as much as this many searches.
"""

_INDEXED_LETTERS = 24
_GRAM = 3
_ACCENT = re.compile(r"[\u0300-\u036f]")
_WORD = re.compile(r"[^\W\d_]+|\d+|\*")

type Words = tuple[str, ...]


class NameIndex:
    """An index of lock names, to quickly find near misses for thousands of config tables."""

    def __init__(self, names: Iterable[bytes]) -> None:
        self._by_depth: dict[int, list[bytes]] = defaultdict(list)
        self._columns: dict[tuple[int, int], _Column] = defaultdict(_Column)
        for name in names:
            segments = _split_path(name)
            self._by_depth[len(segments)].append(name)
            for position, segment in enumerate(segments):
                self._columns[len(segments), position].names[segment].append(name)

    def find_similar(self, written: bytes) -> list[bytes]:
        """Return the names that are similar to a name or pattern, in every path segment."""
        segments = _split_path(written)
        names, similar = self._by_depth[len(segments)], {}
        for position, segment in enumerate(segments):
            if segment == b"*":
                continue
            column = self._columns[len(segments), position]
            similar[position] = found = column.find_similar(segment)
            if sum(len(column.names[other]) for other in found) < len(names):
                names = [name for other in found for name in column.names[other]]
        return [
            name
            for name in names
            if all(_split_path(name)[position] in found for position, found in similar.items())
        ]


class _Column:
    """The path segments at one position, across all names with the same number of segments."""

    def __init__(self) -> None:
        self.names: dict[bytes, list[bytes]] = defaultdict(list)
        self._found: dict[bytes, set[bytes]] = {}

    def find_similar(self, segment: bytes) -> set[bytes]:
        if segment not in self._found:
            words = split_words(segment)
            is_few = len(self._found) < MAX_PLAIN_SEARCHES
            others = self.names if is_few else self._list_candidates(words)
            found = {other for other in others if are_similar(words, split_words(other))}
            self._found[segment] = found | ({segment} if segment in self.names else set())
        return self._found[segment]

    def _list_candidates(self, words: Words) -> Iterable[bytes]:
        """
        Use the index to return a superset of the segments that are similar to `words`.

        `are_similar` has two tests: the same letters ignoring punctuation, or the same words except
        for typos. This combines the candidates for each test.
        """
        joined = "".join(words)
        runs = joined.split("*")
        by_letters = (
            [[gram] for run in runs for gram in _list_grams(run)]
            if len(runs) > 1
            else [[(joined,)]]
        )
        by_word = [
            [(len(words), position, variant) for variant in _list_variants(word)]
            for position, word in enumerate(words)
            if word != "*"
        ]
        return {*self._look_up_rarest(by_letters), *self._look_up_rarest(by_word)}

    def _look_up_rarest(self, conditions: Iterable[Iterable[Hashable]]) -> Iterable[bytes]:
        """
        Return the segments that meet the most selective of several conditions.

        Each condition is a list of index keys, and a segment meets it by having any of those keys.
        Without conditions, all segments are returned.
        """
        buckets = [[self._index.get(key, ()) for key in keys] for keys in conditions]
        if not buckets:
            return self.names
        rarest = min(buckets, key=lambda choice: sum(map(len, choice)))
        return (segment for bucket in rarest for segment in bucket)

    @cached_property
    def _index(self) -> dict[Hashable, list[bytes]]:
        index: dict[Hashable, list[bytes]] = defaultdict(list)
        for segment in self.names:
            words = split_words(segment)
            joined = "".join(words)
            keys: set[Hashable] = {(joined,), *_list_grams(joined)}
            for position, word in enumerate(words):
                keys.update((len(words), position, variant) for variant in _list_variants(word))
            for key in keys:
                index[key].append(segment)
        return index


def _list_grams(text: str) -> Iterator[str]:
    return (text[start : start + _GRAM] for start in range(len(text) - _GRAM + 1))


def _list_variants(word: str) -> set[str]:
    """
    Return a word, and every variant of it with one letter removed.

    Two words that differ by one typo have a variant in common: "lock" and "lcok" share "lok".
    """
    head = word[: _INDEXED_LETTERS + 1]
    shorter = (head[:at] + head[at + 1 :] for at in range(len(head))) if word.isalpha() else ()
    return {head[:_INDEXED_LETTERS], *shorter}


def _split_path(name: bytes) -> list[bytes]:
    return list(filter(bytes.strip, name.split(b"/")))


def split_words(segment: bytes) -> Words:
    """Return the words, numbers and wildcards of a path segment, in lowercase without accents."""
    # Unicode can encode an accent as part of its letter, or as a separate character (as macOS does
    # in file names). Decompose the text first, so that both forms are removed.
    text = unicodedata.normalize("NFD", segment.decode("utf-8", "replace"))
    return tuple(_WORD.findall(unicodedata.normalize("NFC", _ACCENT.sub("", text)).casefold()))


def are_similar(written: Words, actual: Words) -> bool:
    """Return whether two path segments are the same except for punctuation or typos."""
    if written and fnmatchcase("".join(actual), "".join(written)):
        return True
    return 0 < len(written) == len(actual) and all(
        word in {other, "*"} or _is_typo(word, other)
        for word, other in zip(written, actual, strict=True)
    )


def _is_typo(word: str, other: str) -> bool:
    """Return whether two different words differ by one letter, or by swapping adjacent letters."""
    if not (word + other).isalpha() or max(len(word), len(other)) < MIN_TYPO_WORD_LENGTH:
        return False
    same = next(index for index, (x, y) in enumerate(zip_longest(word, other)) if x != y)
    a, b = word[same:], other[same:]
    return a[1:] == b[1:] or a[1:] == b or a == b[1:] or a == b[1::-1] + b[2:]
