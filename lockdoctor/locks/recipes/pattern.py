"""What a recipe requires of a key: the pattern of its name, and other conditions."""

from __future__ import annotations

import enum
import re
from collections.abc import Callable, Mapping
from functools import cached_property, lru_cache
from typing import TypeAlias

from msgspec import Struct

from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import LockKey
from lockdoctor.locks.recipes.values import (
    UUID_BYTES,
    json_members,
    json_object,
    names_process,
    uuid1_written_at,
    uuid_in,
    uuid_in_base64,
)

LOCK = "lock"
"""The name of the lock ends here."""
ROOT = "root"
"""The prefix under which a product is installed."""
LEASE = "lease"
"""The ID of the key's own lease."""
REST = "rest"
"""The end of the key, slashes included."""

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
The types of placeholders, with their regular expressions.

segment: one byte or more, no slash. path: any bytes, also none. ns: a time in nanoseconds since
1970, as Go's UnixNano prints it. int64: a decimal number as large as etcd's lease IDs. url: a
percent-encoded URL.
"""

_LEASE_TYPES: Mapping[str, str] = {
    "hex": r"-?[0-9a-f]{1,16}",
    "dec": r"-?[1-9][0-9]{0,18}",
}
_LOST_LEASE_TYPES: Mapping[str, str] = {
    "hex": r"[0-9a-f]{12,16}",
    "dec": r"[1-9][0-9]{0,18}",
}
"""What the lease of a key without a lease may have looked like; etcd's own IDs are large."""
_LOST_LEASE = {form: re.compile(text.encode()) for form, text in _LOST_LEASE_TYPES.items()}

_PLACEHOLDER = re.compile(r"\{([^{}]*)\}")
_NAME = re.compile(r"[a-z][a-z0-9_]*")
_WORDS = re.compile(r"[^{}/:|]+(\|[^{}/:|]+)+")


class PatternError(ValueError):
    """A pattern is invalid; the message is one sentence without a subject."""


class Placeholder(Struct, frozen=True):
    """One part of a key that the pattern leaves open."""

    name: str
    type: str
    """A name in TYPES, or words with `|` between them."""

    def regex(self, lease_types: Mapping[str, str]) -> str:
        """Return the regular expression of its text."""
        if self.name == LEASE:
            return lease_types[self.type]
        if self.type in TYPES:
            return TYPES[self.type]
        return "|".join(map(re.escape, self.type.split("|")))


class KeyPattern(Struct, frozen=True, dict=True):
    """
    A pattern for whole keys, such as `/jobs/{lock}/{lease:hex}`.

    Text matches itself. `{name}` or `{name:type}` is a placeholder: see TYPES;
    `{mode:read|write}` is one of some words. `{lock}`, `{lease}` and `{rest}` have a meaning of
    their own. A key can be split in one way only: there is at most one placeholder between two
    slashes, of which a NUL is one, too, and at most one `path`.
    """

    text: str
    parts: tuple[str | Placeholder, ...]

    def __str__(self) -> str:
        return self.text

    def split(self, key: bytes) -> re.Match[bytes] | None:
        """Return the parts of a key, by the names of the placeholders; None if it differs."""
        return self.regex.fullmatch(key)

    @cached_property
    def regex(self) -> re.Pattern[bytes]:
        """Return the regular expression; compiled late, since many patterns meet no key."""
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

    def folder(self, key: bytes) -> bytes | None:
        """Return the key up to the end of its first placeholder after {root}."""
        match = self.split(key)
        return key[: match.end(self._first_name)] if match else None

    def beginning(self, folder: bytes) -> bytes:
        """Return the prefix of this pattern's keys in one directory."""
        names = [part if isinstance(part, str) else part.name for part in self.parts]
        after = self.parts[names.index(self._first_name) + 1 :]
        return folder + (after[0].encode() if after and isinstance(after[0], str) else b"")

    @cached_property
    def _first_name(self) -> str:
        return next((name for name in self.names if name != ROOT), ROOT)

    @cached_property
    def literal(self) -> bytes:
        """Return the longest text that every key of the pattern has: a quick test."""
        texts = (part.encode() for part in self.parts if isinstance(part, str))
        return max(texts, key=len, default=b"")

    def placeholder(self, name: str) -> Placeholder | None:
        """Return the placeholder of this name, if there is one."""
        return next((p for p in self.parts if isinstance(p, Placeholder) and p.name == name), None)

    @property
    def names(self) -> list[str]:
        """Return the names of the placeholders, in order."""
        return [part.name for part in self.parts if isinstance(part, Placeholder)]


@lru_cache(maxsize=512)
def parse_pattern(text: str) -> KeyPattern:
    """
    Return the pattern in a text.

    Raises:
        PatternError: The text is no pattern, or could split one key in two ways.
    """
    parts = tuple(_parts(text))
    _require_one_way(parts)
    return KeyPattern(text, parts)


def lease_text(lease_id: LeaseId, form: str) -> bytes:
    """Return a lease as keys carry it: in decimal, or in hex without padding."""
    return b"%x" % lease_id if form == "hex" else b"%d" % lease_id


def may_be_lost_lease(text: bytes, form: str) -> bool:
    """Return whether a part of a key without a lease looks like a lease that it lost."""
    return _LOST_LEASE[form].fullmatch(text) is not None


def _parts(text: str) -> list[str | Placeholder]:
    if not text:
        raise PatternError(
            "must not be empty. Describe the whole key, like /jobs/{lock}/{lease:hex}"
        )
    parts: list[str | Placeholder] = []
    end = 0
    for match in _PLACEHOLDER.finditer(text):
        _add_text(parts, text[end : match.start()])
        parts.append(_placeholder(match[1]))
        end = match.end()
    _add_text(parts, text[end:])
    return parts


def _add_text(parts: list[str | Placeholder], text: str) -> None:
    if "{" in text or "}" in text:
        raise PatternError("unmatched brace. A placeholder is {name} or {name:type}")
    if "*" in text:
        raise PatternError(
            "* is not a wildcard here. Use {name} for one path segment, or {name:path} for several"
        )
    if text:
        parts.append(text)


def _placeholder(inside: str) -> Placeholder:
    name, colon, form = inside.partition(":")
    if not _NAME.fullmatch(name):
        raise PatternError(f"{{{inside}}} has an invalid name. Use lowercase letters, digits and _")
    if not colon:
        form = {REST: "path", LEASE: "hex"}.get(name, "segment")
    if name == LEASE and form not in _LEASE_TYPES:
        raise PatternError(
            f"{{{inside}}} cannot have the type {form}. Use {{lease:hex}} or {{lease:dec}}"
        )
    if form not in TYPES and not _WORDS.fullmatch(form):
        known = ", ".join(TYPES)
        raise PatternError(
            f"{{{inside}}} has the unknown type {form!r}. Use one of {known},"
            " or alternatives like read|write"
        )
    return Placeholder(name, form)


def _require_one_way(parts: tuple[str | Placeholder, ...]) -> None:
    """Refuse a pattern that could split one key in two ways."""
    names = [part.name for part in parts if isinstance(part, Placeholder)]
    if twice := {name for name in names if names.count(name) > 1}:
        raise PatternError(f"{{{min(twice)}}} appears twice. Give each placeholder its own name")
    paths = [p for p in parts if isinstance(p, Placeholder) and p.type == "path"]
    if len(paths) > 1:
        both = " and ".join(f"{{{path.name}}}" for path in paths)
        raise PatternError(f"{both} can both match slashes. Only one placeholder may be a path")
    if REST in names and parts[-1] != Placeholder(REST, "path"):
        raise PatternError("{rest} must come last. Use {name:path} elsewhere")
    since_slash: str | None = None
    for part in parts:
        if isinstance(part, str):
            since_slash = None if "/" in part or "\0" in part else since_slash
        elif since_slash is not None:
            raise PatternError(
                f"{{{since_slash}}} and {{{part.name}}} could split a key in two ways."
                " Put a / between them"
            )
        else:
            since_slash = part.name


# Conditions on a key besides its name


class ValueForm(enum.Enum):
    """The form of a whole value."""

    EMPTY = "empty"
    NOT_EMPTY = "not-empty"
    UUID = "uuid"
    """A UUID of any version: its 16 bytes, or its usual text."""
    UUID1_BYTES = "uuid1-bytes"
    """The 16 bytes of a UUID with a time, as Python's uuid1().bytes."""
    UUID1_TEXT = "uuid1-text"
    """The text of a UUID with a time."""
    UUID_BASE64 = "uuid-base64"
    """The 16 bytes of a UUID of any version, in Base64."""
    PROCESS = "process"
    """The name of one process: a UUID, an address with a port, a host with a process ID."""
    JSON = "json"
    """One JSON object."""
    NUMBER = "number"
    """Decimal digits."""


class OwnLease(Struct, frozen=True):
    """`{lease}` in the pattern is the key's lease; without a lease, it looks like one."""

    form: str

    def holds(self, key: LockKey, match: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition."""
        if key.has_lease:
            return match[LEASE] == lease_text(key.lease_id, self.form)
        return may_be_lost_lease(match[LEASE], self.form)


class HasLease(Struct, frozen=True):
    """The key has a lease, or has none."""

    wanted: bool

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition."""
        return key.has_lease is self.wanted


class ValueIs(Struct, frozen=True):
    """The whole value has a form."""

    form: ValueForm

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition; a truncated value has no known form."""
        if self.form is ValueForm.NOT_EMPTY:
            return key.value_size > 0
        return key.value_size == len(key.value) and _FORMS[self.form](key.value)


class ValueBegins(Struct, frozen=True):
    """The value begins with one of some texts."""

    texts: tuple[str, ...]

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition."""
        return key.value.startswith(tuple(text.encode() for text in self.texts))


class JsonFields(Struct, frozen=True):
    """The value is a JSON object with these fields."""

    names: tuple[str, ...]

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition."""
        if not all(name.encode() in key.value for name in self.names):  # as a quick test
            return False
        return set(self.names) <= json_members(key).keys()


class JsonLease(Struct, frozen=True):
    """The value is a JSON object with the key's own lease in one field."""

    name: str

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition."""
        if not key.has_lease or self.name.encode() not in key.value:
            return False
        return json_members(key).get(self.name) == key.lease_id


class Beside(Struct, frozen=True):
    """
    A key of another recipe is beside it: both begin alike, up to the first name after `{root}`.

    This takes more than one key, so `grouping` checks it.
    """

    names: tuple[str, ...]


Condition: TypeAlias = OwnLease | HasLease | ValueIs | ValueBegins | JsonFields | JsonLease


_DIGITS = re.compile(rb"[0-9]+")


def _is_uuid1_text(value: bytes) -> bool:
    match = uuid_in(value) if len(value) != UUID_BYTES else None
    return match is not None and match.version == 1


_FORMS: Mapping[ValueForm, Callable[[bytes], bool]] = {
    ValueForm.EMPTY: lambda value: not value,
    ValueForm.UUID: lambda value: uuid_in(value) is not None,
    ValueForm.UUID1_BYTES: lambda value: uuid1_written_at(value) is not None,
    ValueForm.UUID1_TEXT: _is_uuid1_text,
    ValueForm.UUID_BASE64: lambda value: uuid_in_base64(value) is not None,
    ValueForm.PROCESS: names_process,
    ValueForm.JSON: lambda value: json_object(value) is not None,
    ValueForm.NUMBER: lambda value: _DIGITS.fullmatch(value) is not None,
}
"""Tests of a whole value; NOT_EMPTY needs only its size."""
