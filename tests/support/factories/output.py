"""Writes the parts of a page as text."""

from __future__ import annotations

import io
from collections.abc import Iterable

from rich.console import RenderableType

from lockdoctor.output.terminal.layout import write


def page(parts: Iterable[RenderableType], width: int = 80, *, color: bool = False) -> str:
    """Return a page as a terminal of a width shows it."""
    out = io.StringIO()
    write(parts, out, width=width, color=color)
    return out.getvalue()
