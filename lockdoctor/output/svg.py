"""Render terminal output as a self-contained SVG image."""

import io
import re
from collections.abc import Iterable

from rich.console import Console, RenderableType

WIDTH = 110

_FONT_FACE = re.compile(r"@font-face\s*\{[^}]*\}\s*")
_FONT_FAMILY = re.compile(r"font-family:[^;\"']*;")


def render_svg(parts: Iterable[RenderableType]) -> str:
    """Render the parts as an SVG image of a terminal window, without loading any web font."""
    console = Console(
        record=True, width=WIDTH, file=io.StringIO(), markup=False, highlight=False, emoji=False
    )
    for part in parts:
        console.print(part)
    image = console.export_svg(title="lockdoctor", unique_id="lockdoctor")
    image = _FONT_FAMILY.sub("font-family: monospace;", _FONT_FACE.sub("", image))
    image = image.replace("<svg ", '<svg xml:space="preserve" ', 1)  # some viewers trim indents
    return "\n".join(line.rstrip() for line in image.splitlines()) + "\n"
