"""Load the sections of verdicts.md, lint-rules.md and glossary.md, which ship in the package."""

import re
from pathlib import Path

from msgspec import Struct

_PACKAGE = Path(__file__).parents[1]
VERDICT_DOC_PATHS = (_PACKAGE / "verdicts.md", _PACKAGE.parent / "docs" / "verdicts.md")
"""The paths of the verdict docs: in an installed package, then in a source checkout."""

LINT_DOC_PATHS = (_PACKAGE / "lint-rules.md", _PACKAGE.parent / "docs/reference/lint-rules.md")
GLOSSARY_PATHS = (_PACKAGE / "glossary.md", _PACKAGE.parent / "docs/reference/glossary.md")

_SECTION = re.compile(r"^## (\S+)\n(.*?)(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_MEANING = re.compile(r"\*\*Meaning\.\*\* (.+?\.)(?:\s|$)", re.DOTALL)


class Explanation(Struct, frozen=True):
    """The documentation of one verdict, lint rule or glossary term."""

    heading: str
    """The section's heading: the name of the verdict, rule or term."""
    text: str
    """The section's body, in Markdown."""

    @property
    def summary(self) -> str:
        """The first sentence of the "Meaning" paragraph as plain text, or "" if there is none."""
        match = _MEANING.search(self.text)
        return " ".join(match[1].split()).replace("`", "").replace("*", "") if match else ""


def load_explanations(paths: tuple[Path, ...] = VERDICT_DOC_PATHS) -> tuple[Explanation, ...]:
    """Parse the first of the given Markdown files that exists into its `##` sections, in order."""
    markdown = next(path for path in paths if path.is_file()).read_text(encoding="utf-8")
    return tuple(Explanation(name, text.strip()) for name, text in _SECTION.findall(markdown))
