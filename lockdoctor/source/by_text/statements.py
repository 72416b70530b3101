"""Guesses what a statement does with a string or a constant, in any language, from its text."""

import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

_MAX_LINES = 40
"""How many lines of a list or a call are searched for its first line."""

_MAX_CONTEXT_BYTES = 200
"""A minified file is one line, and most of that line has nothing to do with a string in it."""

_CONTINUED = (b",", b"(", b"[", b"{", b"=", b"+")
"""A line that ends like this is continued on the next."""

_SAYS_LOCK = re.compile(rb"Lock|Lease|(?i:(?<![bc])lock|mutex|acquire|synchronized|\blease|_lease)")
"""Matches `jobLock`, but not `isBlocked`, `clock` or `release`."""
_OPENS_CALL = re.compile(rb"(?<!Object\.freeze)\([^)]*$")
_OPENS_LIST = re.compile(rb"(?:\[|(?:=|\bin|List|List\.of) ?\()[^\])]*$")
"""Only ranks a line lower: unlike a table in `_NO_USE`, `acquire([KEY])` can acquire a lock."""

_TYPE = rb"(?: *:[\w .<>\[\]]+)?"
_VALUE = rb"""\s*(?:(?:[\w.]+|"[^"]*"|'[^']*')\s*(?:\+|\|\|)\s*)*\w?["'`]?$"""
"""A string, or the last term of a concatenation. A call's result may be the lock itself."""
_CAPITALIZED = re.compile(rb".*\b([A-Z][A-Z\d_]+)(?:%s *=|:|\()%s" % (_TYPE, _VALUE))
"""Also matches a member of an enum or an object: `BOOKS("books")`, `BOOKS: "books"`."""
_DECLARED = re.compile(
    rb"(?:(?:export )?(?:(?:const|let|var|val) )?|.*\bstatic [^=(]* )(\w+)%s *=%s" % (_TYPE, _VALUE)
)
"""A variable at the top level of its file, or a static field."""
_MEMBER = re.compile(rb".*\b([A-Z]\w+) (?:= (?:Object\.freeze\()?)?\{[^{}]*\b(\w+) ?[:=] ?.$")
"""`LOCKS = { books: "books" }` or `enum Kind { Books = "books" }`, which are used with a dot."""

_GROUPED = re.compile(rb"\t(\w+) +(?:\w+ +)?= (?:[\w.]+ \+ )*[\"`]")
"""A line of Go's `const ( ... )`, as gofmt writes it."""
_MAX_GROUP_LINES = 500

_OWNER = re.compile(rb"\b(?:class|enum|interface|object) (\w+)|\b(\w+) = (?:Object\.freeze\()?\{")
"""The start of a type or an object that can contain constants."""
_QUALIFIER = re.compile(rb"([\w)\]]+)(?:\??\.|::|->)$")
_DEFINES = rb"""%s *=(?![=>])|[:(] *\w?["'`]""" % _TYPE
"""Matches the text after a name that gets a value."""
_NO_USE = re.compile(
    rb"^\s*(?:import\b|from\b|(?:const|let|var|export) \{[^}]*$)"
    rb"|^__all__|^(?:module\.)?exports[.\w]* = \{?[\w\s,]*$"
    rb"|\b[A-Z][A-Z\d_]+(?::[^=()]+)? *= *(?:Object\.freeze|\w+\.of|frozenset)?[(\[{][^()]*$"
    rb"|^\s*/?\*|(?:^|\s)(?:#|//)"
    rb"|(?i:\b(?:log|logger|logging|console)\.|\bprint\w*\(|(?:unlock|release)\w*\([^)]*$)"
)
"""
Matches the text before a name that is only imported, exported, put in a constant table, explained,
logged or released.
"""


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
        match = match or _MEMBER.match(self.before)
        if match is None or _OPENS_CALL.search(self.before, 0, match.start(1)):
            return b""  # in `acquire(KEY="books")`, KEY is a parameter
        return b".".join(match.groups())

    @property
    def qualifier(self) -> bytes:
        """The `Jobs` of `Jobs.NAME`; empty for a bare name, and for `self.NAME`."""
        match = _QUALIFIER.search(self.before)
        return match[1] if match and match[1] not in {b"self", b"this", b"cls"} else b""


def find_grouped_constant(lines: Sequence[bytes], index: int) -> bytes:
    """Return the name that a line defines in Go's `const ( ... )` or `var ( ... )`; else empty."""
    match = _GROUPED.match(lines[index])
    above = reversed(lines[max(0, index - _MAX_GROUP_LINES) : index]) if match else ()
    opening = next((line for line in above if line[:1].strip()), b"")
    return match[1] if match and opening.startswith((b"const (", b"var (")) else b""


def count_definitions(content: bytes, constant: bytes) -> int:
    """Return how often a file gives a value to a constant, or to the object that contains it."""
    name = re.escape(constant.partition(b".")[0])
    # `exports.NAME = NAME` defines nothing new.
    return len(re.findall(rb"\b%s(?! *= *%s\b)(?:%s)" % (name, name, _DEFINES), content))


def find_owner(content: bytes, line: int) -> bytes:
    """Return the name of the last type or object that begins on or before a line."""
    owners = _OWNER.findall(b"\n".join(content.split(b"\n")[:line]))
    return b"".join(owners[-1]) if owners else b""


def list_aliases(content: bytes, module: bytes) -> list[bytes]:
    """Return the other names under which a Go, Python or JavaScript file imports a whole module."""
    name = rb"(?<![\w-])%s(?![\w-])" % re.escape(module)
    python = re.findall(name + rb" as (\w+)", content)
    go = re.findall(rb'(?m)^(?:import |\t)(\w+) "[^"\n]*' + name + b'"', content)
    return (
        python + go + re.findall(rb"\b(\w+)(?: from | = require\()[\"'][^\"'\n]*" + name, content)
    )


def list_uses(content: bytes, constant: bytes, owners: Collection[bytes]) -> dict[int, Statement]:
    """
    Return the statements that may pass a constant to a lock, by their line numbers.

    Args:
        owners: The names that may qualify it. `Permission.EXPORT` is no use of `Jobs.EXPORT`.
    """
    name = re.compile(rb"(?<!\w)%s(?![\w(]|%s)" % (re.escape(constant), _DEFINES))
    lines, uses = content.split(b"\n"), {}
    for index, line in enumerate(lines):
        if constant in line and (match := name.search(line)):
            statement = Statement.around(lines, index, *match.span())
            is_other = statement.qualifier not in {b"", *owners}
            defines_another = statement.find_constant(is_code=False)
            if not (is_other or defines_another or _NO_USE.search(statement.before)):
                uses[index + 1] = statement
    return uses
