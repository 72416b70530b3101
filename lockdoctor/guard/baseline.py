"""Known leftovers: one line each, which a person can read, review and edit."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec import Struct

from lockdoctor.guard.leftovers import Leftover, LeftoverKind


class KnownLeftover(Struct, frozen=True, kw_only=True):
    """Leftovers of one kind and one name that are accepted."""

    count: int
    """The maximum number of them."""
    kind: LeftoverKind
    name: str = ""
    """As a report shows it; `*` stands for any text. Empty for sessions."""

    def matches(self, kind: LeftoverKind, name: str) -> bool:
        """Return whether a leftover is one of these."""
        pattern = ".*".join(map(re.escape, self.name.split("*")))
        return kind is self.kind and re.fullmatch(pattern, name, re.DOTALL) is not None

    @property
    def line(self) -> str:
        """Return the entry as a line of a baseline."""
        return f"{self.count} {self.kind.value} {self.name}".rstrip()


def parse_baseline(text: str) -> tuple[KnownLeftover, ...]:
    """
    Return the entries of a baseline; empty lines and those with # are none.

    Raises:
        ValueError: A line is no entry; the message is one sentence for the user.
    """
    return tuple(
        _entry(line, number)
        for number, line in enumerate(text.splitlines(), 1)
        if line.strip() and not line.startswith("#")
    )


def _entry(line: str, number: int) -> KnownLeftover:
    found = re.fullmatch(r"\s*([1-9]\d*) +(\w+)(?: +(.+?))?\s*", line, re.ASCII)
    kinds = {kind.value: kind for kind in LeftoverKind}
    if found is None or found[2] not in kinds:
        raise ValueError(f"line {number} is not COUNT KIND NAME, with a KIND of {', '.join(kinds)}")
    return KnownLeftover(count=int(found[1]), kind=kinds[found[2]], name=found[3] or "")


def entries_of(named: Iterable[tuple[Leftover, str]]) -> tuple[KnownLeftover, ...]:
    """Return a baseline that accepts these leftovers, each with its name as text."""
    counts = Counter((each.kind, name) for each, name in named)
    return tuple(
        KnownLeftover(count=count, kind=kind, name=name)
        for (kind, name), count in sorted(counts.items(), key=lambda item: item[0][1])
    )


def without_known(
    named: Iterable[tuple[Leftover, str]], known: Sequence[KnownLeftover]
) -> tuple[list[Leftover], tuple[KnownLeftover, ...]]:
    """Return the leftovers that no entry accepts, and the entries without one."""
    places = [entry.count for entry in known]
    used: set[int] = set()
    new = []
    for leftover, name in named:
        matching = [n for n, entry in enumerate(known) if entry.matches(leftover.kind, name)]
        used.update(matching)
        place = next((n for n in matching if places[n]), None)
        if place is None:
            new.append(leftover)
        else:
            places[place] -= 1
    return new, tuple(entry for n, entry in enumerate(known) if n not in used)
