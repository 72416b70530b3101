"""Renders command output to a string."""

import io
from collections.abc import Iterable

from rich.console import RenderableType

from lockdoctor.output.terminal.layout import write_renderables


def page(parts: Iterable[RenderableType], width: int = 80, *, color: bool = False) -> str:
    """Render the parts as a terminal of the given width would show them."""
    out = io.StringIO()
    write_renderables(parts, out, width=width, color=color)
    return out.getvalue()
