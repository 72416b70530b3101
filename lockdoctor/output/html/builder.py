"""Build HTML from elements and text, escaping all text by default."""

import hashlib
import html
import re
from collections.abc import Collection, Iterable, Mapping, Sequence

from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.status import Tone

_BLANKS = frozenset({EMPTY_CELL, "0"})
"""The cell values that count as empty."""

_NAME_HEADINGS = frozenset({"Lock", "Name"})
"""The columns whose cells are key names."""

_TAG_OR_SLASH = re.compile(r"(<[^>]*>)|(?<=[^> ])/(?=[^<])")
"""Matches a whole tag, or a slash in the text that neither begins nor ends a name."""


class Markup(str):
    """A string of trusted HTML, which `tag` does not escape again."""

    __slots__ = ()


def tag(name: str, *content: str | None, **attributes: str | None) -> Markup:
    """
    Build an HTML element. Content and attributes that are None are omitted.

    Args:
        content: Child elements, and text to escape.
        attributes: A trailing underscore is dropped (`class_`), and other underscores become
            hyphens (`aria_label`).
    """
    pairs = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{html.escape(value)}"'
        for key, value in attributes.items()
        if value is not None
    )
    if name == "input":  # a void element, which has no end tag
        return Markup(f"<{name}{pairs}>")
    return Markup(f"<{name}{pairs}>{join_markup(content)}</{name}>")


def join_markup(content: Iterable[str | None]) -> Markup:
    """Concatenate elements and text, escaping the text and skipping None."""
    return Markup("".join(map(_escape, filter(None, content))))


def bullet_list(lines: Iterable[str]) -> Markup:
    """Build a `<ul>` with one item per line, or empty markup if there are no lines."""
    elements = [tag("li", line) for line in lines]
    return tag("ul", *elements) if elements else Markup()


def definition_list(fields: Iterable[tuple[str, str]], kind: str | None = None) -> Markup:
    """Build a `<dl>` of (label, value) pairs with the CSS class `kind`, skipping empty values."""
    pairs = (tag("div", tag("dt", key), tag("dd", text)) for key, text in fields if text)
    return tag("dl", *pairs, class_=kind)


def collapsed_section(title: str, *content: str | None, key: str | None = None) -> Markup:
    """
    Build a collapsed `<details>` section. The stylesheet expands it for printing.

    Args:
        key: Tells it from the sections beside it, so that it stays open when a live page updates.
    """
    return tag("details", tag("summary", title), *content, data_key=key)


def stable_id(*identity: object) -> str:
    """Return an ID that depends only on what an element is about, and not on its position."""
    return hashlib.sha256(repr(identity).encode()).hexdigest()[:12]


def badge(text: str, tone: Tone) -> Markup:
    return tag("span", text, class_=f"status {tone.value}")


def banner(text: str, tone: Tone, role: str | None = None) -> Markup:
    """Build a highlighted message that applies to the whole page."""
    return tag("p", text, class_=f"banner {tone.value}", role=role)


def html_table(
    headings: Sequence[str], rows: Iterable[Sequence[str]], *, optional: Collection[str] = ()
) -> Markup:
    """Build a table. See `grouped_table`."""
    return grouped_table(headings, {None: list(rows)}, optional=optional)


def grouped_table(
    headings: Sequence[str],
    groups: Mapping[str | None, Sequence[Sequence[str]]],
    *,
    optional: Collection[str] = (),
    kind: str | None = None,
    open_groups: int | None = None,
) -> Markup:
    """
    Build a table with a `<tbody>` per group of rows. A row of one cell spans all columns.

    Each cell gets its heading as a CSS class, and as a label for narrow screens.

    Args:
        groups: The rows, by the key that identifies their group when a live page updates.
        optional: The headings of columns to omit if they are empty or zero in every row.
        kind: The table's own CSS class.
        open_groups: If given, the groups after this many get the class "rest".
    """
    full_rows = [row for group in groups.values() for row in group if len(row) > 1]
    # The Status column gets the class "state", because "status" is the class of badges.
    shown = [
        (index, heading, "state" if heading == "Status" else heading.lower().replace(" ", "-"))
        for index, heading in enumerate(headings)
        if heading not in optional or any(row[index] not in _BLANKS for row in full_rows)
    ]

    def cell(text: str, heading: str, css: str) -> Markup:
        css = f"{css} none" if text in _BLANKS else css
        content = _allow_breaks_after_slashes(text) if heading in _NAME_HEADINGS else text
        return tag("td", content, class_=css, data_label=heading)

    def table_row(row: Sequence[str]) -> Markup:
        if len(row) == 1:
            return tag("tr", tag("td", row[0], colspan=str(len(shown))), class_="more")
        return tag("tr", *(cell(row[index], heading, css) for index, heading, css in shown))

    head = tag("tr", *(tag("th", heading, class_=css) for _, heading, css in shown))
    first_rest = len(groups) if open_groups is None else open_groups
    bodies = (
        tag(
            "tbody",
            *map(table_row, rows),
            class_="rest" if index >= first_rest else None,
            data_key=key,
        )
        for index, (key, rows) in enumerate(groups.items())
    )
    table = tag("table", tag("thead", head), *bodies, class_=kind)
    return tag("div", table, class_="table", data_key=kind)


def _allow_breaks_after_slashes(name: str) -> Markup:
    """Let a name wrap after its slashes. Otherwise a browser breaks it anywhere, even in an ID."""
    return Markup(_TAG_OR_SLASH.sub(lambda found: found[1] or "/<wbr>", _escape(name)))


def _escape(text: str) -> str:
    return text if isinstance(text, Markup) else html.escape(text)
