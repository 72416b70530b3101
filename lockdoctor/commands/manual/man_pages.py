"""Build the man pages from the help of each command and topic, and render them as roff."""

import functools
import inspect
import re
from collections.abc import Iterable, Iterator
from typing import Any

from msgspec import Struct

from lockdoctor import __version__
from lockdoctor.options.topics import TOPIC_EPILOGS, TOPICS, build_topic_command
from lockdoctor.options.typer_adapter import help_sections

_OPTION_DETAIL = re.compile(r"^(--[\w-]+): (.*?)(?=^--[\w-]+: |\Z)", re.MULTILINE | re.DOTALL)

_EXAMPLES_HEADING = re.compile(r"(?:Examples|For example):\n")

_EXIT_STATUS_PREFIX = "Exit status: "


class ManPage(Struct, frozen=True, kw_only=True):
    """The content of the man page for one command or help topic, including every option."""

    words: tuple[str, ...]
    """The words after `lockdoctor` that name the command; empty for the program itself."""
    is_topic: bool = False
    usage: str
    """The arguments, as shown in the usage line of --help."""
    description: tuple[str, ...]
    """The paragraphs of the description. The first one starts with the summary."""
    options: dict[str, list[tuple[str, str]]]
    """For each heading, its options as (flags with metavar, help text) pairs."""
    commands: tuple[tuple[str, str], ...]
    """The name and summary of each subcommand."""
    examples: str
    """Example command lines, printed verbatim."""
    notes: tuple[str, ...]
    status: str
    """The exit statuses, in a sentence."""

    @property
    def name(self) -> str:
        """The name of the page: `lockdoctor-history-show`."""
        return "-".join(("lockdoctor", *self.words))

    @property
    def summary(self) -> str:
        return _first_sentence(self.description[0])


def build_man_pages(program: Any) -> Iterator[ManPage]:
    """
    Yield a man page for the program, each command and each help topic.

    Args:
        program: The root context of the typer application.
    """
    yield from _walk_pages(program.command, program, ())
    for name in TOPICS:
        yield _build_page(build_topic_command(name), program, (name,), is_topic=True)


def _walk_pages(command: Any, context: Any, words: tuple[str, ...]) -> Iterator[ManPage]:
    yield _build_page(command, context, words)
    for name in _subcommand_names(command, context):
        subcommand = command.get_command(context, name)
        subcontext = subcommand.make_context(name, [], parent=context, resilient_parsing=True)
        yield from _walk_pages(subcommand, subcontext, (*words, name))


def _build_page(
    command: Any, context: Any, words: tuple[str, ...], *, is_topic: bool = False
) -> ManPage:
    paragraphs = _split_paragraphs(command.epilog)
    examples = [
        text for text in paragraphs if text.startswith("  ") or _EXAMPLES_HEADING.match(text)
    ]
    status = [text for text in paragraphs if text.startswith(_EXIT_STATUS_PREFIX)]
    notes = [text for text in paragraphs if text not in {*examples, *status}]
    return ManPage(
        words=words,
        is_topic=is_topic,
        usage=" ".join(command.collect_usage_pieces(context)),
        description=tuple(map(_unwrap, _split_paragraphs(command.help))),
        options={
            heading: records
            for heading, panel_records in help_sections(command, context).items()
            if (records := _add_details(panel_records))
        },
        commands=tuple(
            (name, _first_sentence(_unwrap(command.get_command(context, name).help)))
            for name in _subcommand_names(command, context)
        ),
        examples="\n\n".join(
            inspect.cleandoc(_EXAMPLES_HEADING.sub("", text)) for text in examples
        ),
        # A topic's notes are already part of its options' descriptions.
        notes=() if is_topic else tuple(map(_unwrap, notes)),
        status=_unwrap(" ".join(status).removeprefix(_EXIT_STATUS_PREFIX)),
    )


def _subcommand_names(command: Any, context: Any) -> list[str]:
    return list(command.list_commands(context)) if hasattr(command, "list_commands") else []


def _first_sentence(text: str) -> str:
    return text.partition(". ")[0].rstrip(".") + "."


def _split_paragraphs(text: str | None) -> list[str]:
    """Split help text into paragraphs, and remove click's no-rewrap markers."""
    plain = inspect.cleandoc(text or "").replace("\b\n", "")
    return [part.strip("\n") for part in re.split(r"\n\s*\n", plain) if part.strip()]


def _unwrap(paragraph: str) -> str:
    return " ".join(paragraph.split())


def _add_details(records: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Extend each option's help with its details from the help topics, and drop --help itself."""
    details = _load_option_details()
    return [
        (flags, " ".join(f"{text} {details.get((flags, text), '')}".split()))
        for flags, text in records
        if not flags.endswith("--help")
    ]


@functools.cache
def _load_option_details() -> dict[tuple[str, str], str]:
    """Return the extra sentences of the help topics, keyed by an option's flags and text."""
    details = {}
    for name, text in TOPIC_EPILOGS.items():
        command = build_topic_command(name)
        context = command.make_context(name, [], resilient_parsing=True)
        sentences = dict(_OPTION_DETAIL.findall(text))
        for records in help_sections(command, context).values():
            for record in records:
                flags = record[0].split()
                if extra := next((sentences[flag] for flag in flags if flag in sentences), ""):
                    details[record] = extra[0].upper() + extra[1:]
    return details


PAGE_HEADER = '.\\" Manual page of lockdoctor'
"""The first line of each man page. A later --install overwrites only files that start with it."""

_ESCAPES = str.maketrans(
    {"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", "^": r"\(ha", "~": r"\(ti"}
)
"""Escapes for characters that `man` would print differently, which breaks copied commands."""

_CODE_SPAN = re.compile(r"`([^`]+)`")


def render_roff(page: ManPage) -> str:
    """
    Render a man page as roff source.

    Source: groff's man(7), whose macros mandoc and macOS support too.
    """
    return "\n".join(_roff_lines(page)) + "\n"


def _roff_lines(page: ManPage) -> Iterator[str]:
    title = page.name.upper().translate(_ESCAPES)
    command = " ".join(("lockdoctor", *page.words))
    sections = {
        "NAME": [f"{_roff_text(page.name)} \\- {_roff_text(page.summary.rstrip('.'))}"],
        "SYNOPSIS": [] if page.is_topic else [f"{_bold(command)} {_roff_text(page.usage)}"],
        "DESCRIPTION": _roff_paragraphs(page.description),
        "COMMANDS": _roff_list((f"`{page.name}-{name}`(1)", text) for name, text in page.commands),
        "OPTIONS": [line for panel in page.options.items() for line in _roff_options(*panel)],
        "EXAMPLES": _roff_verbatim(page.examples),
        "NOTES": _roff_paragraphs(page.notes),
        "EXIT STATUS": [_roff_text(page.status)] if page.status else [],
        "SEE ALSO": [_roff_text("`lockdoctor`(1)")] if page.words else [],
    }
    yield PAGE_HEADER
    yield f'.TH "{title}" 1 "" "lockdoctor {__version__}" "lockdoctor"'
    # Turn off hyphenation: a search would miss a name that is split across lines.
    yield from (".nh", ".ad l")
    for heading, lines in sections.items():
        if lines:
            yield from (f".SH {heading}", *lines)


def _roff_paragraphs(texts: Iterable[str]) -> list[str]:
    # Drop the first .PP, because the section heading already starts a paragraph.
    return [line for text in texts for line in (".PP", _roff_text(text))][1:]


def _roff_list(items: Iterable[tuple[str, str]]) -> list[str]:
    """Format (term, description) pairs as roff tagged paragraphs."""
    return [line for name, text in items for line in (".TP", _roff_text(name), _roff_text(text))]


def _roff_verbatim(text: str) -> list[str]:
    """Format text as a roff no-fill block, which keeps its line breaks."""
    lines = [_guard_line(line.translate(_ESCAPES)) for line in text.splitlines()]
    return [".nf", *lines, ".fi"] if lines else []


def _roff_options(heading: str, records: Iterable[tuple[str, str]]) -> list[str]:
    lines = (
        line for flags, text in records for line in (".TP", _roff_flags(flags), _roff_text(text))
    )
    return [f".SS {_roff_text(heading)}", *lines]


def _roff_text(text: str) -> str:
    """Escape a line for roff, and set the text between backticks in bold."""
    parts = _CODE_SPAN.split(text)  # the odd-numbered parts were between backticks
    return _guard_line(
        "".join(
            _bold(part) if index % 2 else part.translate(_ESCAPES)
            for index, part in enumerate(parts)
        )
    )


def _guard_line(escaped: str) -> str:
    """Guard a line that starts with a period or an apostrophe, which roff reads as a request."""
    return f"\\&{escaped}" if escaped.startswith((".", "\\(aq")) else escaped


def _bold(text: str) -> str:
    return f"\\fB{text.translate(_ESCAPES)}\\fR"


def _roff_flags(flags: str) -> str:
    """Set flags in bold, and their metavar in italics."""
    return " ".join(
        _bold(word) if word.startswith("-") else f"\\fI{word.translate(_ESCAPES)}\\fR"
        for word in flags.split()
    )
