"""Messages on a terminal: a line for each sentence, and a command that can be copied."""

from __future__ import annotations

from lockdoctor.runtime.terminal import in_lines


def test_a_command_at_the_end_has_its_own_line() -> None:
    """It is whole, without quotes around it, however narrow the terminal is."""
    message = "No key /a exists. Did you mean /b? For earlier runs: `lockdoctor history show /a`"

    assert list(in_lines(message, 30)) == [
        "No key /a exists.",
        "Did you mean /b?",
        "For earlier runs:",
        "lockdoctor history show /a",
    ]


def test_long_sentences_are_broken_between_words() -> None:
    """No word is cut, and a command in a sentence stays there."""
    message = "See `lockdoctor scan --help`. Or set ETCDCTL_INSECURE_SKIP_TLS_VERIFY at once."

    assert list(in_lines(message, 30)) == [
        "See `lockdoctor scan --help`.",
        "Or set",
        "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        "at once.",
    ]
