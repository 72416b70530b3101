"""Quotes a line of a program's source without the text that may be a secret."""

from __future__ import annotations

import bisect
import re
from dataclasses import dataclass
from functools import cached_property

from lockdoctor.lint.source_files import language_of_file

MAX_QUOTE_CHARS = 100
"""A minified file is one line."""

MASK = "…"

_QUOTABLE = (".go", ".py", ".java", ".kt", ".js", ".cjs", ".mjs", ".ts", ".cts", ".mts")
"""The languages whose strings and comments we know. Rust's or C++'s raw strings would fool us."""

# Each pattern also matches a literal that is never closed. Otherwise the search would start again
# at the next quote, which takes quadratic time, and would treat the text in between as code.
_LONG_STRING = rb'""".*?(?:"""|\Z)' + rb"|'''.*?(?:'''|\Z)"
_STRING = rb'"(?:[^"\\\n]|\\.)*"?' + rb"|'(?:[^'\\\n]|\\.)*'?"
_C_COMMENT = rb"//[^\n]*|/\*.*?(?:\*/|\Z)"
_C_LIKE = re.compile(
    b"|".join([_C_COMMENT, _LONG_STRING, _STRING, rb"`(?:[^`\\]|\\.)*`?"]), re.DOTALL
)
_TOKENS = {
    "Python": re.compile(b"|".join([rb"#[^\n]*", _LONG_STRING, _STRING]), re.DOTALL),
    "Go": re.compile(b"|".join([_C_COMMENT, _STRING, rb"`[^`]*`?"]), re.DOTALL),
}
"""Match the comments and string literals of a language."""

_VARIABLE = re.compile(rb"((?<![\\{$])\$?\{[A-Za-z_][\w.]*\})")
_NESTED = re.compile(rb"""(["'`])(?:.*["'`]|.*)""")
_QUOTES = b"\"'`"

QUOTED = re.compile(rb"""["'`]([^"'`\n\\{$%#]+)""")
"""The constant start of a string: up to its end, or to a placeholder such as `%s` or `${id}`."""


def is_program_source(path: str) -> bool:
    """Return whether a file may be quoted. In a config file or a script, any word can be secret."""
    return path.endswith(_QUOTABLE)


@dataclass
class QuotedFile:
    """A program's source file, with the positions of its comments and string literals."""

    path: str
    content: bytes

    @cached_property
    def _line_starts(self) -> list[int]:
        return [0, *(match.end() for match in re.finditer(rb"\n", self.content))]

    @cached_property
    def _tokens(self) -> list[tuple[int, int]]:
        """Found from the top of the file, since a line can be inside a string or a comment."""
        pattern = _TOKENS.get(language_of_file(self.path), _C_LIKE)
        return [match.span() for match in pattern.finditer(self.content)]

    def quote(self, line: int, text: bytes) -> str:
        """
        Return a line without its comments, and with its other string literals masked.

        Args:
            text: What matched: the start of a string literal, which is kept, or a piece of code.

        Returns:
            "" if the match is only inside a comment or a longer string, or if the line's strings
            are uncertain: one is not closed, or ends in a placeholder, as in f"{env("TOKEN")}".
        """
        if line > len(self._line_starts):  # the file has changed since the search
            return ""
        position = self._line_starts[line - 1]
        end = self.content.find(b"\n", position)
        end = len(self.content) if end < 0 else end
        pieces: list[bytes] = []
        mask_index = None  # in `pieces`, unless a literal has been kept since
        first = bisect.bisect_right(self._tokens, position, key=lambda span: span[1])
        for index in range(first, bisect.bisect_left(self._tokens, (end, 0))):
            start, stop = self._tokens[index]
            token, code = self.content[start:stop], self.content[position:start]
            position = stop
            if token[0] not in _QUOTES:  # a comment
                pieces.append(code)
                continue
            if token[1:][-1:] != token[:1] or token.count(b"{") > token.count(b"}"):
                return ""
            constant = QUOTED.match(token)
            if constant and constant[1] == text and b"\n" not in token:
                # A placeholder can have literals of its own, as in `/locks/${env('ID', 's3cret')}`.
                inside = _NESTED.sub(rb"\1%b\1" % MASK.encode(), token[1:-1])
                pieces += code, token[:1], inside, token[-1:]
                mask_index = None
            elif mask_index is not None:
                # After a quote in a regular expression, what seems to be code between two literals
                # is text. So one mask covers both, and all that is between them.
                pieces[mask_index:] = [token[:1] + MASK.encode() + token[:1]]
            else:
                pieces += code, self._mask(token, start)
                mask_index = len(pieces) - 1
        masked = b"".join([*pieces, self.content[position:end]])
        if text not in masked:
            return ""
        return _trim(masked.decode(errors="replace"), text.decode(errors="replace"))

    def _mask(self, literal: bytes, start: int) -> bytes:
        """Mask a string literal's text. The variables in a template or an f-string are code."""
        quote, language = literal[:1], language_of_file(self.path)
        is_template = (language, quote) == ("JavaScript", b"`") or (
            language == "Python" and self.content[start - 1 : start] == b"f"
        )
        # `split` puts each variable at an odd index.
        parts = (
            _VARIABLE.split(literal[1:-1])
            if is_template and b"\n" not in literal
            else [literal[1:-1]]
        )
        masked = (
            part if index % 2 or not part else MASK.encode() for index, part in enumerate(parts)
        )
        return quote + b"".join(masked) + quote


def _trim(line: str, text: str) -> str:
    """Remove a line's indentation and padding. If it is too long, keep the part around `text`."""
    line = " ".join(line.split())
    if len(line) <= MAX_QUOTE_CHARS:
        return line
    start = min(max(0, line.find(text) - MAX_QUOTE_CHARS // 2), len(line) - MAX_QUOTE_CHARS)
    end = start + MAX_QUOTE_CHARS
    return f"{MASK if start else ''}{line[start:end]}{MASK if line[end:] else ''}"
