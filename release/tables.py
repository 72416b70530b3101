"""Writes the tables of docs that a command makes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).parents[1]


def write_table(
    page: Path, command: str, header: Sequence[str], rows: Iterable[Sequence[str]]
) -> None:
    """Replace the table on a page that the same command has written before."""
    begin, end = f"<!-- `{command}` writes this table. -->\n\n", "<!-- End of the table. -->\n"
    before, _, rest = page.read_text("utf-8").partition(begin)
    _, end_marker, after = rest.partition(end)
    if not end_marker:
        raise ValueError(f"{page} has no place for the table of {command}")
    table = "".join(f"| {' | '.join(row)} |\n" for row in (header, ["---"] * len(header), *rows))
    page.write_text(f"{before}{begin}{table}\n{end}{after}", "utf-8")
