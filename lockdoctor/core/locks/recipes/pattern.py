"""Parse and match a recipe's key pattern, such as `/jobs/{lock}/{lease:hex}`."""

import re
from collections.abc import Iterator, Mapping
from functools import cached_property, lru_cache

from msgspec import Struct

from lockdoctor.core.locks.leases import LeaseId

LOCK = "lock"
"""The placeholder that marks the end of the lock's name."""
ROOT = "root"
"""The placeholder for the prefix under which a product is installed."""
LEASE = "lease"
"""The placeholder for the ID of the key's own lease."""
REST = "rest"
"""The placeholder for the rest of the key, including slashes."""

TYPES: Mapping[str, str] = {
    "segment": r"[^/]+",
    "path": r".*",
    "hex": r"[0-9a-f]+",
    "dec": r"[0-9]+",
    "uuid": r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    "ns": r"[0-9]{19}",
    "int64": r"[1-9][0-9]{14,18}",
    "url": r"[a-z][a-z0-9+.-]*%3A%2F%2F[^/]+",
}
"""
The placeholder types, with their regular expressions.

- segment: one or more bytes without a slash
- path: any bytes, or none
- ns: nanoseconds since 1970, as Go's UnixNano prints them
- int64: a decimal number the size of an etcd lease ID
- url: a percent-encoded URL
"""

_LEASE_TYPES: Mapping[str, str] = {
    "hex": r"-?[0-9a-f]{1,16}",
    "padded": r"0[0-9a-f]{15}",
    "dec": r"-?[1-9][0-9]{0,18}",
}
_LOST_LEASE_TYPES: Mapping[str, str] = {
    "hex": r"[0-9a-f]{12,16}",
    "padded": _LEASE_TYPES["padded"],
    "dec": r"[1-9][0-9]{0,18}",
}
"""
The patterns for a lease ID in the name of a key that has no lease. There is no real ID to compare
with, so these are stricter: they rely on etcd's IDs being large numbers.
"""
_LOST_LEASE = {form: re.compile(text.encode()) for form, text in _LOST_LEASE_TYPES.items()}
_LEASE_FORMATS = {"hex": b"%x", "padded": b"%016x", "dec": b"%d"}

PLACEHOLDER = re.compile(r"\{([^{}]*)\}")
_NAME = re.compile(r"[a-z][a-z0-9_]*")
_ALTERNATIVES = re.compile(r"[^{}/:|]+(\|[^{}/:|]+)+")


class PatternError(ValueError):
    """A pattern or template is invalid. The message is one sentence, to follow the field's name."""


class Placeholder(Struct, frozen=True):
    """A variable part of a key pattern, written `{name}` or `{name:type}`."""

    name: str
    type: str
    """A name from TYPES, or alternatives separated by `|`."""

    def regex(self, lease_types: Mapping[str, str]) -> str:
        """Return the regular expression for this placeholder; `lease_types` is used for {lease}."""
        if self.name == LEASE:
            return lease_types[self.type]
        if self.type in TYPES:
            return TYPES[self.type]
        return "|".join(map(re.escape, self.type.split("|")))


class KeyPattern(Struct, frozen=True, dict=True):
    """
    A pattern that matches whole keys, such as `/jobs/{lock}/{lease:hex}`.

    Literal text matches itself. `{name}` and `{name:type}` are placeholders (see TYPES), and
    `{mode:read|write}` lists alternatives. `{lock}`, `{lease}` and `{rest}` have special meanings.

    A pattern is never ambiguous: it has at most one `path`, and at most one placeholder between two
    separators (slash or NUL).
    """

    text: str
    parts: tuple[str | Placeholder, ...]

    def __str__(self) -> str:
        return self.text

    def split(self, key: bytes) -> re.Match[bytes] | None:
        """Match a whole key, with one named group per placeholder. Return None on a mismatch."""
        return self.regex.fullmatch(key)

    @cached_property
    def regex(self) -> re.Pattern[bytes]:
        """Return the regular expression, compiled lazily since many patterns are never tried."""
        return self._compile(_LEASE_TYPES)

    @cached_property
    def regex_without_lease(self) -> re.Pattern[bytes]:
        """Return the regular expression for keys that may have lost their lease."""
        return self._compile(_LOST_LEASE_TYPES)

    def _compile(self, lease_types: Mapping[str, str]) -> re.Pattern[bytes]:
        regex = "".join(
            re.escape(part)
            if isinstance(part, str)
            else f"(?P<{part.name}>{part.regex(lease_types)})"
            for part in self.parts
        )
        return re.compile(regex.encode(), re.DOTALL)

    def directory_of(self, key: bytes) -> bytes | None:
        """Return the key up to the end of the first placeholder after {root}, if it matches."""
        match = self.split(key)
        return key[: match.end(self._directory_placeholder)] if match else None

    def prefix_in(self, directory: bytes) -> bytes:
        """Return the prefix that this pattern's keys have in one directory."""
        names = [part if isinstance(part, str) else part.name for part in self.parts]
        after = self.parts[names.index(self._directory_placeholder) + 1 :]
        return directory + (after[0].encode() if after and isinstance(after[0], str) else b"")

    @cached_property
    def _directory_placeholder(self) -> str:
        return next((name for name in self.names if name != ROOT), ROOT)

    @cached_property
    def longest_literal(self) -> bytes:
        """Return the longest literal text in the pattern, for ruling keys out quickly."""
        texts = (part.encode() for part in self.parts if isinstance(part, str))
        return max(texts, key=len, default=b"")

    def placeholder(self, name: str) -> Placeholder | None:
        """Return the placeholder with this name, or None."""
        return next(
            (part for part in self.parts if isinstance(part, Placeholder) and part.name == name),
            None,
        )

    @property
    def names(self) -> list[str]:
        """Return the names of the placeholders, in order."""
        return [part.name for part in self.parts if isinstance(part, Placeholder)]


@lru_cache(maxsize=512)
def parse_pattern(text: str) -> KeyPattern:
    """
    Parse a key pattern.

    Raises:
        PatternError: The pattern is malformed or ambiguous.
    """
    parts = tuple(_split_pattern(text))
    _require_unambiguous(parts)
    return KeyPattern(text, parts)


def format_lease_in_key(lease_id: LeaseId, form: str) -> bytes:
    """Format a lease ID as it appears in keys: in decimal, in hex, or in zero-padded hex."""
    return _LEASE_FORMATS[form] % lease_id


def looks_like_lease_id(text: bytes, form: str) -> bool:
    """Return whether part of a key looks like the ID of a lease that the key used to have."""
    return _LOST_LEASE[form].fullmatch(text) is not None


def _split_pattern(text: str) -> Iterator[str | Placeholder]:
    """Split a pattern into literal text and placeholders."""
    if not text:
        raise PatternError(
            "must not be empty. Describe the whole key, like /jobs/{lock}/{lease:hex}"
        )
    for index, part in enumerate(PLACEHOLDER.split(text)):
        if index % 2:  # literal text and placeholders alternate
            yield _parse_placeholder(part)
        elif "{" in part or "}" in part:
            raise PatternError("unmatched brace. A placeholder is {name} or {name:type}")
        elif "*" in part:
            raise PatternError(
                "* is not a wildcard here. Use {name} for one path segment, or {name:path} for"
                " several"
            )
        elif part:
            yield part


def _parse_placeholder(inside: str) -> Placeholder:
    """Parse the text between a placeholder's braces, applying the default type."""
    name, colon, type_name = inside.partition(":")
    if not _NAME.fullmatch(name):
        raise PatternError(f"{{{inside}}} has an invalid name. Use lowercase letters, digits and _")
    if not colon:
        type_name = {REST: "path", LEASE: "hex"}.get(name, "segment")
    if name == LEASE and type_name not in _LEASE_TYPES:
        raise PatternError(
            f"{{{inside}}} cannot have the type {type_name}. Use {{lease:hex}} or {{lease:dec}}"
        )
    if name != LEASE and type_name not in TYPES and not _ALTERNATIVES.fullmatch(type_name):
        known = ", ".join(TYPES)
        raise PatternError(
            f"{{{inside}}} has the unknown type {type_name!r}. Use one of {known},"
            " or alternatives like read|write"
        )
    return Placeholder(name, type_name)


def _require_unambiguous(parts: tuple[str | Placeholder, ...]) -> None:
    """Raise PatternError if the pattern could split one key in two different ways."""
    names = [part.name for part in parts if isinstance(part, Placeholder)]
    if duplicates := {name for name in names if names.count(name) > 1}:
        raise PatternError(
            f"{{{min(duplicates)}}} appears twice. Give each placeholder its own name"
        )
    paths = [part for part in parts if isinstance(part, Placeholder) and part.type == "path"]
    if len(paths) > 1:
        both = " and ".join(f"{{{path.name}}}" for path in paths)
        raise PatternError(f"{both} can both match slashes. Only one placeholder may be a path")
    if REST in names and parts[-1] != Placeholder(REST, "path"):
        raise PatternError("{rest} must come last. Use {name:path} elsewhere")
    # Adjacent placeholders need a separator between them. `previous_name` is the placeholder that
    # was seen since the last separator, if any.
    previous_name: str | None = None
    for part in parts:
        if isinstance(part, str):
            previous_name = None if "/" in part or "\0" in part else previous_name
        elif previous_name is not None:
            raise PatternError(
                f"{{{previous_name}}} and {{{part.name}}} could split a key in two ways."
                " Put a / between them"
            )
        else:
            previous_name = part.name
