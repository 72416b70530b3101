"""Generates docs/reference/cli.md from the pages of `lockdoctor man`."""

import re
from collections.abc import Iterable, Iterator
from itertools import takewhile

from lockdoctor.commands.manual.man_pages import ManPage

URL = re.compile(r"\S*https?://[\w.:-]*\w")
GENERAL = ("Arguments", "This run", "What to scan")
"""These headings say nothing about their options, so they share one table."""
INTRO = """\
# Command line

Every command and option, in the words of `lockdoctor help`. `lockdoctor man`, with a command, shows
the same as a manual page. `pytest tests/project/docs/test_cli_reference.py --update`
writes this page.
"""


def markdown(pages: Iterable[ManPage]) -> str:
    """Return the content of docs/reference/cli.md."""
    program, *others = pages
    topics = [page for page in others if page.is_topic]
    commands = [page for page in others if not page.is_topic]
    # No topic describes how to select keys, or the history to read. The first command does instead.
    firsts = [page for page in commands if _name(page) in {"scan", "history runs"}]
    parts = [
        INTRO,
        f"Commands: {', '.join(_link(page) for page in commands if not page.words[1:])}.\n",
        *_options(program, ()),
        *(part for page in commands for part in _section(page, [*topics, *firsts])),
        "## Options of several commands\n",
        *(part for page in topics for part in _section(page, ())),
    ]
    return "\n".join(parts)


def _section(page: ManPage, topics: Iterable[ManPage]) -> Iterator[str]:
    yield f"{'###' if page.is_topic else '##'} {_name(page)}\n"
    for text in page.description:
        yield f"{text}\n"
    if not page.is_topic and page.usage != "[OPTIONS]":
        yield f"```text\nlockdoctor {_name(page)} {page.usage}\n```\n"
    yield from _options(page, topics)
    if page.examples:
        yield f"```sh\n{page.examples}\n```\n"
    for text in page.notes:
        yield f"{text}\n"
    if page.status:
        yield f"Exit status: {page.status}\n"


def _options(page: ManPage, topics: Iterable[ManPage]) -> Iterator[str]:
    """Yield a table per option group, then one line that links the options described elsewhere."""
    links: dict[str, list[str]] = {}
    tables: dict[str, list[tuple[str, str]]] = {}
    for heading, records in page.options.items():
        own = records
        for topic in takewhile(lambda topic: topic is not page, topics):
            described = topic.options.get(heading, ())
            if shared := [record for record in own if record in described]:
                names = ", ".join(f"`{_flag(flags)}`" for flags, _ in shared)
                which = "all" if topic.is_topic and records == described else names
                links.setdefault(_link(topic), []).append(which)
                own = [record for record in own if record not in shared]
        rows = ((f"`{_cell(flags)}`", URL.sub(r"`\g<0>`", text)) for flags, text in own)
        tables.setdefault("Options" if heading in GENERAL else heading, []).extend(rows)
    yield from (_table((heading, "meaning"), rows) for heading, rows in tables.items() if rows)
    if links:
        whole = ", ".join(link for link, names in links.items() if names == ["all"])
        parts = [
            f"{', '.join(names)} of {link}" for link, names in links.items() if names != ["all"]
        ]
        parts += [f"all of {whole}"] if whole else []
        yield f"Shared options: {'; '.join(parts)}.\n"


def _table(heads: tuple[str, str], rows: Iterable[tuple[str, str]]) -> str:
    lines = (heads, ("---", "---"), *((name, _cell(text)) for name, text in rows))
    return "".join(f"| {left} | {right} |\n" for left, right in lines)


def _name(page: ManPage) -> str:
    return " ".join(page.words)


def _link(page: ManPage) -> str:
    return f"[{_name(page)}](#{'-'.join(page.words)})"


def _flag(flags: str) -> str:
    return next((w for w in flags.split() if w.startswith("--")), flags)


def _cell(text: str) -> str:
    return text.replace("|", "\\|")
