"""Guesses what a statement does with a string or a constant, in any language, from its text."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

_MAX_LINES = 40
"""How many lines of a list or a call are searched for its first line."""

_MAX_CONTEXT_BYTES = 200
"""A minified file is one line, and most of that line has nothing to do with a string in it."""

_CONTINUED = (b",", b"(", b"[", b"{", b"=", b"+")
"""A line that ends like this is continued on the next."""

_SAYS_LOCK = re.compile(rb"(?i)lock|mutex|acquire|synchronized|(?<!re)lease")
_CREATES_LOCK = re.compile(rb"(?i)(?:lock|mutex)\w*\(")
_OPENS_LIST = re.compile(rb"(?:\[|(?:=|\bin|List|List\.of) ?\()[^\])]*$")

_TYPE = rb"(?: *:[\w .<>\[\]]+)?"
_VALUE = rb"(?P<value>[^=;)\[{]*)$"
_CAPITALIZED = re.compile(rb".*\b(?P<name>[A-Z][A-Z\d_]+)(?:%s *=|:|\()%s" % (_TYPE, _VALUE))
"""Also matches a member of an enum or an object: `BOOKS("books")`, `BOOKS: "books"`."""
_DECLARED = re.compile(
    rb"(?:(?:export )?(?:(?:const|let|var|val) )?|.*\bstatic [^=(]* )(?P<name>\w+)%s *=%s"
    % (_TYPE, _VALUE)
)
"""A variable at the top level of its file, or a static field."""
_MEMBER = re.compile(rb".*\b([A-Z]\w+) (?:= (?:Object\.freeze\()?)?\{[^{}]*\b(\w+) ?[:=] ?.$")
"""`LOCKS = { books: "books" }` or `enum Kind { Books = "books" }`, which are used with a dot."""

_ASSIGNS = re.compile(rb"%s *=(?!=)" % _TYPE)
_ASSIGNS_TEXT = re.compile(rb"""%s *= *\w?["'`]""" % _TYPE)
_NO_USE = re.compile(
    rb"^\s*(?:import\b|from\b|(?:const|let|var|export) \{[^}]*$)"
    rb"|^__all__|^(?:module\.)?exports[.\w]* = \{?[\w\s,]*$"
    rb"|^\s*/?\*|(?:^|\s)(?:#|//)"
    rb"|(?i:\b(?:log|logger|logging|console)\.|\bprint\w*\(|(?:unlock|release)\w*\([^)]*$)"
)
"""Matches the text before a name that is only imported, exported, explained, logged or released."""


class Statement(NamedTuple):
    """The text around a string or a name, as far as it seems to be one statement."""

    before: bytes
    after: bytes

    @classmethod
    def around(cls, lines: Sequence[bytes], index: int, start: int, end: int) -> Statement:
        """Return the rest of a line, after the first line of the call or list that contains it."""
        line, first = lines[index], b""
        for previous in reversed(lines[max(0, index - _MAX_LINES) : index]):
            ending = previous.rstrip()
            if ending.endswith(_CONTINUED) and not ending.endswith(b","):
                first = ending
            if not ending.endswith(b","):
                break
        before = (first + line[max(0, start - _MAX_CONTEXT_BYTES) : start])[-_MAX_CONTEXT_BYTES:]
        return cls(before, line[end : end + _MAX_CONTEXT_BYTES])

    @property
    def is_about_locks(self) -> bool:
        return _SAYS_LOCK.search(b" ".join(self)) is not None

    @property
    def is_list(self) -> bool:
        return _OPENS_LIST.search(self.before) is not None

    def find_constant(self, *, is_code: bool) -> bytes:
        """
        Return the name of the constant that the statement defines; empty if it defines none.

        Args:
            is_code: If not, only capitals make a constant, since `name = "x"` is a setting.
        """
        match = _CAPITALIZED.match(self.before)
        if match is None and is_code:
            match = _DECLARED.match(self.before)
        if match is None:
            member = _MEMBER.match(self.before)
            return b".".join(member.groups()) if member else b""
        # `LOCK = client.lock("books")` is already the line to show.
        return b"" if _CREATES_LOCK.search(match["value"]) else match["name"]


def list_uses(content: bytes, constant: bytes, *, is_imported: bool) -> dict[int, Statement]:
    """
    Return the statements that may pass a constant to a lock, by their line numbers.

    Args:
        is_imported: The constant is another file's, so one that this file defines hides it.
    """
    name = re.compile(rb"(?<!\w)%s(?!\w)" % re.escape(constant))
    lines, uses = content.split(b"\n"), {}
    for index, line in enumerate(lines):
        if constant in line and (match := name.search(line)):
            statement = Statement.around(lines, index, *match.span())
            if is_imported and _ASSIGNS_TEXT.match(statement.after):
                return {}
            is_definition = _ASSIGNS.match(statement.after) or statement.find_constant(
                is_code=False
            )
            if not (is_definition or _NO_USE.search(statement.before)):
                uses[index + 1] = statement
    return uses
