"""What a recipe requires of a key besides its name."""

from __future__ import annotations

import enum
import re
from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from msgspec import Struct

from lockdoctor.locks.locks import LockKey
from lockdoctor.locks.recipes.pattern import LEASE, lease_text, may_be_lost_lease
from lockdoctor.locks.recipes.process_names import names_process
from lockdoctor.locks.recipes.values import (
    UUID_BYTES,
    json_object,
    uuid1_written_at,
    uuid_in,
    uuid_in_base64,
)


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

    def holds(self, key: LockKey, found: re.Match[bytes]) -> bool:
        """Return whether the key has this."""
        if key.has_lease:
            return found[LEASE] == lease_text(key.lease_id, self.form)
        return may_be_lost_lease(found[LEASE], self.form)


class HasLease(Struct, frozen=True):
    """The key has a lease, or has none."""

    wanted: bool

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key has this."""
        return key.has_lease is self.wanted


class ValueIs(Struct, frozen=True):
    """The whole value has a form."""

    form: ValueForm

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key has this; False where only a part of the value was read."""
        if self.form is ValueForm.NOT_EMPTY:
            return key.value_size > 0
        return key.value_size == len(key.value) and _FORMS[self.form](key.value)


class ValueBegins(Struct, frozen=True):
    """The value begins with one of some texts."""

    texts: tuple[str, ...]

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key has this."""
        return key.value.startswith(tuple(text.encode() for text in self.texts))


class JsonFields(Struct, frozen=True):
    """The value is a JSON object with these fields."""

    names: tuple[str, ...]

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key has this."""
        if not all(name.encode() in key.value for name in self.names):  # as a quick test
            return False
        return set(self.names) <= _whole_object(key).keys()


class JsonLease(Struct, frozen=True):
    """The value is a JSON object with the key's own lease in one field."""

    name: str

    def holds(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key has this."""
        if not key.has_lease or self.name.encode() not in key.value:
            return False
        return _whole_object(key).get(self.name) == key.lease_id


class Beside(Struct, frozen=True):
    """
    A key of another recipe is beside it: both begin alike, up to the first name after `{root}`.

    One key alone cannot show this: `grouping` does, which has all of them.
    """

    names: tuple[str, ...]


Condition: TypeAlias = OwnLease | HasLease | ValueIs | ValueBegins | JsonFields | JsonLease


def _whole_object(key: LockKey) -> dict[str, Any]:
    """Return the value as a dictionary; an empty one where only a part of it was read."""
    return json_object(key.value) or {} if key.value_size == len(key.value) else {}


_DIGITS = re.compile(rb"[0-9]+")


def _is_uuid1_text(value: bytes) -> bool:
    found = uuid_in(value) if len(value) != UUID_BYTES else None
    return found is not None and found.version == 1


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
