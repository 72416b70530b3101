"""Decoding of key presses from different terminals."""

import pytest

from lockdoctor.commands.watch.keyboard import Key, parse_keys


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        (b"q", ["q"]),
        (b"\x1b[A\x1bOB", [Key.UP, Key.DOWN]),
        (b"\x1b", [Key.BACK]),
        (b"\x1b\x1b[B", [Key.BACK, Key.DOWN]),
        ("é\x7f".encode(), ["é", Key.ERASE]),
        (b"\r", [Key.OPEN]),
        (b"\x1b[1;5Ax\xff\x00", ["x"]),  # Ctrl-Up and invalid bytes
        (b"\x1b[200~ps", ["p", "s"]),  # bracketed paste
    ],
)
def test_keys_are_decoded_and_unknown_sequences_ignored(
    typed: bytes, expected: list[Key | str]
) -> None:
    assert list(parse_keys(typed)) == expected
