"""Write [[lock]] tables as TOML, and append them to a config file without changing its bytes."""

from __future__ import annotations

import codecs
import fcntl
import json
import os
import stat
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec import Struct

from lockdoctor.config.toml_reader import parse_toml
from lockdoctor.errors import ConfigError, FileRefusedError, OutputError
from lockdoctor.init.families import Family
from lockdoctor.init.messages import explain_doubt, explain_limit, setting_text
from lockdoctor.init.proposals import Proposal
from lockdoctor.input_files import CONFIG, read_bytes
from lockdoctor.locks.locks import Kind
from lockdoctor.locks.name_pattern import WILDCARD
from lockdoctor.locks.policy import Limits, Scope
from lockdoctor.safe_files import DEFAULT_FILE_MODE

COMMENT_WIDTH = 98
LEADER = Limits(kind=Kind.ELECTION)


class LockTable(Struct, frozen=True):
    """A [[lock]] table to add."""

    family: Family
    limits: Limits
    comment: str


def propose_table(proposal: Proposal) -> LockTable | None:
    """Return the table that needs no person's answer; None if there is none."""
    if proposal.doubt or proposal.limit_s is None:
        return None
    family = proposal.family
    return LockTable(family, Limits(max_hold_s=proposal.limit_s), explain_limit(family))


def format_table(table: LockTable) -> str:
    """Return a table below its comment."""
    lines = ("[[lock]]", _subject_line(table.family), setting_text(table.limits))
    return "\n".join((*_comment_lines(table.comment), *lines, ""))


def format_undecided(proposals: Iterable[Proposal], existing: bytes) -> Iterator[str]:
    """Yield a commented-out table for each doubt, unless the file has that comment already."""
    known = set(existing.splitlines())
    for proposal in proposals:
        subject = f"# {_subject_line(proposal.family)}"
        if proposal.doubt and proposal.limit_s and subject.encode() not in known:
            lines = (
                *_comment_lines(f"{explain_doubt(proposal)} Uncomment one setting if it fits."),
                "# [[lock]]",
                subject,
                *([f"# {setting_text(LEADER)}  # a leader"] if proposal.may_be_leader else []),
                f"# {setting_text(Limits(max_hold_s=proposal.limit_s))}  # a job",
            )
            yield "\n".join((*lines, ""))


def _comment_lines(text: str) -> list[str]:
    lines = textwrap.wrap(text, COMMENT_WIDTH, break_long_words=False, break_on_hyphens=False)
    return [f"# {line}" for line in lines]


def _subject_line(family: Family) -> str:
    """Return the line that names a table's locks; in hex if the text would be misread."""
    text = family.subject.decode("utf-8", "surrogateescape")
    if family.scope is Scope.NAME and (WILDCARD in family.subject or not text.isprintable()):
        return f'name_hex = "{family.subject.hex()}"'
    # A JSON string of printable characters is also valid TOML.
    return f"{family.scope.value} = {json.dumps(text, ensure_ascii=False)}"


def read_existing(path: Path) -> bytes:
    """Return the bytes of a config file; b"" if it is missing, or is a pipe or a device."""
    return read_bytes(path, CONFIG) if path.is_file() else b""


def require_appendable(path: Path) -> None:
    """
    Refuse a path to which nothing can be appended.

    Raises:
        FileRefusedError: It is not a regular file, or it or its directory is not writable.
    """
    if path.exists() and not path.is_file():
        problem = "it is not a regular file"
    elif not path.exists() and not path.parent.is_dir():
        problem = f"there is no directory {path.parent}"
    elif not os.access(path if path.exists() else path.parent, os.W_OK):
        problem = "permission denied"
    else:
        return
    raise FileRefusedError(f"Cannot write {path}: {problem}. Use another file with --config.")


def append_tables(path: Path, existing: bytes, text: str) -> None:
    """
    Append TOML to a config file, or create the file. A failed write leaves it as it was.

    Args:
        existing: The content on which the proposals are based.

    Raises:
        FileRefusedError: The file has changed since, or would not be valid afterwards.
        OutputError: The write failed.
    """
    require_appendable(path)
    separator = "" if not existing else "\n" if existing.endswith(b"\n") else "\n\n"
    addition = (separator + text).replace("\n", "\r\n" if b"\r\n" in existing else "\n").encode()
    try:
        parse_toml(path, (existing + addition).removeprefix(codecs.BOM_UTF8).decode())
    except (ConfigError, UnicodeDecodeError) as error:
        raise FileRefusedError(
            f"Cannot append to {path}: it is not UTF-8, or it sets `lock` in another form. It was"
            " not changed. Save it as UTF-8, with a [[lock]] heading above each table."
        ) from error
    flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK
    try:
        with open(os.open(path, flags, DEFAULT_FILE_MODE), "r+b", buffering=0) as file:  # noqa: PTH123  # already open
            fcntl.flock(file, fcntl.LOCK_EX)
            is_regular = stat.S_ISREG(os.fstat(file.fileno()).st_mode)
            if not is_regular or file.read(len(existing) + 1) != existing:
                raise FileRefusedError(
                    f"{path} was changed while init ran, so nothing was added. Run init again."
                )
            try:
                while addition:
                    addition = addition[file.write(addition) :]
                os.fsync(file.fileno())
            except BaseException:  # half a table would break every check
                file.truncate(len(existing))
                raise
    except OSError as error:
        raise OutputError(f"Cannot write {path}: {error.strerror}. It was not changed.") from error
