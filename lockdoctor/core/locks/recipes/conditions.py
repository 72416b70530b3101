"""What a recipe can require of a key apart from its name: its lease, value and neighbors."""

import enum
import re
from collections.abc import Callable, Mapping

from msgspec import Struct

from lockdoctor.core.locks.leases import is_quarantine_lease
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.name_pattern import PatternSet
from lockdoctor.core.locks.recipes.pattern import LEASE, format_lease_in_key, looks_like_lease_id
from lockdoctor.core.locks.recipes.process_names import identifies_process
from lockdoctor.core.locks.recipes.values import (
    UUID_BYTES,
    parse_base64_uuid,
    parse_json_members,
    parse_json_object,
    parse_uuid,
    uuid1_written_at,
)


class ValueForm(enum.Enum):
    """A format that a recipe can require of a key's whole value."""

    EMPTY = "empty"
    NOT_EMPTY = "not-empty"
    UUID = "uuid"
    """A UUID of any version, as 16 bytes or as canonical text."""
    UUID1_BYTES = "uuid1-bytes"
    """A time-based UUID as 16 bytes, like Python's uuid1().bytes."""
    UUID1_TEXT = "uuid1-text"
    """A time-based UUID as text."""
    UUID_BASE64 = "uuid-base64"
    """The 16 bytes of a UUID of any version, in Base64."""
    PROCESS = "process"
    """Identifies one process: a UUID, an address with a port, or a host with a PID."""
    JSON = "json"
    """One JSON object."""
    NUMBER = "number"
    """Decimal digits."""


class OwnLease(Struct, frozen=True):
    """
    Requires `{lease}` to be the ID of the key's own lease.

    If the key has no lease, `{lease}` only needs to look like a lease ID.
    """

    form: str

    def is_met(self, key: LockKey, match: re.Match[bytes]) -> bool:
        # A quarantined key's name still ends in the ID of its original lease.
        if is_quarantine_lease(key.lease_id):
            return True
        if key.has_lease:
            return match[LEASE] == format_lease_in_key(key.lease_id, self.form)
        return looks_like_lease_id(match[LEASE], self.form)


class HasLease(Struct, frozen=True):
    """Requires the key to have a lease, or to have none."""

    wanted: bool

    def is_met(self, key: LockKey, _: re.Match[bytes]) -> bool:
        return key.has_lease is self.wanted


class ValueIs(Struct, frozen=True):
    """Requires the whole value to be in a certain format."""

    form: ValueForm

    def is_met(self, key: LockKey, _: re.Match[bytes]) -> bool:
        """Return whether the key meets the condition. Truncated values match only NOT_EMPTY."""
        if self.form is ValueForm.NOT_EMPTY:
            return key.value_size > 0
        return key.value_size == len(key.value) and _FORM_CHECKS[self.form](key.value)


class ValueBegins(Struct, frozen=True):
    """Requires the value to start with one of several strings."""

    texts: tuple[str, ...]

    def is_met(self, key: LockKey, _: re.Match[bytes]) -> bool:
        return key.value.startswith(tuple(text.encode() for text in self.texts))


class JsonFields(Struct, frozen=True):
    """Requires the value to be a JSON object that has all of these fields."""

    names: tuple[str, ...]

    def is_met(self, key: LockKey, _: re.Match[bytes]) -> bool:
        # A substring search rules out most values without parsing them.
        if not all(name.encode() in key.value for name in self.names):
            return False
        return set(self.names) <= parse_json_members(key).keys()


class JsonLease(Struct, frozen=True):
    """Requires the value to be a JSON object with the key's own lease ID in the named field."""

    name: str

    def is_met(self, key: LockKey, _: re.Match[bytes]) -> bool:
        if not key.has_lease or self.name.encode() not in key.value:
            return False
        named = parse_json_members(key).get(self.name)
        return named == key.lease_id or (named is not None and is_quarantine_lease(key.lease_id))


class NotConfigured(Struct, frozen=True):
    """Requires the key to be outside the directories whose keys lockdoctor.toml lists as locks."""

    directories: PatternSet

    def is_met(self, key: LockKey, _: re.Match[bytes]) -> bool:
        return not self.directories.find(key.key.rpartition(b"/")[0])


class Beside(Struct, frozen=True):
    """
    Requires a neighboring key that matches one of the named recipes.

    Two keys are neighbors if they have the same prefix, up to the end of the first placeholder
    after `{root}`. This condition involves several keys, so it is checked in `grouping`, not here.
    """

    names: tuple[str, ...]


type Condition = (
    OwnLease | HasLease | ValueIs | ValueBegins | JsonFields | JsonLease | NotConfigured
)


def _is_uuid1_text(value: bytes) -> bool:
    parsed = parse_uuid(value) if len(value) != UUID_BYTES else None
    return parsed is not None and parsed.version == 1


_FORM_CHECKS: Mapping[ValueForm, Callable[[bytes], bool]] = {
    ValueForm.EMPTY: lambda value: not value,
    ValueForm.UUID: lambda value: parse_uuid(value) is not None,
    ValueForm.UUID1_BYTES: lambda value: uuid1_written_at(value) is not None,
    ValueForm.UUID1_TEXT: _is_uuid1_text,
    ValueForm.UUID_BASE64: lambda value: parse_base64_uuid(value) is not None,
    ValueForm.PROCESS: identifies_process,
    ValueForm.JSON: lambda value: parse_json_object(value) is not None,
    ValueForm.NUMBER: bytes.isdigit,
}
"""The check for each value format. NOT_EMPTY is absent, because it needs only the size."""
