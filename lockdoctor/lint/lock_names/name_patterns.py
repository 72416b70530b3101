"""What source code shows of a lock's name: constant parts, with unknown text between them."""

import re
from collections.abc import Iterable
from functools import cached_property

from msgspec import Struct

_SLASHES = re.compile(r"//+")


class NamePattern(Struct, frozen=True, dict=True):
    """The names that an expression can have: `("stock/", "")` for `"stock/" + sku`."""

    parts: tuple[str, ...]
    """The constant parts, in order. Any text can stand between two of them."""

    @cached_property
    def known_chars(self) -> int:
        """How many letters and digits are constant. The more, the more a match means."""
        return sum(char.isalnum() for part in self.parts for char in part)

    def matches(self, name: str) -> bool:
        """Return whether the expression can yield a name, apart from repeated and outer slashes."""
        first, *others = self._normalized
        text = _SLASHES.sub("/", f"/{name}/")
        if not others or not text.startswith(first):
            return text == first
        end = len(first)
        # Each part takes its leftmost place, so that no key can make this search slow.
        for index, part in enumerate(others, 1):
            # Around empty text, as in `path.Join(a, "", b)`, two parts have one slash in common.
            start = end - (text[end - 1 : end] == part[:1] == "/")
            found = text.find(part, start) if index < len(others) else text.rfind(part, start)
            if found < 0:
                return False
            end = found + len(part)
        return end == len(text)

    @cached_property
    def _normalized(self) -> tuple[str, ...]:
        """The parts with a slash at both ends, and repeated ones merged as `path.Join` does."""
        whole = concatenate((constant("/"), self, constant("/")))
        return tuple(_SLASHES.sub("/", part) for part in whole.parts)


ANY_NAME = NamePattern(("", ""))


def constant(text: str) -> NamePattern:
    return NamePattern((text,))


def concatenate(patterns: Iterable[NamePattern]) -> NamePattern:
    """Return the pattern of several strings that follow each other."""
    parts = [""]
    for pattern in patterns:
        parts[-1] += pattern.parts[0]
        parts += pattern.parts[1:]
    if len(parts) == 1:
        return constant(parts[0])
    return NamePattern((parts[0], *filter(None, parts[1:-1]), parts[-1]))
