"""Baselines: accepted leftovers, one per line, in a file that people review and edit."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.commands.guard.leftovers import BaselineEntry, Leftover, LeftoverKind
from lockdoctor.core.formatting import printable

WILDCARD = "*"

_HEADER = (
    "# lockdoctor guard: known leftovers",
    r"# COUNT KIND NAME; in NAME, * matches any text and \x2a is a literal *",
)
_KINDS = {kind.value: kind for kind in LeftoverKind}
_GUESSED_KINDS = (LeftoverKind.KEY, LeftoverKind.LOCK)
_COUNT = re.compile(r"[1-9][0-9]{0,17}")

type _Pattern = tuple[LeftoverKind, str]


def parse_baseline(text: str) -> tuple[BaselineEntry, ...]:
    """
    Parse a baseline file, skipping blank lines and comments.

    Raises:
        ValueError: A line is malformed. The message is meant for the user.
    """
    lines = enumerate(map(str.strip, text.splitlines()), 1)
    return tuple(_parse_line(line, number) for number, line in lines if line[:1] not in {"", "#"})


def _parse_line(line: str, line_number: int) -> BaselineEntry:
    count, kind, name = (*line.split(maxsplit=2), "", "")[:3]
    if not _COUNT.fullmatch(count) or kind not in _KINDS:
        raise ValueError(f"line {line_number} is not COUNT KIND NAME (KIND: {', '.join(_KINDS)})")
    return BaselineEntry(count=int(count), kind=_KINDS[kind], name=name)


def build_baseline(leftovers: Iterable[Leftover]) -> tuple[BaselineEntry, ...]:
    """Return the baseline that accepts exactly these leftovers."""
    counts = Counter((leftover.kind, _escaped_name(leftover)) for leftover in leftovers)
    return tuple(
        BaselineEntry(count=count, kind=kind, name=name)
        for (kind, name), count in sorted(counts.items(), key=lambda item: item[0][1])
    )


def format_baseline(entries: Iterable[BaselineEntry]) -> str:
    return "".join(f"{line}\n" for line in (*_HEADER, *(entry.line for entry in entries)))


def apply_baseline(
    leftovers: Sequence[Leftover], entries: Sequence[BaselineEntry]
) -> tuple[list[Leftover], tuple[BaselineEntry, ...]]:
    """
    Return the leftovers that no entry accepts, and the entries that match no leftover.

    Each entry accepts at most its count of leftovers.
    """
    allowance: Counter[_Pattern] = Counter()
    for entry in entries:
        allowance[entry.kind, entry.name] += entry.count
    index = _PatternIndex(allowance)
    used: set[_Pattern] = set()
    accepted: set[int] = set()
    # Those that fit two kinds come last, or they could use up the only entry that fits another.
    for position, leftover in sorted(
        enumerate(leftovers), key=lambda pair: pair[1].has_guessed_kind
    ):
        kinds = _GUESSED_KINDS if leftover.has_guessed_kind else (leftover.kind,)
        name = _escaped_name(leftover)
        matching = [pattern for kind in kinds for pattern in index.matching(kind, name)]
        used.update(matching)
        if pattern := next((pattern for pattern in matching if allowance[pattern]), None):
            allowance[pattern] -= 1
            accepted.add(position)
    unaccepted = [left for position, left in enumerate(leftovers) if position not in accepted]
    return unaccepted, tuple(entry for entry in entries if (entry.kind, entry.name) not in used)


def _escaped_name(leftover: Leftover) -> str:
    """Return a leftover's name as a baseline spells it, with any literal `*` escaped."""
    return printable(leftover.name).replace(WILDCARD, r"\x2a")


class _PatternIndex:
    """Finds the patterns that match a name without trying each of them."""

    def __init__(self, patterns: Iterable[_Pattern]) -> None:
        self._exact: set[_Pattern] = set()
        # Globs as (file position, pattern), keyed by kind and by their literal prefix and suffix.
        self._globs: dict[tuple[LeftoverKind, str, str], list[tuple[int, str]]] = defaultdict(list)
        for position, (kind, name) in enumerate(patterns):
            parts = name.split(WILDCARD)
            if len(parts) == 1:
                self._exact.add((kind, name))
            else:
                self._globs[kind, parts[0], parts[-1]].append((position, name))
        self._affix_lengths = {(len(start), len(end)) for _, start, end in self._globs}

    def matching(self, kind: LeftoverKind, name: str) -> Iterator[_Pattern]:
        """
        Yield the matching patterns: the exact one, which no other name can use, then the globs in
        file order.
        """
        if (kind, name) in self._exact:
            yield kind, name
        globs = (
            (position, glob)
            for start, end in self._affix_lengths
            if start + end <= len(name)
            for position, glob in self._globs.get((kind, name[:start], name[len(name) - end :]), ())
            if _contains_in_order(name[start : len(name) - end], glob.split(WILDCARD)[1:-1])
        )
        yield from ((kind, glob) for _, glob in sorted(globs))


def _contains_in_order(text: str, parts: Iterable[str]) -> bool:
    """Return whether all parts occur in the text in this order, without overlapping."""
    position = 0
    for part in parts:
        position = text.find(part, position)
        if position < 0:
            return False
        position += len(part)
    return True
