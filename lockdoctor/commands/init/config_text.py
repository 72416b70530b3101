"""Format what `init` writes as TOML: [[lock]] tables, and the beginning of a new file."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.commands.init.families import Family, can_be_pattern
from lockdoctor.commands.init.messages import explain_doubt, setting_text
from lockdoctor.commands.init.proposals import Proposal
from lockdoctor.commands.init.tables import LEADER, LockTable
from lockdoctor.config.connection import ConnectionValues
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Scope
from lockdoctor.files.history_location import HistoryLocation

COMMENT_WIDTH = 98


def format_table(table: LockTable, cluster: str | None) -> str:
    """Return a table below its comment. It applies to one cluster, or with None to all."""
    return "\n".join((*_comment_lines(table.comment), *list_table_lines(table, cluster), ""))


def list_table_lines(table: LockTable, cluster: str | None) -> list[str]:
    """Return the lines of a table, without its comment."""
    kind = ['kind = "lock"'] if table.limits.get("kind") is Kind.LOCK else []
    return [*_heading_lines(table.family, cluster), *kind, setting_text(table.limits)]


def format_undecided(
    proposals: Iterable[Proposal], existing: str, cluster: str | None
) -> Iterator[str]:
    """Yield a commented-out table for each doubt, unless the file has it or its comment already."""
    for proposal in proposals:
        heading = "".join(f"# {line}\n" for line in _heading_lines(proposal.family, cluster))
        if not proposal.doubt or heading in existing or proposal.family.has_own_table:
            continue
        settings = [f"# {setting_text(LEADER)}  # a leader\n"] * proposal.may_be_leader
        if proposal.limit_s:
            settings += [f"# {setting_text(Limits(max_hold_s=proposal.limit_s))}  # a job\n"]
        advice = "Uncomment one setting if it fits." if proposal.limit_s else _NO_SUGGESTION
        comment = _comment_lines(f"{explain_doubt(proposal)} {advice}")
        yield "\n".join((*comment, heading + "".join(settings)))


_NO_SUGGESTION = "For a job, set max_hold above its longest run."


def format_beginning(
    connection: ConnectionValues, history: HistoryLocation | None, prefixes: Sequence[bytes]
) -> str:
    """
    Return the settings with which a new file begins.

    Args:
        connection: Without secrets, and with absolute paths.
    """
    blocks = [f"history = {_format_value(str(history))}\n"] if history else []
    if connection:
        pairs = (f"{k.removesuffix('_s')} = {_format_value(v)}\n" for k, v in connection.items())
        blocks.append(f"[connection]\n{''.join(pairs)}")
    for prefix in prefixes:
        text = prefix.decode("utf-8", "surrogateescape")
        key, value = ("prefix", text) if text.isprintable() else ("prefix_hex", prefix.hex())
        blocks.append(f"[[prefix]]\n{key} = {_format_value(value)}\n")
    return "\n".join(blocks)


def _format_value(value: object) -> str:
    # JSON's strings, booleans and arrays are TOML's, except that TOML also escapes DEL.
    plain = format_duration(value) if isinstance(value, float) else value
    return json.dumps(plain, ensure_ascii=False).replace("\x7f", r"\u007f")


def _comment_lines(text: str) -> list[str]:
    lines = textwrap.wrap(text, COMMENT_WIDTH, break_long_words=False, break_on_hyphens=False)
    return [f"# {line}" for line in lines]


def _heading_lines(family: Family, cluster: str | None) -> list[str]:
    """Return the lines that select a table's locks. A name that would be misread is in hex."""
    text = family.subject.decode("utf-8", "surrogateescape")
    subject = f"{family.scope.value} = {_format_value(text)}"
    if family.scope is Scope.NAME and not can_be_pattern(family.subject):
        subject = f'name_hex = "{family.subject.hex()}"'
    where = [] if cluster is None else [f"cluster = {_format_value(cluster)}"]
    return ["[[lock]]", *where, subject]
