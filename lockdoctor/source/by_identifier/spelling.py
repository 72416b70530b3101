"""Finds the parts of a lock's name that a string literal spells."""

import re

MAX_NAME_BYTES = 256
"""A key can be a megabyte long. No literal spells what comes this late in it."""

_MIN_LETTERS = 2
"""A string with fewer, such as `/` or `v1/`, is in every program."""

LITERAL = re.compile(rb""""[^"\n]*"|'[^'\n]*'|`[^`\n]*`""")
"""What may be a string. Only the syntax tree can tell it from a quotation in a comment."""

_LOOKUP_KEY = re.compile(rb"(?:\w\[|\.get\()(%s)" % LITERAL.pattern)
_PLACEHOLDER = re.compile(rb"\$?\{[^{}]*\}|%(?:\(\w+\))?[\d.]*[a-zA-Z]")
_WORD = re.compile(rb"[A-Z]?[a-z\x80-\xff]+|[A-Z]+(?![a-z])")
_SEPARATOR = re.compile(rb"[^A-Za-z0-9\x80-\xff]")
_TOOZ_NAMESPACE = re.compile(rb"/tooz/locks")
"""tooz adds no separator: its lock `zone-1` is /tooz/lockszone-1."""
_ALL_LOCKS = re.compile(rb"(?i)/tooz/locks|.*?(?<![a-z])(?:locks?|mutex(?:es)?)[/:](?=.)")
_ENUM_MEMBER = re.compile(rb"(?<![\w-])[A-Z][A-Za-z_]{2,}(?![\w-])")


Part = frozenset[int]
"""The positions of some letters and digits in a name. A literal with placeholders leaves gaps."""


def list_pieces(literal: bytes) -> list[bytes]:
    """Return the text around the placeholders of a literal such as `f"jobs/{id}/lock"`."""
    text = literal.lstrip(b"bBfFrRtTuU#").rstrip(b"#")
    return list(filter(None, _PLACEHOLDER.split(text.strip(text[:1]))))


def has_placeholder(literal: bytes) -> bool:
    return _PLACEHOLDER.search(literal) is not None


def list_lookup_keys(code: bytes) -> list[bytes]:
    """Return the literals of lookups such as `KEYS["jobs"]` and `KEYS.get("jobs")`."""
    return _LOOKUP_KEY.findall(code)


def find_first_word(literal: bytes) -> bytes:
    """Return the word that a name must have for a literal to spell a part of it."""
    word = _WORD.search(_PLACEHOLDER.sub(b"/", literal))
    return word[0] if word else b""


def could_name_a_lock(literal: bytes) -> bool:
    """Return whether a literal has enough letters to tell one lock from another."""
    return sum(map(len, _WORD.findall(b"/".join(list_pieces(literal))))) >= _MIN_LETTERS


class Name:
    """A lock's name."""

    def __init__(self, text: bytes, shared_bytes: int) -> None:
        """
        Prepare a name for comparisons.

        Args:
            shared_bytes: The length of the beginning that most of the scanned locks share.
        """
        self._text = text = text[:MAX_NAME_BYTES]
        tooz = _TOOZ_NAMESPACE.match(text)
        split = tooz.end() if tooz else 0
        words = [*_WORD.finditer(text, 0, split), *_WORD.finditer(text, split)]
        self.words = {word[0] for word in words}
        self._inside_words = {at for word in words for at in range(word.start() + 1, word.end())}
        self._separators = {match.start() for match in _SEPARATOR.finditer(text)}
        # In `/acme/locks/title/7`, every service of Acme spells the text before `title`.
        all_locks = _ALL_LOCKS.match(text)
        self.namespace_bytes = all_locks.end() if all_locks else 0
        self.shared_bytes = max(shared_bytes, self.namespace_bytes)
        self.last_separator = max(text.rfind(b"/"), text.rfind(b":"))

    def find_part(self, literal: bytes) -> Part:
        """Return the part that a literal spells. All its pieces must fit, as whole words."""
        positions: set[int] = set()
        end = 0
        for piece in list_pieces(literal):
            start = self._text.find(piece, end)
            while start >= 0 and self._inside_words & {start, start + len(piece)}:
                start = self._text.find(piece, start + 1)
            if start < 0:
                return frozenset()
            end = start + len(piece)
            positions.update(range(start, end))
        # The last slash of `/locks/{kind}/{id}` says nothing about the kind before it.
        return frozenset(positions - self._separators)

    def is_ruled_out_by(self, literal: bytes) -> bool:
        """Return whether a name that is built with a literal must be another one."""
        return could_name_a_lock(literal) and not self.find_part(literal)

    def list_enum_members(self) -> dict[str, Part]:
        """Return the parts that may be an enum member's own name, like `Slots` in /mutex/Slots."""
        members = _ENUM_MEMBER.finditer(self._text)
        return {member[0].decode(): frozenset(range(*member.span())) for member in members}

    def is_own(self, part: Part) -> bool:
        """Return whether a part reaches past the beginning that other locks have too."""
        return max(part, default=-1) >= self.shared_bytes

    def ends_with(self, part: Part) -> bool:
        """Return whether only separators follow a part."""
        return self._separators.issuperset(range(max(part) + 1, len(self._text)))

    def lacks_only_an_id(self, part: Part) -> bool:
        """Return whether a part is the lock's own, and reaches the name's last segment."""
        return self.is_own(part) and self.last_separator - 1 in part
