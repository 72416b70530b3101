"""Wrapping and encoding text for a terminal."""

import io
import sys

import pytest

from lockdoctor.runtime.terminal import drop_typed_input, escape_unencodable_output, wrap_message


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


@pytest.mark.parametrize(
    ("encoding", "shown"),
    [
        ("ascii", r"-- | #~ \xf6\u9501 \udcff"),
        ("latin-1", r"-- | #~ ö\u9501 \udcff"),
        ("utf-8", r"── │ █… ö锁 \udcff"),
    ],
)
def test_only_what_a_stream_cannot_encode_becomes_ascii(encoding, shown, monkeypatch) -> None:
    for name in ("stdout", "stderr"):
        monkeypatch.setattr(sys, name, io.TextIOWrapper(io.BytesIO(), encoding, write_through=True))

    escape_unencodable_output()

    for stream in (sys.stdout, sys.stderr):
        stream.write("── │ █… ö锁 \udcff")
        assert stream.buffer.getvalue().decode(encoding) == shown
