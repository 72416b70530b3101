"""Generates docs/reference/cli.md from the pages of `lockdoctor man`."""

import re
from collections.abc import Iterable, Iterator

from lockdoctor.commands.manual.man_pages import ManPage

URL = re.compile(r"\S*https?://[\w.:-]*\w")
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
    scan, *other_commands = commands
    parts = [
        INTRO,
        _table(
            ("command", "does"),
            ((f"[{_name(p)}](#{_name(p)})", p.summary) for p in commands if not p.words[1:]),
        ),
        *_options(program, ()),
        *_section(scan, topics),
        # No topic describes the options that select keys, so the other commands link to `scan`.
        *(part for page in other_commands for part in _section(page, [*topics, scan])),
        "## Options of several commands\n",
        *(part for page in topics for part in _section(page, ())),
    ]
    return "\n".join(parts)


def _section(page: ManPage, topics: Iterable[ManPage]) -> Iterator[str]:
    yield f"{'###' if page.is_topic else '##'} {_name(page)}\n"
    for text in page.description:
        yield f"{text}\n"
    if not page.is_topic:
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
    links = []
    for heading, records in page.options.items():
        topic = next((t for t in topics if heading in t.options), None)
        described = topic.options[heading] if topic else ()
        if own := [record for record in records if record not in described]:
            rows = ((f"`{_cell(flags)}`", URL.sub(r"`\g<0>`", text)) for flags, text in own)
            yield _table((heading, "meaning"), rows)
        if topic and (shared := [record for record in records if record in described]):
            names = ", ".join(f"`{_flag(flags)}`" for flags, _ in shared)
            which = "all" if topic.is_topic and records == described else names
            links.append(f"{which} of [{_name(topic)}](#{_name(topic)})")
    if links:
        yield f"Shared options: {'; '.join(links)}.\n"


def _table(heads: tuple[str, str], rows: Iterable[tuple[str, str]]) -> str:
    lines = (heads, ("---", "---"), *((name, _cell(text)) for name, text in rows))
    return "".join(f"| {left} | {right} |\n" for left, right in lines)


def _name(page: ManPage) -> str:
    return " ".join(page.words)


def _flag(flags: str) -> str:
    return next((w for w in flags.split() if w.startswith("--")), flags)


def _cell(text: str) -> str:
    return text.replace("|", "\\|")
