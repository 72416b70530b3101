"""Remove passwords and tokens from a command line that a report shows."""

import os
import re
from collections.abc import Sequence

from lockdoctor.files.history_location import PASSWORD_SETTING
from lockdoctor.output.messages.suggested_commands import quote_for_shell

REDACTED = "..."

_SECRET_FLAGS = frozenset({"--password", "--user"})

_URL_SECRETS = re.compile(r"(?<=://).*@|(?<=\?).*")
"""Matches the secrets in a URL: its user and password, and its query, which may hold a token."""


def redact_command_line(argv: Sequence[str]) -> str:
    """Return the shell command for the arguments `argv`, with secrets replaced by "..."."""
    shown = ["lockdoctor"]
    for previous, word in zip(("", *argv), argv, strict=False):
        flag, equals, value = word.partition("=")
        if previous in _SECRET_FLAGS:
            text = _redact(previous, word)
        elif equals and flag in _SECRET_FLAGS:
            text = f"{flag}={_redact(flag, value)}"
        else:
            text = _URL_SECRETS.sub(REDACTED, word) if "://" in word else word
            if setting := PASSWORD_SETTING.search(text):  # --history takes libpq's keywords
                text = text[: setting.end()] + REDACTED
        shown.append(quote_for_shell(os.fsencode(text)) or REDACTED)
    return " ".join(shown)


def _redact(flag: str, value: str) -> str:
    """Redact the value of --password or --user. The latter is NAME or NAME:PASSWORD."""
    name, colon, _ = value.partition(":")
    if flag == "--user":
        return f"{name}:{REDACTED}" if colon else name
    return REDACTED
