"""
Reads every input file, with one policy for encodings and one table of size limits.

Text is UTF-8, with or without a byte order mark, or UTF-16 with one (PowerShell redirects to
that). Lines may end in LF, CRLF or CR. The limits are documented in docs/reference/limitations.md.
"""

import contextlib
import io
import json
import os
import stat
import threading
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import cast
lazy import gzip
lazy from concurrent.futures import Future

from msgspec import Struct

from lockdoctor.errors import InputError, InputMissingError, InputTooLargeError

type FileName = str | os.PathLike[str]

KIB, MIB = 1 << 10, 1 << 20
STDIN = "-"

_GZIP_FIRST_BYTE = b"\x1f"
"""No text or capture starts with it, and peeking at a pipe may return a single byte."""


class InputKind(Struct, frozen=True):
    """A kind of input file, and how it is read."""

    name: str
    max_bytes: int
    """The size limit, after decompression."""
    per: str = "file"
    """What the limit applies to. A kind that is limited per line or packet is streamed."""
    allows_gzip: bool = False
    allows_stdin: bool = False
    """Whether the name `-` means standard input."""
    errors: str = "strict"
    """What to do with bytes that are not text, as in `bytes.decode`."""


CONFIG = InputKind("config file", 4 * MIB)
WEB_CONFIG = InputKind("web config", 1 * MIB)
PASSWORD = InputKind("password file", 64 * KIB)
TOKEN = InputKind("token file", 64 * KIB)
CERTIFICATE = InputKind("certificate", 16 * MIB, errors="replace")
PRIVATE_KEY = InputKind("private key", 1 * MIB)
PLAN = InputKind("plan", 256 * MIB)
GUARD_BASELINE = InputKind("guard baseline", 64 * MIB)
LINT_BASELINE = InputKind("lint baseline", 256 * MIB)
SOURCE = InputKind("source file", 16 * MIB, errors="replace")
SEARCHED = InputKind("file in a text search", 1 * MIB)
GOROUTINE_DUMP = InputKind(
    "goroutine dump", 64 * MIB, allows_gzip=True, allows_stdin=True, errors="replace"
)
JOURNAL = InputKind("journal", 256 * MIB, per="line", errors="surrogateescape")
ETCD_LOG = InputKind(
    "etcd log", 1 * MIB, per="line", allows_gzip=True, allows_stdin=True, errors="replace"
)
CAPTURE = InputKind("packet capture", 16 * MIB, per="packet", allows_gzip=True, allows_stdin=True)


@dataclass
class _Pipe:
    """A pipe that was given as an input file."""

    content: bytes | None = None
    """None until it has been read."""
    lock: threading.Lock = field(default_factory=threading.Lock)
    """`check --all-clusters` prepares its clusters in threads, and they may share a pipe."""


_pipes: dict[tuple[str, int], _Pipe] = {}
"""By name and inode."""

_pipe_timeout_s: float | None = None


def set_pipe_timeout(timeout_s: float | None) -> None:
    """Limit how long this command waits for the writer of a pipe; None waits indefinitely."""
    global _pipe_timeout_s  # noqa: PLW0603  # --timeout applies to every input of the process
    _pipe_timeout_s = timeout_s


def read_text(file: FileName, kind: InputKind) -> str:
    r"""
    Return the text of a file, without a byte order mark and with \n for every line ending.

    Raises:
        InputError: The file is missing, unreadable, too large, or not text.
    """
    raw = read_bytes(file, kind)
    try:
        return decode(raw, kind)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding, "replace").count("\n") + 1
    # Raised outside the handler: the decoder's error holds the content, which may be a secret.
    raise InputError(kind.name, file, f"line {line} is not UTF-8 text", "Save the file as UTF-8.")


def read_bytes(file: FileName, kind: InputKind) -> bytes:
    """
    Return the content of a file, decompressed if its kind allows gzip.

    A regular file over the limit is refused unread. A pipe or device is read up to the limit.

    A pipe, as in `--key <(sops -d client.key)`, gives its content only once, but each new
    connection needs it. So later calls return the same bytes.

    Raises:
        InputError: The file is missing, unreadable or too large, or its writer took too long.
    """
    identity = _identify_pipe(file)
    if identity is None:
        return _within_pipe_timeout(_read_whole, file, kind)
    pipe = _pipes.setdefault(identity, _Pipe())
    with pipe.lock:
        if pipe.content is None:
            pipe.content = _within_pipe_timeout(_read_whole, file, kind)
        return pipe.content


def preload_pipe(file: FileName | None, kind: InputKind) -> None:
    """
    Read a file now if it is a pipe, and keep its bytes for `read_bytes`.

    Call this before an event loop starts. A loop that waits for a pipe handles no signals.
    """
    if file is not None and _identify_pipe(file):
        read_bytes(file, kind)


def _within_pipe_timeout[T](
    work: Callable[[FileName, InputKind], T], file: FileName, kind: InputKind
) -> T:
    """Open or read a file with `work`. Only a regular file is sure not to block."""
    if _pipe_timeout_s is None or os.path.isfile(file):  # noqa: PTH113  # never raises
        return work(file, kind)
    outcome: Future[T] = Future()

    def run() -> None:
        try:
            outcome.set_result(work(file, kind))
        except Exception as error:  # noqa: BLE001  # raised again in the calling thread
            outcome.set_exception(error)

    # A read cannot be canceled, so the thread is abandoned at the timeout.
    threading.Thread(target=run, daemon=True).start()
    try:
        return outcome.result(min(_pipe_timeout_s, threading.TIMEOUT_MAX))
    except TimeoutError:
        reason = "the pipe did not end within --timeout"
        raise InputError(kind.name, file, reason, "Check the command that writes to it.") from None


@contextlib.contextmanager
def provide_path(file: FileName, kind: InputKind) -> Iterator[str]:
    """
    Yield a path that gives a file's content once, for a library that opens only paths.

    Raises:
        InputError: The file is missing, unreadable or too large.
    """
    content = read_bytes(file, kind)  # for a regular file, this only applies the limit
    if _identify_pipe(file) is None:
        yield os.fspath(file)
        return
    # Use a new pipe, because a key that was piped in must not reach the disk.
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb"):
        with os.fdopen(writer, "wb"):
            os.set_blocking(writer, False)
            if os.write(writer, content) < len(content):
                raise InputError(kind.name, file, "it is too large for a pipe", "Use a file.")
        yield f"/dev/fd/{reader}"


def _identify_pipe(file: FileName) -> tuple[str, int] | None:
    """Return a pipe's name and inode; None for another file, or if reading it will fail anyway."""
    try:
        status = os.stat(file)  # noqa: PTH116  # takes any FileName
    except OSError:
        return None
    return (os.fspath(file), status.st_ino) if stat.S_ISFIFO(status.st_mode) else None


def _read_whole(file: FileName, kind: InputKind) -> bytes:
    """Read a file up to its kind's limit."""
    with _open(file, kind) as opened, _as_input_error(file, kind):
        status = os.fstat(opened.fileno())
        if stat.S_ISREG(status.st_mode) and status.st_size > kind.max_bytes:
            raise _too_large_error(file, kind)
        stream = _gunzip_if_needed(opened, kind)
        chunks, size = [], 0
        # In chunks, because read(n) allocates n bytes however small the file is.
        while chunk := stream.read(64 * KIB):
            chunks.append(chunk)
            size += len(chunk)
            if size > kind.max_bytes:
                raise _too_large_error(file, kind)
        return b"".join(chunks)


def decode(raw: bytes, kind: InputKind) -> str:
    """
    Decode bytes as `read_text` does, for a kind that is either binary or text.

    Raises:
        UnicodeDecodeError: The bytes are not text, and the kind is strict.
    """
    text = raw.decode(_detect_encoding(raw), kind.errors)
    return text.replace("\r\n", "\n").replace("\r", "\n")


def open_input(file: FileName, kind: InputKind) -> io.BufferedReader:
    """
    Open a file for `open_stream` or `read_lines`, without reading from it. The caller closes it.

    Raises:
        InputError: The file cannot be opened, or it is standard input and that is a terminal.
    """
    # Opening a FIFO waits for its writer.
    return _within_pipe_timeout(_open, file, kind)


def _open(file: FileName, kind: InputKind) -> io.BufferedReader:
    with _as_input_error(file, kind):
        if not (kind.allows_stdin and os.fspath(file) == STDIN):
            return open(file, "rb")  # noqa: PTH123  # lint opens tens of thousands; Path is slower
        if os.isatty(0):
            raise InputError(kind.name, file, "standard input is a terminal", "Pipe the data in.")
        return open(0, "rb", closefd=False)


@contextlib.contextmanager
def open_stream(
    opened: io.BufferedReader, file: FileName, kind: InputKind
) -> Iterator[io.BufferedReader]:
    """
    Yield the bytes of an open file or pipe as a stream, decompressed if its kind allows gzip.

    Raises:
        InputError: A read inside the block failed.
    """
    with _as_input_error(file, kind):
        yield _gunzip_if_needed(opened, kind)


def read_lines(opened: io.BufferedReader, file: FileName, kind: InputKind) -> Iterator[str]:
    r"""
    Yield the lines of an open file or pipe as they arrive, in constant memory.

    A complete line ends in \n. A line over the limit is truncated, and has no \n.

    Raises:
        InputError: A read failed.
    """
    with open_stream(opened, file, kind) as stream:
        text = io.TextIOWrapper(stream, _detect_encoding(stream.peek(3)), kind.errors)
        try:
            while line := text.readline(kind.max_bytes):
                yield line
                while line and not line.endswith("\n"):
                    line = text.readline(kind.max_bytes)
        except UnicodeError:
            raise InputError(kind.name, file, "it is not UTF-8 or UTF-16 text") from None
        finally:
            if not stream.closed:
                text.detach()  # or the wrapper would close the caller's file


def format_size(size: int) -> str:
    """Format a limit as the docs and errors show it: 64 KiB, 4 MiB."""
    return f"{size // MIB} MiB" if size >= MIB else f"{size // KIB} KiB"


def _detect_encoding(head: bytes) -> str:
    """Return the encoding that a byte order mark names, or UTF-8 if there is none."""
    # From a fourth byte on, json would also guess from NULs, with which a rotated log can begin.
    return json.detect_encoding(head[:3])


def _gunzip_if_needed(opened: io.BufferedReader, kind: InputKind) -> io.BufferedReader:
    if kind.allows_gzip and opened.peek(1).startswith(_GZIP_FIRST_BYTE):
        return cast("io.BufferedReader", gzip.GzipFile(fileobj=opened))
    return opened


def _too_large_error(file: FileName, kind: InputKind) -> InputTooLargeError:
    reason = f"it is larger than the limit of {format_size(kind.max_bytes)}"
    return InputTooLargeError(kind.name, file, reason, "Check that it is the right file.")


@contextlib.contextmanager
def _as_input_error(file: FileName, kind: InputKind) -> Iterator[None]:
    """Translate I/O and gzip errors in the block into an InputError that names the file."""
    try:
        yield
    except FileNotFoundError as error:
        raise InputMissingError(kind.name, file, "no such file", "Check the path.") from error
    except EOFError as error:
        raise InputError(kind.name, file, "the gzip data is truncated") from error
    except (gzip.BadGzipFile, zlib.error) as error:
        raise InputError(kind.name, file, "the gzip data is corrupt") from error
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise InputError(kind.name, file, reason, "Check the path and its permissions.") from error
