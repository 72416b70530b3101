"""Every error message is a full sentence and says what to do."""

import ast
import re
from collections.abc import Iterator
from typing import NamedTuple

from tests.support.paths import ROOT

PACKAGE = ROOT / "lockdoctor"

ENDS = (".", "?", "`", ">")
"""Valid endings: a sentence, a command to copy, or an interpolated value (`>`)."""

FRAGMENTS = {
    "ValueError": "the caller adds the flag or line, and the period",
    "PatternError": "the caller adds the key and the line, and the period",
    "BadParameter": "typer adds the option, the command the period",
    "ProtocolError": "a reason, quoted in a note",
    "ProcessReadError": "a reason, quoted after the name of the process",
    "NotSentError": "a reason, quoted after the name of the destination",
    "WriteOutcomeUnknownError": "a reason, quoted in an outcome",
    "LeaseNotFoundError": "a reason, quoted in an outcome",
    "RevisionCompactedError": "read again by the caller",
    "AssertionError": "a fault of the program",
    "ImportError": "a fault of the installation",
    "PermissionError": "the text of the system",
    "BlockingIOError": "the text of the system",
    "ConnectionResetError": "a reason, quoted in a note",
    "TimeoutError": "a reason, quoted in a note",
}
"""Errors whose text is a sentence fragment, each with the reason."""

FIXABLE = {
    "ConfigError",
    "FileRefusedError",
    "HistoryBusyError",
    "HistoryDamagedError",
    "HistoryError",
    "HistoryTooNewError",
    "JournalError",
    "NotFoundError",
    "OutputError",
    "PatternError",
}
"""Errors that the reader can fix without changing etcd."""

ADVICE = re.compile(r"[.?] [A-Z<`]|^--[\w-]+ (needs|cannot be combined with) ")
"""Matches a second sentence, or a flag rule that is its own advice."""

NO_ADVICE = {
    ("commands/check/runner.py", "<> <>: <>."): "the reason says which values are valid",
    ("config/connection.py", "<>: <>."): "as above",
    ("config/toml_reader.py", "<>: <><>"): "as above",
    ("commands/guard/child_process.py", "Cannot run"): "the system's reason says it",
    ("commands/journal/restore.py", "Nothing to restore"): "there is nothing to do",
    ("runtime/terminal.py", "Cannot write"): "the system's reason says it",
    ("files/safe_writes.py", "Cannot write"): "the system's reason says it",
}
"""Errors that need no advice, by (module, text fragment), each with the reason."""


class Message(NamedTuple):
    """An error constructed with a message."""

    module: str
    line: int
    error: str
    text: str


def text_of(node: ast.expr) -> str:
    """Return the expression's text, with <> for each non-literal part."""
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else ""
    if isinstance(node, ast.JoinedStr):
        return "".join(map(text_of, node.values))
    if isinstance(node, ast.BinOp):
        return text_of(node.left) + text_of(node.right)
    return "<>"


def errors() -> Iterator[Message]:
    """Yield every error in the package whose message has more than one word."""
    for path in sorted(PACKAGE.rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if not isinstance(node, ast.Call) or not node.args:
                continue
            name = getattr(node.func, "attr", getattr(node.func, "id", ""))
            if name.startswith("Input"):  # InputError builds the sentence from its parts
                continue
            text = text_of(node.args[0])
            if (name.endswith("Error") or name == "BadParameter") and " " in text:
                yield Message(str(path.relative_to(PACKAGE)), node.lineno, name, text)


def test_errors_end_as_a_sentence_or_a_command() -> None:
    assert [
        error
        for error in errors()
        if not error.text.endswith(ENDS) and error.error not in FRAGMENTS
    ] == []


def test_fixable_errors_include_advice() -> None:
    without_advice = [
        error for error in errors() if error.error in FIXABLE and not ADVICE.search(error.text)
    ]

    def is_allowed(message: Message) -> bool:
        return any(message.module == at and part in message.text for at, part in NO_ADVICE)

    assert [error for error in without_advice if not is_allowed(error)] == []
