"""Known leftovers: what a line accepts, and what it does not."""

from __future__ import annotations

import pytest

from lockdoctor.guard.leftovers import (
    Leftover,
    LeftoverKind,
    entries_of,
    parse_baseline,
    without_known,
)

LOCK = Leftover(kind=LeftoverKind.LOCK)
SESSION = Leftover(kind=LeftoverKind.SESSION)
LEFT = [(LOCK, "/a"), (LOCK, "/a"), (LOCK, "/test-7"), (SESSION, "")]


def test_what_is_written_accepts_all_of_it() -> None:
    """Also after a person has read it and saved it again."""
    text = "\n".join(entry.line for entry in entries_of(LEFT))

    assert without_known(LEFT, parse_baseline(f"# a comment\n\n{text}\r\n")) == ([], ())


def test_one_more_than_known_is_new() -> None:
    """The count is a limit; a star is any text; an entry without a leftover is returned."""
    known = parse_baseline("1 lock /a\n5 lock /test-*\n1 session\n1 waiter /a")

    assert without_known(LEFT, known) == ([LOCK], known[3:])


@pytest.mark.parametrize("line", ["lock /a", "0 lock /a", "1 lease /a", "1", "-1 lock /a"])
def test_other_lines_are_refused(line: str) -> None:
    """With their number, for a person who has edited the file."""
    with pytest.raises(ValueError, match="line 2 is not COUNT KIND NAME"):
        parse_baseline(f"1 session\n{line}")
