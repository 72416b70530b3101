"""The keys of a terminal, as different terminals send them."""

from __future__ import annotations

import pytest

from lockdoctor.watch.state import Key, keys


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        (b"q", ["q"]),
        (b"\x1b[A\x1bOB", [Key.UP, Key.DOWN]),
        (b"\x1b", [Key.BACK]),
        (b"\x1b\x1b[B", [Key.BACK, Key.DOWN]),
        ("é\x7f".encode(), ["é", Key.ERASE]),
        (b"\r", [Key.OPEN]),
        (b"\x1b[1;5Ax\xff\x00", ["x"]),  # Ctrl-Up, and what is no key
        (b"\x1b[200~ps", ["p", "s"]),  # a terminal that marks what is pasted
    ],
)
def test_keys_are_told_apart(typed: bytes, expected: list[Key | str]) -> None:
    """Unknown sequences are ignored as a whole: their letters are no keys."""
    assert list(keys(typed)) == expected
