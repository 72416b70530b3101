"""Wrapping messages for a terminal."""

from __future__ import annotations

from lockdoctor.runtime.terminal import drop_typed_input, wrap_message


def test_trailing_command_gets_its_own_unquoted_line() -> None:
    message = "No key /a exists. Did you mean /b? For earlier runs: `lockdoctor history show /a`"

    assert list(wrap_message(message, 30)) == [
        "No key /a exists.",
        "Did you mean /b?",
        "For earlier runs:",
        "lockdoctor history show /a",
    ]


def test_long_sentences_wrap_between_words() -> None:
    message = "See `lockdoctor scan --help`. Or set ETCDCTL_INSECURE_SKIP_TLS_VERIFY at once."

    assert list(wrap_message(message, 30)) == [
        "See `lockdoctor scan --help`.",
        "Or set",
        "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        "at once.",
    ]


def test_input_that_is_no_terminal_is_kept(tmp_path) -> None:
    (tmp_path / "answers").write_text("yes\n")

    with (tmp_path / "answers").open() as answers:
        drop_typed_input(answers)

        assert answers.read() == "yes\n"
