"""The TOML that `init` writes: tables, commented-out tables, and the beginning of a new file."""

import json
import textwrap
from collections.abc import Mapping, Sequence

from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import LEADER, Family, can_be_pattern
from lockdoctor.config.connection import ConnectionValues
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Scope
from lockdoctor.files.history_location import HistoryLocation

COMMENT_WIDTH = 98


def list_table_lines(family: Family, cluster: str | None) -> list[str]:
    """Return a family's table, for one cluster or with None for all. An odd name is in hex."""
    key, subject = family.scope.value, family.subject
    is_text = family.scope is Scope.PATTERN or can_be_pattern(subject)
    selector = {key: subject.decode()} if is_text else {f"{key}_hex": subject.hex()}
    return ["[[lock]]", *format_settings({"cluster": cluster, **selector, **family.table})]


def format_table(family: Family, cluster: str | None) -> str:
    """Return a family's table below its reason."""
    return "\n".join((*_format_comment(family.reason), *list_table_lines(family, cluster), ""))


def format_doubt(family: Family, cluster: str | None, text: str) -> str:
    """Return a question as a commented-out table; "" if the file's text has it already."""
    heading = "".join(f"# {line}\n" for line in list_table_lines(family, cluster))
    if heading in text or family.has_own_table:
        return ""
    settings, advice = "", "For a job, set max_hold above its longest run."
    if family.may_be_leader:
        settings += f"# {format_settings(LEADER)[0]}  # a leader\n"
    if family.undeclared and family.scope is Scope.NAME:
        advice = 'For a job, set kind = "lock", and max_hold above its longest run.'
    if family.suggested_s:
        settings += f"# {format_settings({'max_hold': family.suggested_s})[0]}  # a job\n"
        advice = "Uncomment one setting if it fits."
    comment = _format_comment(" ".join((*list_facts(family, is_comment=True), advice)))
    return "\n".join((*comment, heading + settings))


def format_beginning(
    connection: ConnectionValues, history: HistoryLocation | None, prefixes: Sequence[bytes]
) -> str:
    """Return the settings with which a new file begins. The connection must hold no secret."""
    blocks = [format_settings({"history": str(history)})] if history else []
    if connection:
        blocks.append(["[connection]", *format_settings(connection)])
    texts = ["\n".join((*block, "")) for block in blocks]
    texts += map(format_prefix, prefixes)
    return "\n".join(texts)


def format_prefix(prefix: bytes) -> str:
    """Return the [[prefix]] table that makes checks read a prefix."""
    text = prefix.decode("utf-8", "surrogateescape")
    selector = {"prefix": text} if text.isprintable() else {"prefix_hex": prefix.hex()}
    return "\n".join(("[[prefix]]", *format_settings(selector), ""))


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


def _format_comment(text: str) -> list[str]:
    """Return a text as the lines of a TOML comment."""
    lines = textwrap.wrap(text, COMMENT_WIDTH, break_long_words=False, break_on_hyphens=False)
    return [f"# {line}" for line in lines]
