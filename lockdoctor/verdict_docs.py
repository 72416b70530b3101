"""Reads the pages on verdicts and on the linter's rules, section by section."""

from __future__ import annotations

import re
from pathlib import Path

from msgspec import Struct

_PACKAGE = Path(__file__).parent
PLACES = (_PACKAGE / "verdicts.md", _PACKAGE.parent / "docs" / "verdicts.md")
"""The path of the page on verdicts in an installed package and in a checkout."""

RULES = (_PACKAGE / "lint.md", _PACKAGE.parent / "docs" / "lint.md")
"""The same for the page on the rules of `lockdoctor lint`."""

_SECTION = re.compile(r"^## (\S+)\n(.*?)(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_MEANS = re.compile(r"\*\*Means\.\*\* (.+?\.)(?:\s|$)", re.DOTALL)


class Explanation(Struct, frozen=True):
    """The section on one verdict or rule."""

    verdict: str
    """The verdict, or the rule."""
    text: str
    """Markdown."""

    @property
    def summary(self) -> str:
        """Return the first sentence of the meaning, on one line."""
        found = _MEANS.search(self.text)
        return " ".join(found[1].split()).replace("`", "").replace("*", "") if found else ""


def explanations(places: tuple[Path, ...] = PLACES) -> tuple[Explanation, ...]:
    """Return the section of each verdict or rule, in the order of the page."""
    page = next(place for place in places if place.is_file()).read_text(encoding="utf-8")
    return tuple(Explanation(name, text.strip()) for name, text in _SECTION.findall(page))
