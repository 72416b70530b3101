"""The base classes of all facts and evidence."""

from abc import abstractmethod

from msgspec import Struct


class Fact(Struct, frozen=True):
    """Something that a run observed. Its tag is its `kind` in JSON, and must never change."""

    @classmethod
    def json_name(cls) -> str:
        """Return the fact's `kind` in JSON, which is its msgspec tag."""
        return str(cls.__struct_config__.tag)

    @abstractmethod
    def sentence(self) -> str:
        """Describe the fact for any output format, claiming no more than was proven."""


class Evidence(Fact, frozen=True):
    """A fact that supports a verdict. The JSON schema in `output` describes its fields."""

    def clause(self) -> str | None:
        """Return a short phrase for a headline; None if this evidence does not fit in one."""
        return None
