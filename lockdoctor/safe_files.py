"""Decides which files lockdoctor may write, and writes them atomically."""

from __future__ import annotations

import os
import re
import stat
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TextIO, TypeAlias
from urllib.parse import quote, urlencode

from msgspec import Struct

from lockdoctor.errors import ConfigError, FileRefusedError, OutputError


def state_folder(environ: Mapping[str, str]) -> Path:
    """
    Return the path of `lockdoctor` in the XDG state directory.

    Source: the XDG base directory specification, which ignores a relative path.
    """
    named = Path(environ.get("XDG_STATE_HOME", ""))
    home = Path(environ.get("HOME") or "~").expanduser()
    state = named if named.is_absolute() else home / ".local" / "state"
    return state / "lockdoctor"


def expanded(path: str | os.PathLike[str]) -> Path:
    """
    Return a path with the home directory in the place of a leading ~.

    A shell leaves the ~ as it is in --flag=~/file, and no shell reads a file or a unit.
    """
    return Path(os.path.expanduser(path))  # noqa: PTH111  # Path's own fails for ~ of no user


def make_state_folder(path: Path) -> tuple[Path, ...]:
    """
    Create the state directory and its parents if a file is written to it.

    No other directory is created: its name might be a typo.

    Returns:
        The created directories, the outermost first.
    """
    folder = Path(os.path.realpath(path)).parent
    if folder != Path(os.path.realpath(state_folder(os.environ))):
        return ()
    made = tuple(reversed(list(_missing(folder))))
    for directory in made:
        directory.mkdir(mode=0o700, exist_ok=True)
    return made


def _missing(folder: Path) -> Iterator[Path]:
    while not folder.exists():
        yield folder
        folder = folder.parent


_ADDRESS = re.compile(
    r"postgres(?:ql)?://(?:(?P<user>[^:/?#@]*)(?::[^/?#@]*)?@)?(?P<where>[^?#@]*)"
    r"(?:\?(?P<settings>[^#@]*))?"
)
_NO_SECRETS = frozenset({"service", "host", "port", "dbname", "user", "sslmode", "sslrootcert"})


class DatabaseAddress:
    """
    The address of a history in PostgreSQL, as libpq takes it.

    Its text has no password, and no setting that could be one.
    """

    def __init__(self, whole: str) -> None:
        """
        Take the address with all that libpq reads from it.

        Raises:
            ConfigError: It is no such address, or a part of a password could be taken for another.
        """
        match = _ADDRESS.fullmatch(whole)
        if not match:
            raise ConfigError(
                "The history URL is invalid. Write postgresql://USER@HOST/DATABASE."
                " In a password, write %40 for @, %2F for / and %3F for ?."
            )
        self.whole = whole
        user = f"{match['user']}@" if match["user"] else ""
        settings = (match["settings"] or "").split("&")
        shown = "&".join(
            setting for setting in settings if setting.partition("=")[0] in _NO_SECRETS
        )
        self._shown = f"postgresql://{user}{match['where']}{'?' if shown else ''}{shown}"

    def __str__(self) -> str:
        """Return the address to show and to copy."""
        return self._shown

    __repr__ = __str__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, DatabaseAddress) and other.whole == self.whole

    def __hash__(self) -> int:
        return hash(self.whole)


HistoryPlace: TypeAlias = "Path | DatabaseAddress"


_URL = re.compile(r"postgres(?:ql)?(?::|\+\w+:(?=//))")
"""An address for libpq, or one for SQLAlchemy, which names the driver, too."""

_SETTING = re.compile(r"\s*(\w+)\s*=\s*('(?:\\.|[^'\\])*'|(?:\\.|[^\s'\\])*)(?=\s|$)", re.DOTALL)
"""Source: section "Keyword/Value Connection Strings" of libpq's manual."""


def history_place(text: str) -> HistoryPlace:
    """
    Return the place that a text names: a file, or a database in PostgreSQL.

    A database has a URL, or libpq's settings: host=db.example.org dbname=ops.
    """
    if scheme := _URL.match(text):
        return DatabaseAddress(f"postgresql:{text[scheme.end() :]}")
    settings = _SETTING.findall(text)
    is_database = {"host", "hostaddr", "dbname", "service"} & {name for name, _ in settings}
    if not is_database or _SETTING.sub("", text).strip() or Path(text).exists():
        return expanded(text)
    pairs = [(name, _unquoted(value)) for name, value in settings]
    return DatabaseAddress(f"postgresql://?{urlencode(pairs, quote_via=quote, safe='/:,')}")


def _unquoted(value: str) -> str:
    inner = value[1:-1] if value.startswith("'") else value
    return re.sub(r"\\(.)", r"\1", inner, flags=re.DOTALL)


_WHAT = {
    stat.S_IFDIR: "directory",
    stat.S_IFIFO: "pipe",
    stat.S_IFCHR: "device",
    stat.S_IFBLK: "device",
}


class FileKind(Struct, frozen=True, kw_only=True):
    """A kind of file that lockdoctor writes, with the test that recognizes it."""

    name: str
    option: str
    """The option that names such a file."""
    is_ours: Callable[[Path, bytes], bool]
    """Takes the path without links and the first bytes of a file that is not empty."""
    reads: int = 4096
    """The number of bytes that `is_ours` needs."""
    in_the_way: Callable[[Path], Path | None] = lambda _: None
    """
    Takes the path without links where the file is missing or empty.

    Returns another program's file that a write would change too, if any.
    """


def require_writable(path: Path, kind: FileKind, environ: Mapping[str, str] = os.environ) -> Path:
    """
    Return the file behind a path if it may be written.

    A file may be written if it is new, empty, or recognized as lockdoctor's and of this kind.
    Its directory must exist. Only the state directory can be missing: the writer creates it.

    Raises:
        FileRefusedError: It may not be written. It was not changed.
        OSError: The check failed, for example because the file cannot be read.
    """
    target = require_own(path, kind)
    folder = target.parent
    if not folder.is_dir() and folder != Path(os.path.realpath(state_folder(environ))):
        raise FileRefusedError(
            f"Cannot write {path}: No such file or directory: {folder}. Create this directory,"
            f" or use another file with {kind.option}."
        )
    other = None if target.exists() and target.stat().st_size else kind.in_the_way(target)
    if other is not None:
        raise FileRefusedError(
            f"Cannot write {path}: That would change {other}, which is not lockdoctor's."
            f" It was not changed. Use another file with {kind.option}."
        )
    return target


def require_own(path: Path, kind: FileKind) -> Path:
    """
    Return the file behind a path if it is lockdoctor's, empty or missing.

    Only a regular file is opened: opening a pipe or a device can disturb it.

    Raises:
        FileRefusedError: It is another file, or not a regular file. It was not changed.
        OSError: It cannot be read.
    """
    target = behind_links(path)
    try:
        _require_regular(path, kind, target.stat().st_mode)
        file = os.open(target, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return target
    try:
        require_own_content(path, kind, file)
    finally:
        os.close(file)
    return target


def require_own_content(path: Path, kind: FileKind, file: int) -> None:
    """
    Check an open file, since the path's target can change before the open.

    Raises:
        FileRefusedError: It is another file, or not a regular file. It was not changed.
        OSError: It cannot be read.
    """
    status = os.fstat(file)
    _require_regular(path, kind, status.st_mode)
    if status.st_size and not kind.is_ours(behind_links(path), os.pread(file, kind.reads, 0)):
        raise FileRefusedError(
            f"{path} is not a lockdoctor {kind.name}. It was not changed."
            f" Use another file with {kind.option}."
        )


def behind_links(path: Path) -> Path:
    """Return the target of a path, also where a link dangles."""
    return Path(os.path.realpath(path))  # Path.resolve differs before Python 3.13


def may_write_in(folder: Path) -> bool:
    """Return whether files can be created in a directory."""
    has_effective = os.access in os.supports_effective_ids
    return os.access(folder, os.W_OK | os.X_OK, effective_ids=has_effective)


def _require_regular(path: Path, kind: FileKind, mode: int) -> None:
    if not stat.S_ISREG(mode):
        what = _WHAT.get(stat.S_IFMT(mode), "special file")
        raise FileRefusedError(
            f"{path} is a {what}, not a lockdoctor {kind.name}. It was not changed."
            f" Use another file with {kind.option}."
        )


_METRIC = re.compile(rb"(# (HELP|TYPE) )?lockdoctor_")
_TEXTFILE_BYTES = 16 * 2**20

_PLAN = re.compile(rb'\s*\{\s*"lockdoctor_plan"\s*:')
_JSON = re.compile(
    rb'\s*\{\s*"schema_version"\s*:\s*\d+\s*,\s*'
    rb'("run"\s*:|"check"\s*:\s*\{\s*"status"\s*:\s*"\w+"\s*,\s*"summary"\s*:\s*"LOCKDOCTOR )'
)
"""A check is written before the run; after a failed check there is no run."""

_HTML = re.compile(rb"<!DOCTYPE html>\s*<html[^>]*>\s*<head>.{0,80}<title>lockdoctor\b", re.DOTALL)
_SVG = re.compile(rb'<svg [^>]*class="rich-terminal"[^>]*>.*\.lockdoctor-matrix', re.DOTALL)


def _is_textfile(_path: Path, beginning: bytes) -> bool:
    """Return whether every line is of lockdoctor's metrics, without any other."""
    lines = beginning.split(b"\n")
    if len(beginning) == _TEXTFILE_BYTES:
        del lines[-1]  # the last line can be cut off
    return all(_METRIC.match(line) for line in lines if line)


def _kind(name: str, option: str, pattern: re.Pattern[bytes]) -> FileKind:
    """Return a kind of file that begins with a pattern."""
    return FileKind(name=name, option=option, is_ours=lambda _, begins: bool(pattern.match(begins)))


PLAN = _kind("plan", "--plan", _PLAN)
TEXTFILE = FileKind(
    name="textfile", option="--textfile", is_ours=_is_textfile, reads=_TEXTFILE_BYTES
)
STATUS = _kind("status line", "--output", re.compile(b"LOCKDOCTOR "))
DOCUMENT = _kind("JSON document", "--output", _JSON)
HTML = _kind("HTML page", "--html", _HTML)
SVG = _kind("SVG page", "--svg", _SVG)
JUNIT = _kind("JUnit report", "--junit", re.compile(rb'<testsuites name="lockdoctor guard"'))
BASELINE = _kind("baseline", "--baseline", re.compile(b"# lockdoctor guard: known leftovers"))


MODE = 0o644
"""File mode: node_exporter and a web server run as other users than the check."""

_STREAMS = {Path("/dev/stdout"): 1, Path("/dev/stderr"): 2}
_MAX_LINKS = 40
"""Maximum links in a row that Linux follows. Source: path_resolution(7)."""


def require_place(path: Path, kind: FileKind) -> None:
    """
    Check before the run whether a file can be written.

    Raises:
        FileRefusedError: It is not lockdoctor's, or its directory is missing. It was not changed.
        OutputError: Its directory may not be written to.
    """
    if _stream(path) is not None:
        return
    try:
        folder = require_writable(path, kind).parent
        if not may_write_in(folder):
            raise OutputError(
                f"Cannot write {path}: permission denied in {folder}. Use another directory."
            )
    except OSError as error:
        raise _unwritable(path, error) from error


def write_file(
    path: Path, kind: FileKind, render: Callable[[TextIO], object], mode: int = MODE
) -> None:
    """
    Write a file completely or not at all: to a new file, then by a rename.

    Readers see the old file until the rename. The new file's name begins with a dot and ends in
    .tmp, so that node_exporter does not read it. Standard output, standard error and /dev/null are
    written to directly.

    Raises:
        OutputError: It could not be written, or is not lockdoctor's; the old file is unchanged.
    """
    try:
        stream = _stream(path)
        if stream is None:
            _write_beside(path, kind, render, mode)
            return
        sys.stdout.flush()
        opened = os.dup(stream) if isinstance(stream, int) else stream
        with open(opened, "w", encoding="utf-8", errors="backslashreplace") as out:  # noqa: PTH123  # can be open already
            render(out)
    except FileRefusedError as refused:
        raise OutputError(str(refused)) from refused
    except OSError as error:
        raise _unwritable(path, error) from error


def _stream(path: Path) -> int | str | None:
    """
    Return the target of a path that is written to directly; None for a file.

    Such targets are /dev/null, the targets of standard output and standard error, and a pipe that
    was opened for this process, as by `>(command)` in a shell. A file behind them keeps its
    content.
    """
    own_folders = {Path("/dev/fd"), behind_links(Path("/proc/self/fd"))}
    for _ in range(_MAX_LINKS):
        path = behind_links(path.parent) / path.name
        if path == Path(os.devnull):
            return os.devnull
        number = _STREAMS.get(path)
        if path.parent in own_folders and path.name.isdecimal():
            number = int(path.name)
        if number is not None:
            return number if number in {1, 2} or _is_pipe(number) else None
        if not path.is_symlink():
            return None
        path = path.parent / path.readlink()
    return None


def _is_pipe(number: int) -> bool:
    return stat.S_ISFIFO(os.fstat(number).st_mode)


def _write_beside(
    path: Path, kind: FileKind, render: Callable[[TextIO], object], mode: int
) -> None:
    target = require_writable(path, kind)
    number, name = tempfile.mkstemp(dir=target.parent, prefix=f".{target.name}.", suffix=".tmp")
    try:
        with open(number, "w", encoding="utf-8", errors="backslashreplace") as out:  # noqa: PTH123  # already open
            os.fchmod(out.fileno(), mode)
            render(out)
        require_writable(path, kind)  # the file might have changed since the first check
        Path(name).replace(target)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise


def _unwritable(path: Path, error: OSError) -> OutputError:
    return OutputError(f"Cannot write {path}: {error.strerror or error}.")
