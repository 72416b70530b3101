"""Draws a terminal with a page as an SVG file that loads no other resource."""

from __future__ import annotations

import io
import re
from collections.abc import Iterable

from rich.console import Console, RenderableType

WIDTH = 110

_FONT_FACE = re.compile(r"@font-face\s*\{[^}]*\}\s*")
_FONT_FAMILY = re.compile(r"font-family:[^;\"']*;")


def svg(parts: Iterable[RenderableType]) -> str:
    """Return an SVG drawing of a terminal with the parts; it loads no font."""
    console = Console(
        record=True, width=WIDTH, file=io.StringIO(), markup=False, highlight=False, emoji=False
    )
    for part in parts:
        console.print(part)
    drawn = console.export_svg(title="lockdoctor", unique_id="lockdoctor")
    drawn = _FONT_FAMILY.sub("font-family: monospace;", _FONT_FACE.sub("", drawn))
    drawn = drawn.replace("<svg ", '<svg xml:space="preserve" ', 1)  # some viewers trim indents
    return "\n".join(line.rstrip() for line in drawn.splitlines()) + "\n"
