"""What readings prove: each fact with its numbers, its name in JSON, and its sentence."""

from __future__ import annotations

from abc import abstractmethod

from msgspec import Struct


class Fact(Struct, frozen=True):
    """Something that was read. Its tag is its `kind` in JSON, and never changes."""

    @classmethod
    def json_name(cls) -> str:
        """Return the tag."""
        return str(cls.__struct_config__.tag)

    @abstractmethod
    def sentence(self) -> str:
        """Return the sentence for all pages, no stronger than proven."""


class Evidence(Fact, frozen=True):
    """A fact behind a verdict; pages/evidence.json describes its fields."""

    def clause(self) -> str | None:
        """Return the clause for a headline; None for evidence that is too long there."""
        return None
