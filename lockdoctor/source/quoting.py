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
        Return a line without its comments, and with its strings masked, except for one text.

        Args:
            text: What matched: the start of a string literal, or a piece of code.

        Returns:
            "" if the match is only inside a comment or a longer string, or if it is uncertain
            where the strings are.
        """
        # A string that is open at the end of the file was begun by a quote in a regular expression.
        is_misread = any(
            _is_unclosed(self.content[start:stop]) for start, stop in self._tokens[-1:]
        )
        if is_misread or line > len(self._line_starts):  # or the file has changed since the search
            return ""
        position = self._line_starts[line - 1]
        end = self.content.find(b"\n", position)
        end = len(self.content) if end < 0 else end
        pieces: list[bytes] = []
        is_after_mask = False
        first = bisect.bisect_right(self._tokens, position, key=lambda span: span[1])
        for index in range(first, bisect.bisect_left(self._tokens, (end, 0))):
            start, stop = self._tokens[index]
            token, code = self.content[start:stop], self.content[position:start]
            position = stop
            constant = QUOTED.match(token)
            kept = text if constant and constant[1] == text and b"\n" not in token else b""
            if token[0] not in _QUOTES:  # a comment
                pieces.append(code)
            elif _is_unclosed(token) or token.count(b"{") > token.count(b"}"):
                return ""  # as in f"{env("TOKEN")}", where TOKEN would look like code
            # Code between two masked strings could be a string too, so the first mask covers it.
            elif kept or not is_after_mask:
                pieces += code, self._mask(token, start, kept)
                is_after_mask = not kept
        masked = b"".join([*pieces, self.content[position:end]])
        if text not in masked:
            return ""
        return _trim(masked.decode(errors="replace"), text.decode(errors="replace"))

    def _mask(self, literal: bytes, start: int, kept: bytes) -> bytes:
        """Mask a literal's text after `kept`. The variables in a template or f-string are code."""
        quote, rest, language = (
            literal[:1],
            literal[1 + len(kept) : -1],
            language_of_file(self.path),
        )
        is_template = (language, quote) == ("JavaScript", b"`") or (
            language == "Python" and self.content[start - 1 : start] == b"f"
        )
        # `split` puts each variable at an odd index.
        parts = _VARIABLE.split(rest) if is_template and b"\n" not in rest else [rest]
        masked = (
            part if index % 2 or not part else MASK.encode() for index, part in enumerate(parts)
        )
        return quote + kept + b"".join(masked) + quote


def _is_unclosed(token: bytes) -> bool:
    return token[0] in _QUOTES and token[1:][-1:] != token[:1]


def _trim(line: str, text: str) -> str:
    """Remove a line's indentation and padding. If it is too long, keep the part around `text`."""
    line = " ".join(line.split())
    if len(line) <= MAX_QUOTE_CHARS:
        return line
    start = min(max(0, line.find(text) - MAX_QUOTE_CHARS // 2), len(line) - MAX_QUOTE_CHARS)
    end = start + MAX_QUOTE_CHARS
    return f"{MASK if start else ''}{line[start:end]}{MASK if line[end:] else ''}"
