"""The tables that `init` writes, and their TOML."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Mapping

from msgspec import Struct

from lockdoctor.commands.init.families import Family, can_be_pattern
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Rule, Scope

COMMENT_WIDTH = 98

LEADER = Limits(kind=Kind.ELECTION)


class LockTable(Struct, frozen=True):
    """A [[lock]] table to add, or the new limit of an existing one."""

    family: Family
    limits: Limits
    comment: str = ""
    neighbors: Mapping[bytes, float] = {}
    """The locks of other rows to which a person extended it, each with its longest known hold."""

    @property
    def rule(self) -> Rule:
        """The table as the config reader will see it."""
        return Rule(self.family.subject, self.limits, scope=self.family.scope)

    def answers_for(self, other: Family) -> bool:
        """Return whether the person extended this table to all locks of another row."""
        has_table = any(rule.scope is Scope.NAME for rule in other.tables)
        return bool(self.neighbors) and other.names <= self.neighbors.keys() and not has_table

    def list_lines(self, cluster: str | None) -> list[str]:
        """Return its TOML, for one cluster or with None for all. An ambiguous name is in hex."""
        key, subject = self.family.scope.value, self.family.subject
        is_text = self.family.scope is Scope.PATTERN or can_be_pattern(subject)
        selector = {key: subject.decode()} if is_text else {f"{key}_hex": subject.hex()}
        return ["[[lock]]", *format_settings({"cluster": cluster, **selector, **self.limits})]

    def format(self, cluster: str | None) -> str:
        """Return its TOML below its comment."""
        return "\n".join((*format_comment(self.comment), *self.list_lines(cluster), ""))


def format_settings(values: Mapping[str, object]) -> list[str]:
    """Return a line of TOML for each value except None. A float is a duration."""
    given = ((name.removesuffix("_s"), value) for name, value in values.items())
    return [f"{name} = {_format_value(value)}" for name, value in given if value is not None]


def _format_value(value: object) -> str:
    if isinstance(value, float):
        value = format_duration(value)
    elif isinstance(value, Kind):
        value = value.value
    # JSON's strings, booleans and arrays are TOML's, except that TOML also escapes DEL.
    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def format_comment(text: str) -> list[str]:
    """Return a text as the lines of a TOML comment."""
    lines = textwrap.wrap(text, COMMENT_WIDTH, break_long_words=False, break_on_hyphens=False)
    return [f"# {line}" for line in lines]
