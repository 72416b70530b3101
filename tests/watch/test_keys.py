"""The keys of a terminal, as different terminals send them."""

from __future__ import annotations

import pytest

from lockdoctor.watch.state import Key, keys


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        (b"q", [Key.QUIT]),
        (b"\x1b[A\x1bOB", [Key.UP, Key.DOWN]),
        (b"\x1b", [Key.BACK]),
        (b"\x1b\x1b[B", [Key.BACK, Key.DOWN]),
        (b"\r", [Key.OPEN]),
        (b"\x1b[1;5Ax\xff\x00", []),  # Ctrl-Up, and what is no key
        (b"\x1b[200~ps", [Key.PAUSE, Key.SORT]),  # a terminal that marks what is pasted
    ],
)
def test_keys_are_told_apart(typed: bytes, expected: list[Key]) -> None:
    """Unknown sequences are ignored as a whole: their letters are no keys."""
    assert list(keys(typed)) == expected
