"""Decides which files lockdoctor may write, and writes them atomically."""

import contextlib
import os
import pwd
import re
import stat
import sys
import tempfile
from collections.abc import Callable, Mapping
from itertools import takewhile
from pathlib import Path
from typing import TextIO

from msgspec import Struct

from lockdoctor.errors import FileRefusedError, OutputError


def home_directory(environ: Mapping[str, str]) -> Path:
    """Return the user's home; / for a user with neither $HOME nor an account, as Docker does."""
    try:
        return Path(environ.get("HOME") or "~").expanduser()
    except RuntimeError:
        return Path("/")


def state_directory(environ: Mapping[str, str]) -> Path:
    """
    Return lockdoctor's directory under $XDG_STATE_HOME, by default ~/.local/state/lockdoctor.

    A relative $XDG_STATE_HOME is ignored, as the XDG base directory specification requires.
    `sudo -E` keeps the user's $HOME, where root's files would lock that user out of the history and
    the journal. Root then uses its own home.
    """
    state_home = Path(environ.get("XDG_STATE_HOME", ""))
    home = home_directory(environ)
    state = state_home if state_home.is_absolute() else home / ".local" / "state"
    if os.geteuid() == 0 and _is_in_other_home(state, home):
        state = Path("~root/.local/state").expanduser()
    return state / "lockdoctor"


def _is_in_other_home(directory: Path, home: Path) -> bool:
    """Return whether a directory is in the home of a user other than root, existing or not."""
    try:
        uid = next(path for path in (directory, *directory.parents) if path.exists()).stat().st_uid
        # `sudo -EH` resets $HOME, but keeps an $XDG_STATE_HOME that points into the old one.
        return uid != 0 and (
            directory.is_relative_to(home) or directory.is_relative_to(pwd.getpwuid(uid).pw_dir)
        )
    except OSError, KeyError:  # no such user
        return False


def expand_home(path: str | os.PathLike[str]) -> Path:
    """
    Expand a leading ~ to the home directory.

    Shells do not expand it in `--flag=~/file`, and paths in config files and systemd units never
    pass through a shell.
    """
    # Path.expanduser raises for the ~ of an unknown user.
    return Path(os.path.expanduser(path))  # noqa: PTH111


def make_state_directory(path: Path) -> tuple[Path, ...]:
    """
    Create the state directory and its parents, if `path` is a file directly inside it.

    No other directory is ever created, because its name might be a typo.

    Returns:
        The directories that were created, outermost first.
    """
    parent = path.resolve().parent
    if parent != state_directory(os.environ).resolve():
        return ()
    missing = takewhile(lambda directory: not directory.exists(), (parent, *parent.parents))
    created = tuple(reversed(list(missing)))
    for directory in created:
        directory.mkdir(mode=0o700, exist_ok=True)
    return created


def create_for_directory_owner(path: Path) -> None:
    """
    As root, create a missing file in a user's directory as that user's own, with mode 0600.

    Root runs the commands in cron's mails with the cron user's history. If root were to replace a
    damaged or deleted one with a file of its own, every later check would fail.
    """
    if os.geteuid() != 0:
        return
    # The caller opens the file next, and reports any error.
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, directory)
        owner = os.fstat(directory)
        if owner.st_uid != 0:
            # O_EXCL follows no link, so only a file that is new in this directory is given away.
            file = os.open(path.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)
            stack.callback(os.close, file)
            os.fchown(file, owner.st_uid, owner.st_gid)


_FILE_TYPE_NAMES = {
    stat.S_IFDIR: "directory",
    stat.S_IFIFO: "pipe",
    stat.S_IFCHR: "device",
    stat.S_IFBLK: "device",
}


class FileKind(Struct, frozen=True, kw_only=True):
    """A kind of file that lockdoctor writes, with the test that recognizes it."""

    name: str
    option: str
    """The flag that sets the file's path, for error messages."""
    is_ours: Callable[[Path, bytes], bool]
    """Recognizes a non-empty file as this kind, from its resolved path and its first bytes."""
    header_bytes: int = 4096
    """How many bytes to read from the start of the file for `is_ours`."""
    find_conflict: Callable[[Path], Path | None] = lambda _: None
    """
    Returns another program's file that a write would also change, or None.

    It is called with the resolved path, and only if the file is missing or empty.
    """


def require_writable(path: Path, kind: FileKind, environ: Mapping[str, str] = os.environ) -> Path:
    """
    Check that a file may be written, and return its path with symlinks resolved.

    A file may be written if it is new, empty, or recognized as a lockdoctor file of this kind. Its
    directory must exist, except for the state directory, which the writer creates.

    Raises:
        FileRefusedError: The file must not be written. It was not changed.
        OSError: The check itself failed, for example because the file is unreadable.
    """
    target = require_own_file(path, kind)
    directory = target.parent
    if not directory.is_dir() and directory != state_directory(environ).resolve():
        raise FileRefusedError(
            f"Cannot write {path}: No such file or directory: {directory}. Create this directory,"
            f" or use another file with {kind.option}."
        )
    try:
        has_content = bool(target.stat().st_size)
    except FileNotFoundError:  # new, or another run has just renamed a corrupt history
        has_content = False
    conflict = None if has_content else kind.find_conflict(target)
    if conflict is not None:
        raise FileRefusedError(
            f"Cannot write {path}: That would change {conflict}, which is not lockdoctor's."
            f" It was not changed. Use another file with {kind.option}."
        )
    return target


def require_own_file(path: Path, kind: FileKind) -> Path:
    """
    Check that a file is missing, empty or lockdoctor's own, and return its resolved path.

    Only regular files are opened, because opening a pipe or a device can have side effects.

    Raises:
        FileRefusedError: It is another program's file, or not a regular file. It was not changed.
        OSError: The file cannot be read.
    """
    target = path.resolve()
    try:
        # The /dev/fd/63 of `<(command)` exists, but resolves to a name that does not.
        _require_regular(path, kind, (path if path.exists() else target).stat().st_mode)
        descriptor = os.open(target, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except FileNotFoundError, NotADirectoryError:
        return target
    try:
        require_own_content(path, kind, descriptor)
    finally:
        os.close(descriptor)
    return target


def require_own_content(path: Path, kind: FileKind, descriptor: int) -> None:
    """
    Check that an open file is empty or lockdoctor's own.

    Checking the descriptor closes a race: the path can be replaced between a check and the open.

    Raises:
        FileRefusedError: It is another program's file, or not a regular file. It was not changed.
        OSError: The file cannot be read.
    """
    status = os.fstat(descriptor)
    _require_regular(path, kind, status.st_mode)
    if status.st_size and not kind.is_ours(
        path.resolve(), os.pread(descriptor, kind.header_bytes, 0)
    ):
        raise FileRefusedError(
            f"{path} is not a lockdoctor {kind.name}. It was not changed."
            f" Use another file with {kind.option}."
        )


def can_write_in(directory: Path) -> bool:
    has_effective = os.access in os.supports_effective_ids
    return os.access(directory, os.W_OK | os.X_OK, effective_ids=has_effective)


def _require_regular(path: Path, kind: FileKind, mode: int) -> None:
    if not stat.S_ISREG(mode):
        file_type = _FILE_TYPE_NAMES.get(stat.S_IFMT(mode), "special file")
        raise FileRefusedError(
            f"{path} is a {file_type}, not a lockdoctor {kind.name}. It was not changed."
            f" Use another file with {kind.option}."
        )


_METRIC = re.compile(rb"(# (HELP|TYPE) )?lockdoctor_")
_MAX_TEXTFILE_BYTES = 16 * 2**20

_PLAN = re.compile(rb'\s*\{\s*"lockdoctor_plan"\s*:')
_JSON = re.compile(
    rb'\s*\{\s*"schema_version"\s*:\s*\d+\s*,\s*'
    rb'("run"\s*:|"check"\s*:\s*\{\s*"status"\s*:\s*"\w+"\s*,\s*"summary"\s*:\s*"LOCKDOCTOR )'
)
"""The start of a JSON report. In `check` output, "check" comes first and "run" may be absent."""

_HTML = re.compile(rb"<!DOCTYPE html>\s*<html[^>]*>\s*<head>.{0,80}<title>lockdoctor\b", re.DOTALL)
_SVG = re.compile(rb'<svg [^>]*class="rich-terminal"[^>]*>.*\.lockdoctor-matrix', re.DOTALL)


def _is_textfile(_path: Path, head: bytes) -> bool:
    """Return whether the start of a Prometheus textfile contains only lockdoctor's metrics."""
    lines = head.split(b"\n")
    if len(head) == _MAX_TEXTFILE_BYTES:
        del lines[-1]  # the last line can be cut off
    return all(_METRIC.match(line) for line in lines if line)


def _kind_from_pattern(name: str, option: str, pattern: re.Pattern[bytes]) -> FileKind:
    return FileKind(name=name, option=option, is_ours=lambda _, head: bool(pattern.match(head)))


PLAN = _kind_from_pattern("plan", "--plan", _PLAN)
TEXTFILE = FileKind(
    name="textfile", option="--textfile", is_ours=_is_textfile, header_bytes=_MAX_TEXTFILE_BYTES
)
STATUS = _kind_from_pattern("status line", "--output", re.compile(b"LOCKDOCTOR "))
DOCUMENT = _kind_from_pattern("JSON document", "--output", _JSON)
HTML = _kind_from_pattern("HTML page", "--html", _HTML)
SVG = _kind_from_pattern("SVG page", "--svg", _SVG)
JUNIT = _kind_from_pattern(
    "JUnit report", "--junit", re.compile(rb'<testsuites name="lockdoctor guard"')
)
BASELINE = _kind_from_pattern(
    "baseline", "--baseline", re.compile(b"# lockdoctor guard: known leftovers")
)


DEFAULT_FILE_MODE = 0o644
"""World-readable, because node_exporter and web servers run as other users than `check`."""

_STANDARD_STREAMS = {Path("/dev/stdout"): 1, Path("/dev/stderr"): 2}
_MAX_LINKS = 40
"""How many symlinks Linux follows in one path. Source: path_resolution(7)."""


def check_output_path(path: Path, kind: FileKind) -> None:
    """
    Check that an output file can be written, so that a bad path fails before the scan starts.

    Raises:
        FileRefusedError: The file is not lockdoctor's, or its directory is missing.
        OutputError: The directory is not writable.
    """
    if is_stream(path):
        return
    try:
        directory = require_writable(path, kind).parent
        if not can_write_in(directory):
            raise OutputError(
                f"Cannot write {path}: permission denied in {directory}. Use another directory."
            )
    except OSError as error:
        raise _write_error(path, error) from error


def write_file(
    path: Path, kind: FileKind, render: Callable[[TextIO], object], mode: int = DEFAULT_FILE_MODE
) -> None:
    """
    Write a file atomically, by writing a temporary file and renaming it.

    Readers see the old content until the rename. The temporary name starts with a dot and ends in
    .tmp, so that node_exporter ignores it. Standard output, standard error, inherited pipes and
    /dev/null are written directly.

    Raises:
        OutputError: The write failed, or the file is not lockdoctor's. The old file is unchanged.
    """
    try:
        stream = _find_direct_target(path)
        if stream is None:
            _write_and_rename(path, kind, render, mode)
            return
        sys.stdout.flush()
        opened = os.dup(stream) if isinstance(stream, int) else stream
        with open(opened, "w", encoding="utf-8", errors="backslashreplace") as out:  # noqa: PTH123  # can be open already
            render(out)
    except FileRefusedError as refused:
        raise OutputError(str(refused)) from refused
    except OSError as error:
        raise _write_error(path, error) from error


def is_stream(path: Path) -> bool:
    """Return whether `write_file` adds to this path's output, instead of replacing a file."""
    return _find_direct_target(path) is not None


def _find_direct_target(path: Path) -> int | str | None:
    """
    Return the descriptor or device to write directly, or None if the path is an ordinary file.

    Direct targets are /dev/null, standard output, standard error, and inherited pipes such as a
    shell's `>(command)`. If standard output is redirected to a file, that file keeps its content.
    """
    descriptor_directories = {Path("/dev/fd"), Path("/proc/self/fd").resolve()}
    # Follow symlinks one at a time: resolving them all would go past /dev/stdout to its target.
    for _ in range(_MAX_LINKS):
        path = path.parent.resolve() / path.name
        if path == Path(os.devnull):
            return os.devnull
        descriptor = _STANDARD_STREAMS.get(path)
        if path.parent in descriptor_directories and path.name.isdecimal():
            descriptor = int(path.name)
        if descriptor is not None:
            is_direct = descriptor in {1, 2} or stat.S_ISFIFO(os.fstat(descriptor).st_mode)
            return descriptor if is_direct else None
        if not path.is_symlink():
            return None
        path = path.parent / path.readlink()
    return None


def _write_and_rename(
    path: Path, kind: FileKind, render: Callable[[TextIO], object], mode: int
) -> None:
    target = require_writable(path, kind)
    descriptor, temporary_name = tempfile.mkstemp(
        dir=target.parent, prefix=f".{target.name}.", suffix=".tmp"
    )
    try:
        with open(descriptor, "w", encoding="utf-8", errors="backslashreplace") as out:  # noqa: PTH123  # already open
            os.fchmod(out.fileno(), mode)
            render(out)
        require_writable(path, kind)  # the file might have changed since the first check
        Path(temporary_name).replace(target)
    except BaseException:
        Path(temporary_name).unlink(missing_ok=True)
        raise


def _write_error(path: Path, error: OSError) -> OutputError:
    return OutputError(f"Cannot write {path}: {error.strerror or error}.")
