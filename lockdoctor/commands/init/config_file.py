"""
Change a config file: append tables, or change a duration in one. Every other byte stays.

Nothing is written unless the config reader accepts the result and finds the new settings in effect.
"""

import codecs
import os
import re
import stat
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.toml_text import format_prefix, format_table
from lockdoctor.config.file import Config, parse_config
from lockdoctor.config.tables import find_lock_tables
from lockdoctor.config.toml_lines import find_line
from lockdoctor.config.toml_reader import TomlTable, parse_toml
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.errors import ConfigError, FileRefusedError, OutputError
from lockdoctor.files.inputs import CONFIG, KIB, decode, format_size
from lockdoctor.files.safe_writes import DEFAULT_FILE_MODE, can_write_in
from lockdoctor.runtime.system import lock_file

DEFAULT_CONFIG = Path("lockdoctor.toml")

MIN_ROOM_BYTES = 4 * KIB
"""A file with less room under the size limit is refused before any question is asked."""

_DURATION = re.compile(rb"""^(\s*(?:max_hold|suspect_after)\s*=\s*)(?:"[^"]*"|'[^']*')""")
_LINE_END = re.compile(rb"\r\n|\r|\n")


class ConfigFile(Struct, frozen=True, kw_only=True, dict=True):
    """A config file as it was when `init` started."""

    path: Path
    content: bytes
    """Empty if the file is missing, or is a pipe or a device."""
    cluster: str | None = None
    """The only cluster to which new tables apply; None for all."""
    beginning: str = ""
    """The connection and the prefixes that it gets first, if it is new."""
    added_prefixes: tuple[bytes, ...] = ()
    """The prefixes that it gets so that checks reach the declared locks."""

    @cached_property
    def text(self) -> str:
        """The content as the config reader sees it."""
        return decode(self.content, CONFIG)

    @property
    def is_new(self) -> bool:
        """Whether the file is missing or empty."""
        return not (self.content or self.is_special)

    @property
    def is_special(self) -> bool:
        """Whether it is not a regular file, but a pipe or a device."""
        return self.path.exists() and not self.path.is_file()

    @property
    def name(self) -> str:
        """Its path, safe to print."""
        return safe(str(self.path))

    def require_changeable(self) -> None:
        """
        Refuse a file to which no table can be appended.

        Raises:
            FileRefusedError: The message says why.
        """
        target, other = self.path.resolve(), "Use another file with --config"
        if self.is_special:
            raise self._refusal("it is not a regular file", other)
        if not target.parent.is_dir():
            raise self._refusal(f"there is no directory {target.parent}", other)
        if not (os.access(target, os.W_OK) if target.exists() else can_write_in(target.parent)):
            problem = f"{'it' if target.exists() else target.parent} is read-only"
            raise self._refusal(problem, f"{other}, or pipe init into `cat` to print the tables")
        if self.content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            raise self._refusal("it is UTF-16", "Save it as UTF-8")
        self._require_size(len(self.content) + MIN_ROOM_BYTES)
        try:
            parse_toml(self.path, f"{self.text}\n[[lock]]\n")
        except ConfigError:
            advice = "Write a [[lock]] heading above each table"
            raise self._refusal("it sets `lock` as an inline array", advice) from None

    def _require_size(self, size: int) -> None:
        if size > CONFIG.max_bytes:
            limit = format_size(CONFIG.max_bytes)
            raise self._refusal(f"it would exceed the limit of {limit}", "Shorten it")

    def find_changed_lines(self, family: Family) -> dict[int, str]:
        """Return the lines whose duration a family's new table replaces, each with its setting."""
        return {
            find_line(self.text, (*own.path, key)): f"{key}_s"
            for own in self._find_own_tables(family)
            for key in ("max_hold", "suspect_after")
            if key in own.content and f"{key}_s" in family.table
        }

    def _find_own_tables(self, family: Family) -> list[TomlTable]:
        is_there = family.has_own_table  # spares a search for each new table
        return find_lock_tables(self._root, family.new_table, self.cluster) if is_there else []

    @cached_property
    def _root(self) -> TomlTable:
        return parse_toml(self.path, self.text)

    def compose(self, tables: Sequence[Family], comments: Sequence[str] = ()) -> bytes:
        """
        Return the content with new tables and comments.

        Raises:
            FileRefusedError: The file would be rejected, or a table would have no effect.
        """
        lines = self.content.splitlines(keepends=True)
        blocks = [self.beginning] if self.beginning else []
        blocks += map(format_prefix, self.added_prefixes)
        for family in tables:
            changed = self.find_changed_lines(family)
            for number, setting in changed.items():
                value = format_duration(family.table[setting]).encode()
                lines[number - 1] = _DURATION.sub(rb'\1"%b"' % value, lines[number - 1])
            rest = {
                key: value for key, value in family.table.items() if key not in changed.values()
            }
            if rest:
                blocks.append(format_table(replace(family, table=rest), self.cluster))
        addition = "\n".join((*blocks, *comments))
        if addition and self.content:
            addition = ("\n" if self.text.endswith("\n") else "\n\n") + addition
        try:
            encoded = addition.encode()
        except UnicodeEncodeError:
            raise self._refusal("a path in its settings is not UTF-8", "Rename that file") from None
        line_end = _LINE_END.search(self.content)
        content = b"".join(lines) + encoded.replace(b"\n", line_end[0] if line_end else b"\n")
        self._verify(content, tables)
        return content

    def parse(self, content: bytes) -> Config:
        """Return the config that the file would have with this content, for the tables' cluster."""
        config = parse_config(parse_toml(self.path, decode(content, CONFIG)))
        return config.for_cluster(self.cluster or "")

    def _verify(self, content: bytes, tables: Sequence[Family]) -> None:
        self._require_size(len(content))
        try:
            config = self.parse(content)
        except ConfigError as error:
            raise self._conflict(tables, str(error).rstrip(".")) from error
        if len(config.warnings) > len(parse_config(self._root).warnings):
            raise self._conflict(tables, "one of its settings would have no effect")
        policy = config.build_policy({})
        for family in tables:
            for name in family.names:
                if not family.table.items() <= policy.settings_for(name).limits.items():
                    raise self._conflict([family], "another table would win over the new one")

    def _conflict(self, tables: Sequence[Family], reason: str) -> FileRefusedError:
        """Return the error for a table that does not fit, which names the one in its way."""
        own = self._find_own_tables(tables[0]) if len(tables) == 1 else []
        if own:
            problem = f"That conflicts with the [[lock]] at {own[0].location()}"
            return FileRefusedError(f"{problem}. Edit that table.")
        return self._refusal(reason, "Edit the file")

    def _refusal(self, problem: str, advice: str) -> FileRefusedError:
        return FileRefusedError(f"Cannot add to {self.path}: {problem}. {advice}.")

    def write(self, content: bytes) -> None:
        """
        Write the result of `compose`. A failed write leaves the file as it was, or leaves none.

        It is written in place, which keeps its owner, its links and a bind mount intact.

        Raises:
            FileRefusedError: The file has changed since it was read.
            OutputError: The write failed.
        """
        target = self.path.resolve()
        creates = not target.exists()
        flags = os.O_RDWR | os.O_NONBLOCK | (os.O_CREAT | os.O_EXCL if creates else 0)
        try:
            descriptor = os.open(target, flags, DEFAULT_FILE_MODE)
            try:
                self._overwrite(descriptor, content)
            except BaseException:
                if creates and not os.fstat(descriptor).st_size:
                    target.unlink()
                raise
            finally:
                os.close(descriptor)
        except OSError as error:
            message = f"Cannot write {self.path}: {error.strerror}. Nothing was changed."
            raise OutputError(message) from error

    def _overwrite(self, descriptor: int, content: bytes) -> None:
        lock_file(descriptor)
        is_regular = stat.S_ISREG(os.fstat(descriptor).st_mode)
        if not is_regular or os.pread(descriptor, len(self.content) + 1, 0) != self.content:
            raise FileRefusedError(
                f"{self.path} was changed while init ran, so nothing was added. Run init again."
            )
        start = len(self.content) if content.startswith(self.content) else 0
        try:
            _write_from(descriptor, content, start)
            os.fsync(descriptor)
        except BaseException:  # half a table would break every check
            _write_from(descriptor, self.content, start)
            raise


def _write_from(descriptor: int, content: bytes, offset: int) -> None:
    while offset < len(content):
        offset += os.pwrite(descriptor, content[offset:], offset)
    os.ftruncate(descriptor, len(content))
