"""`lockdoctor explain`: print the docs for a status, verdict, table column or lint rule."""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TextIO

from rich.console import RenderableType
from rich.markdown import Markdown
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from lockdoctor.errors import ConfigError
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import did_you_mean
from lockdoctor.output.json.values import pick_fields, write_list
from lockdoctor.output.status import STATUS_KINDS
from lockdoctor.output.verdict_docs import (
    GLOSSARY_PATHS,
    LINT_DOC_PATHS,
    Explanation,
    load_explanations,
)
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import write_result

SYNONYMS = {
    "history": "ttl-history",
    "last-ttl": "ttl",
    "+": "held",
    "gave-up": "waiters",
    "confirmed": "proven",
    "orphaned": "suspect",
    "orphaned-lease": "suspect",
    "ended": "resolved",
    "fixed": "resolved",
    "deadlocked": "deadlock",
    "keyless-leases": "keyless",
    "session-leak": "session-pile-up",
}
"""Maps other words that appear in the output to the entry that explains them."""


class Sections(NamedTuple):
    """The sections of the three documents that `explain` reads: glossary, verdicts, lint rules."""

    terms: Sequence[Explanation]
    verdicts: Sequence[Explanation]
    rules: Sequence[Explanation]

    @property
    def all(self) -> list[Explanation]:
        return [*self.terms, *self.verdicts, *self.rules]


def run_explain(word: str, format_flags: FormatFlags) -> ExitStatus:
    """Print the docs for one word, or an index of all words if `word` is empty."""
    sections = Sections(
        load_explanations(GLOSSARY_PATHS), load_explanations(), load_explanations(LINT_DOC_PATHS)
    )
    if word:
        sections = _select_sections(sections, word)
    parts = _full_parts(sections.all) if word else _index_parts(sections)
    write_result(format_flags.format, "the explanation", partial(_write_json, sections), parts)
    return ExitStatus.NOTHING_FOUND


def _select_sections(sections: Sections, word: str) -> Sections:
    """
    Return the section for a word and, for a status, those of the verdicts that it covers.

    Case, separators and a plural "s" are ignored.

    Raises:
        ConfigError: No section matches the word.
    """
    known_names = [*(section.heading for section in sections.all), *SYNONYMS]
    typed = re.sub(r"[\s_]+", "-", word.strip(" :()").lower())
    variants = (typed, f"{typed}s", typed.removesuffix("s"))
    name = next((variant for variant in variants if variant in known_names), "")
    if not name:
        hint = did_you_mean(typed, known_names) or "Run `lockdoctor explain` for a list."
        raise ConfigError(f"{word!r} is not a status, verdict, column or lint rule. {hint}")
    name = SYNONYMS.get(name, name)
    wanted = {name, *(kind.value for kind in STATUS_KINDS.get(name, ()))}
    return Sections(
        *([section for section in document if section.heading in wanted] for document in sections)
    )


def _write_json(sections: Sections, out: TextIO) -> None:
    def to_entries(field: str, document: Iterable[Explanation]) -> list[dict[str, object]]:
        return [
            {field: section.heading, **pick_fields(section, "summary", "text")}
            for section in document
        ]

    write_list(
        "verdicts",
        to_entries("verdict", sections.verdicts),
        out,
        rules=to_entries("rule", sections.rules),
        terms=to_entries("term", sections.terms),
    )


def _full_parts(sections: Iterable[Explanation]) -> Iterator[RenderableType]:
    for number, section in enumerate(sections):
        if number:
            yield Text()
        yield from explanation_parts(section)


def explanation_parts(explanation: Explanation) -> Iterator[RenderableType]:
    """Yield one section in full: its heading and its rendered Markdown."""
    yield Text(explanation.heading, style="bold")
    yield Padding(Markdown(explanation.text, code_theme="ansi_dark"), (1, 0, 0, 0))


def _index_parts(sections: Sections) -> Iterator[RenderableType]:
    """Yield the index that `explain` prints without an argument."""
    yield Text("Statuses, columns and terms", style="bold")
    yield Text(", ".join(term.heading for term in sections.terms))
    for heading, document in (("Verdicts", sections.verdicts), ("Lint rules", sections.rules)):
        yield Text(f"\n{heading}", style="bold")
        yield from summary_parts(document)
    yield Text("\nTo read one in full: lockdoctor explain NAME", style="dim")


def summary_parts(sections: Iterable[Explanation]) -> Iterator[RenderableType]:
    """Yield a table with the first sentence of each section."""
    table = Table.grid(padding=(0, 2))
    table.add_column(no_wrap=True, style="bold")
    table.add_column()
    for section in sections:
        table.add_row(section.heading, Text(section.summary))
    yield table
