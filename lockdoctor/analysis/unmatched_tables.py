"""
Find the [[lock]] tables that miss the lock they were written for.

A lock has no keys while it is free, so a table that matches nothing is usually fine. It is reported
only if a scanned lock has almost its name, or if hardly any lock could have that name.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from fnmatch import fnmatchcase
from itertools import zip_longest

from msgspec import Struct

from lockdoctor.analysis.notes import LEASE_ID_SUFFIX, Note, UnmatchedTable
from lockdoctor.locks.name_pattern import WILDCARD
from lockdoctor.locks.policy import Policy, Rule, Scope
from lockdoctor.model.hold_lengths import family_pattern

MIN_TYPO_WORD_LENGTH = 4
"""In a shorter word, one letter tells locks apart: /shard-a and /shard-b, /eu and /us."""

_WORD = re.compile(r"[^\W\d_]+|\d+|\*")

_Words = tuple[str, ...]


def find_unmatched_tables(names: Iterable[bytes], policy: Policy) -> Iterator[UnmatchedTable]:
    """Yield a note for each [[lock]] that looks like a mistake, given the scanned locks' names."""
    tables = [rule for rule in policy.rules if rule.scope is not Scope.PREFIX]
    if not tables:
        return
    scanned = set(names)
    matched = {id(rule) for name in scanned for rule in policy.settings_for(name).lock_rules}
    tables = [table for table in tables if id(table) not in matched]
    tree = _build_tree(scanned if tables else ())
    for table in tables:
        meant = LEASE_ID_SUFFIX.sub(b"", table.prefix)  # a key, pasted as a name
        missed = sorted(
            name
            for name in _find_similar(meant, tree)
            if not _is_another_lock(name, table, policy.settings_for(name).lock_rules)
        )
        is_odd_name = table.scope is Scope.NAME and (not meant or WILDCARD in meant)
        if missed or is_odd_name:
            yield UnmatchedTable(table.scope, table.prefix, tuple(missed))


def find_missed_locks(notes: Iterable[Note]) -> dict[bytes, bytes]:
    """Return the nearly matched locks of a report, each with its table's name or pattern."""
    tables = (note for note in notes if isinstance(note, UnmatchedTable))
    return {name: table.written for table in tables for name in table.missed}


def is_misspelling(written: bytes, actual: bytes) -> bool:
    """Return whether two path segments differ, but only in case, punctuation or a typo."""
    is_sibling = family_pattern(written) == family_pattern(actual)
    return not is_sibling and _are_similar(_split_words(written), _split_words(actual))


def _is_another_lock(name: bytes, table: Rule, own_tables: Collection[Rule]) -> bool:
    """Return whether a similar name is known not to be the one that a table was meant for."""
    # Whoever wrote a table for this lock, or one for each spelling, knows them apart.
    if any(rule.scope is Scope.NAME for rule in own_tables):
        return True
    if table.scope is Scope.PATTERN:
        return bool(_find_similar(table.prefix, _build_tree(rule.prefix for rule in own_tables)))
    return WILDCARD not in table.prefix and family_pattern(name) == family_pattern(table.prefix)


class _Node(Struct):
    """A node in a tree of path segments. A table is compared only with the names on its path."""

    names: list[bytes] = []
    children: dict[bytes, _Node] = {}


def _build_tree(names: Iterable[bytes]) -> _Node:
    root = _Node()
    for name in names:
        node = root
        for segment in filter(None, name.split(b"/")):
            node = node.children.setdefault(segment, _Node())
        node.names.append(name)
    return root


def _find_similar(name: bytes, tree: _Node) -> list[bytes]:
    """Return the names in a tree that differ only in slashes, case, punctuation or typos."""
    nodes = [tree]
    for segment in filter(bytes.strip, name.split(b"/")):
        words = _split_words(segment)
        nodes = [
            child
            for node in nodes
            for other, child in node.children.items()
            if other == segment or _are_similar(words, _split_words(other))
        ]
    return [name for node in nodes for name in node.names]


def _split_words(segment: bytes) -> _Words:
    return tuple(_WORD.findall(segment.decode("utf-8", "replace").casefold()))


def _are_similar(written: _Words, actual: _Words) -> bool:
    """Return whether two path segments are the same but for punctuation, or for typos."""
    if written and fnmatchcase("".join(actual), "".join(written)):
        return True
    return 0 < len(written) == len(actual) and all(
        word in {other, "*"} or _is_typo(word, other)
        for word, other in zip(written, actual, strict=True)
    )


def _is_typo(word: str, other: str) -> bool:
    """Return whether two different words are one letter, or one swap of two letters, apart."""
    if not (word + other).isalpha() or max(len(word), len(other)) < MIN_TYPO_WORD_LENGTH:
        return False
    same = next(index for index, (x, y) in enumerate(zip_longest(word, other)) if x != y)
    a, b = word[same:], other[same:]
    return a[1:] == b[1:] or a[1:] == b or a == b[1:] or a == b[1::-1] + b[2:]
