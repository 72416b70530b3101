"""What the help of a command says, as the parts of a page."""

from __future__ import annotations

import functools
import inspect
import re
from collections.abc import Iterator
from typing import Any

from msgspec import Struct

from lockdoctor.runtime.options.groups import panels
from lockdoctor.runtime.options.topics import DETAILS, TOPICS, topic_command

_DETAIL = re.compile(r"^(--[\w-]+): (.*?)(?=^--[\w-]+: |\Z)", re.MULTILINE | re.DOTALL)
_EXAMPLES = re.compile(r"(?:Examples|For example):\n")
_STATUS = "Exit status: "


class Page(Struct, frozen=True, kw_only=True):
    """The help of one command or topic, with every option."""

    words: tuple[str, ...]
    """What follows `lockdoctor`; empty for the program itself."""
    is_topic: bool = False
    usage: str
    """The arguments, as the first line of the help has them."""
    description: tuple[str, ...]
    """Paragraphs; the first begins with the summary."""
    options: dict[str, list[tuple[str, str]]]
    """Flags with their metavar, and the text, for each heading."""
    commands: tuple[tuple[str, str], ...]
    """Name and summary of each command of a group."""
    examples: str
    """Lines to copy."""
    notes: tuple[str, ...]
    status: str
    """The exit statuses, in a sentence."""

    @property
    def name(self) -> str:
        """The name of the page: `lockdoctor-history-show`."""
        return "-".join(("lockdoctor", *self.words))

    @property
    def summary(self) -> str:
        """The first sentence."""
        return _first_sentence(self.description[0])


def all_pages(program: Any) -> Iterator[Page]:
    """Give the page of the program, of each command and of each topic."""
    yield from _pages(program.command, program, ())
    for name in TOPICS:
        yield _page(topic_command(name), program, (name,), is_topic=True)


def _pages(command: Any, context: Any, words: tuple[str, ...]) -> Iterator[Page]:
    yield _page(command, context, words)
    for name in _names(command, context):
        inner = command.get_command(context, name)
        below = inner.make_context(name, [], parent=context, resilient_parsing=True)
        yield from _pages(inner, below, (*words, name))


def _page(command: Any, context: Any, words: tuple[str, ...], *, is_topic: bool = False) -> Page:
    paragraphs = _paragraphs(command.epilog)
    examples = [text for text in paragraphs if text.startswith("  ") or _EXAMPLES.match(text)]
    status = [text for text in paragraphs if text.startswith(_STATUS)]
    notes = [text for text in paragraphs if text not in {*examples, *status}]
    return Page(
        words=words,
        is_topic=is_topic,
        usage=" ".join(command.collect_usage_pieces(context)),
        description=tuple(map(_joined, _paragraphs(command.help))),
        options={
            heading: records
            for heading, found in panels(command, context).items()
            if (records := _detailed(found))
        },
        commands=tuple(
            (name, _first_sentence(_joined(command.get_command(context, name).help)))
            for name in _names(command, context)
        ),
        examples="\n\n".join(inspect.cleandoc(_EXAMPLES.sub("", text)) for text in examples),
        notes=() if is_topic else tuple(map(_joined, notes)),  # its options have them
        status=_joined(" ".join(status).removeprefix(_STATUS)),
    )


def _names(command: Any, context: Any) -> list[str]:
    return list(command.list_commands(context)) if hasattr(command, "list_commands") else []


def _first_sentence(text: str) -> str:
    return text.partition(". ")[0].rstrip(".") + "."


def _paragraphs(text: str | None) -> list[str]:
    """Return the paragraphs, without the marks that keep click from wrapping them."""
    plain = inspect.cleandoc(text or "").replace("\b\n", "")
    return [part.strip("\n") for part in re.split(r"\n\s*\n", plain) if part.strip()]


def _joined(paragraph: str) -> str:
    return " ".join(paragraph.split())


def _detailed(records: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Append the sentences that only the help of a topic has; leave out --help itself."""
    details = _details()
    return [
        (flags, " ".join(f"{text} {details.get((flags, text), '')}".split()))
        for flags, text in records
        if not flags.endswith("--help")
    ]


@functools.cache
def _details() -> dict[tuple[str, str], str]:
    """Return those sentences, by the option's flags and its text."""
    found = {}
    for name, text in DETAILS.items():
        command = topic_command(name)
        context = command.make_context(name, [], resilient_parsing=True)
        sentences = dict(_DETAIL.findall(text))
        for record in (r for records in panels(command, context).values() for r in records):
            if more := next((sentences[w] for w in record[0].split() if w in sentences), ""):
                found[record] = more[0].upper() + more[1:]
    return found
