"""Reads the sections of docs/verdicts.md, lint.md and glossary.md, which the package ships."""

from __future__ import annotations

import re
from pathlib import Path

from msgspec import Struct

_PACKAGE = Path(__file__).parent
PLACES = (_PACKAGE / "verdicts.md", _PACKAGE.parent / "docs" / "verdicts.md")
"""Where the verdicts are documented: in an installed package, and in a checkout."""

RULES = (_PACKAGE / "lint.md", _PACKAGE.parent / "docs" / "lint.md")
TERMS = (_PACKAGE / "glossary.md", _PACKAGE.parent / "docs" / "glossary.md")

_SECTION = re.compile(r"^## (\S+)\n(.*?)(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_MEANING = re.compile(r"\*\*Meaning\.\*\* (.+?\.)(?:\s|$)", re.DOTALL)


class Explanation(Struct, frozen=True):
    """The section on one verdict, lint rule or term."""

    verdict: str
    """The section's heading."""
    text: str
    """Markdown."""

    @property
    def summary(self) -> str:
        """Return the first sentence of the meaning, on one line."""
        match = _MEANING.search(self.text)
        return " ".join(match[1].split()).replace("`", "").replace("*", "") if match else ""


def explanations(places: tuple[Path, ...] = PLACES) -> tuple[Explanation, ...]:
    """Return the section of each verdict or rule, in the order of the page."""
    page = next(place for place in places if place.is_file()).read_text(encoding="utf-8")
    return tuple(Explanation(name, text.strip()) for name, text in _SECTION.findall(page))
