"""What a key is in the product that wrote it: for a map of who uses a cluster."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from msgspec import Struct

from lockdoctor.locks.locks import LockKey
from lockdoctor.locks.recipes.pattern import ROOT
from lockdoctor.locks.recipes.values import json_object

_VALUE = "value"
_NAME = re.compile(r"\{([^{}]*)\}")


class ProductKey(NamedTuple):
    """What one key is in its product. What etcd holds is bytes, as everywhere."""

    product: str
    """Its name, such as Patroni."""
    root: bytes
    """The place of the product, such as /service: one name below two roots is two instances."""
    instance: bytes
    """The name that its users gave it, such as shop-db; empty where a root has one instance."""
    role: str
    """A noun that can be counted: leader, member, API server."""
    owner: bytes
    """Who wrote the key, such as pg2; empty where neither its name nor its value shows it."""
    loss: str
    """What it means if the key is gone, in one sentence; empty where it means little."""
    leader: bytes = b""
    """Of a candidate: the key that the leader of its election has."""


class TemplateError(ValueError):
    """A template names what a key does not have; the message is one sentence."""


class Template(Struct, frozen=True):
    """
    Text with parts of a key, such as `{namespace}/{component}`.

    A name is that of a placeholder of the recipe's pattern. `{value}` is the whole value, and
    `{value.Address}` a field of a JSON value: a text, a number or a list of them.
    """

    parts: tuple[str, ...]
    """Text and names in turns; text comes first and last."""

    def fill(self, found: re.Match[bytes], value: bytes) -> bytes:
        """Return the text for one key; empty if the key lacks one of the parts."""
        names = [_part(name, found, value) for name in self.parts[1::2]]
        if not all(
            text or name == ROOT for name, text in zip(self.parts[1::2], names, strict=True)
        ):
            return b""
        texts = [text.encode() for text in self.parts[::2]]
        return texts[0] + b"".join(map(bytes.__add__, names, texts[1:]))


class InProduct(Struct, frozen=True):
    """What a recipe declares of the product that writes its keys."""

    product: str
    role: str
    instance: Template
    owner: Template
    leader: Template
    loss: str = ""

    def describe(self, found: re.Match[bytes], key: LockKey) -> ProductKey:
        """Return what one key is; `found` has the parts of its name."""
        value = key.value if len(key.value) == key.value_size else b""
        return ProductKey(
            product=self.product,
            root=found.groupdict().get(ROOT) or b"",
            instance=self.instance.fill(found, value),
            role=self.role,
            owner=self.owner.fill(found, value),
            loss=self.loss,
            leader=self.leader.fill(found, value),
        )


def parse_template(text: str, placeholders: list[str]) -> Template:
    """
    Return the template in a text.

    Raises:
        TemplateError: It names neither the value nor a placeholder of the pattern.
    """
    parts = tuple(_NAME.split(text))
    for name in parts[1::2]:
        if name not in placeholders and name.partition(".")[0] != _VALUE:
            known = ", ".join(f"{{{each}}}" for each in (*placeholders, _VALUE))
            raise TemplateError(f"{{{name}}} is not in the match. Use one of {known}")
    if any(brace in text for text in parts[::2] for brace in "{}"):
        raise TemplateError("it has a single brace. Write {name} for a part of the key")
    return Template(parts)


def _part(name: str, found: re.Match[bytes], value: bytes) -> bytes:
    if name in found.re.groupindex:
        return found[name]
    _, *fields = name.split(".")
    if not fields:
        return value
    said: Any = json_object(value)
    for field in fields:
        said = said.get(field) if isinstance(said, Mapping) else None
    if isinstance(said, list):
        said = ", ".join(map(str, said))
    return str(said).encode(errors="backslashreplace") if isinstance(said, str | int) else b""
