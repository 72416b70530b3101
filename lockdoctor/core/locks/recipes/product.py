"""Describe a key's role in a known product, such as the leader of a Patroni cluster."""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from msgspec import Struct

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.pattern import PLACEHOLDER, ROOT, PatternError
from lockdoctor.core.locks.recipes.values import parse_json_members

_VALUE = "value"


class ProductKey(NamedTuple):
    """The role that a key plays in the product that wrote it."""

    product: str
    """The product's name, such as Patroni."""
    root: bytes
    """The product's prefix, such as /service. Instances under different roots are distinct."""
    instance: bytes
    """The name that users gave the instance, such as shop-db. Empty if a root has only one."""
    role: str
    """A countable noun, such as leader, member or API server."""
    owner: bytes
    """Who wrote the key, such as pg2. Empty if neither the key's name nor its value shows that."""
    leader: bytes = b""
    """For a candidate's key, the leader key of its election."""
    is_paused: bool = False
    """Whether this key says that automatic failover is turned off."""
    leader_command: str = ""
    """The product's own command for finding its leader."""


class Template(Struct, frozen=True):
    """
    Text with placeholders that are filled in from a key, such as `{namespace}/{component}`.

    A placeholder refers to one in the recipe's pattern. In addition, `{value}` is the whole value,
    and `{value.Address}` is a field of a JSON value: a string, a number or a list of those.
    """

    parts: tuple[str, ...]
    """Literal text and placeholder names, alternating. Literal text comes first and last."""

    def fill(self, match: re.Match[bytes], key: LockKey) -> bytes:
        """Fill in the template from a key. Return b"" if any placeholder but {root} is empty."""
        names = self.parts[1::2]
        values = [_resolve_placeholder(name, match, key) for name in names]
        if not all(value or name == ROOT for name, value in zip(names, values, strict=True)):
            return b""
        texts = [text.encode() for text in self.parts[::2]]
        return texts[0] + b"".join(map(bytes.__add__, values, texts[1:], strict=True))


class ProductInfo(Struct, frozen=True):
    """The fields of a recipe that describe its product, with the templates not yet filled in."""

    product: str
    role: str
    instance: Template
    owner: Template
    leader: Template
    paused: Template
    loss: str = ""
    """One sentence on the consequence of losing the key. Empty if the loss is harmless."""
    loss_if_paused: str = ""
    leader_command: str = ""

    def describe(self, match: re.Match[bytes], key: LockKey) -> ProductKey:
        """Describe a key's role in the product. `match` is the key matched against the pattern."""
        root, instance = match.groupdict().get(ROOT) or b"", self.instance.fill(match, key)
        parent, _, directory = root.rpartition(b"/")
        if instance.isdigit() and parent:
            # A bare number is not a useful name, so include its directory. With Citus, Patroni
            # writes /service/shop-db/0/leader.
            root, instance = parent, directory + b"/" + instance
        return ProductKey(
            product=self.product,
            root=root,
            instance=instance,
            role=self.role,
            owner=self.owner.fill(match, key),
            leader=self.leader.fill(match, key),
            is_paused=self.paused.fill(match, key) == b"true",
            leader_command=self.leader_command,
        )


def parse_template(text: str, placeholders: list[str]) -> Template:
    """
    Parse a template that may refer to the value and to the pattern's `placeholders`.

    Raises:
        PatternError: It refers to anything else, or has an unmatched brace.
    """
    parts = tuple(PLACEHOLDER.split(text))
    for name in parts[1::2]:
        if name not in placeholders and name.partition(".")[0] != _VALUE:
            known = ", ".join(f"{{{part}}}" for part in (*placeholders, _VALUE))
            raise PatternError(f"{{{name}}} is not in the match. Use one of {known}")
    if any(brace in text for text in parts[::2] for brace in "{}"):
        raise PatternError("unmatched brace. Write {name} for a part of the key")
    return Template(parts)


def _resolve_placeholder(name: str, match: re.Match[bytes], key: LockKey) -> bytes:
    """Look up a placeholder in the key's name or value. Return b"" if it is missing."""
    if name in match.re.groupindex:
        return match[name]
    _, *fields = name.split(".")
    if not fields:
        # A truncated value would be misleading, so treat it as missing.
        return key.value if len(key.value) == key.value_size else b""
    value: Any = parse_json_members(key)
    for field in fields:
        value = value.get(field) if isinstance(value, Mapping) else None
    if isinstance(value, list):
        value = ", ".join(map(str, value))
    elif isinstance(value, bool):
        value = str(value).lower()
    return str(value).encode(errors="backslashreplace") if isinstance(value, str | int) else b""
