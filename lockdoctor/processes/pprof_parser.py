"""Reads a goroutine profile of a Go process, in any of its three forms."""

from __future__ import annotations

import io
import re
import zlib
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError
from msgspec.structs import replace

from lockdoctor.errors import ProcessReadError
from lockdoctor.evidence.process_data import Frame, GoroutineCounts
from lockdoctor.processes.goroutines import Stack, count_goroutines, keeps_a_lease_alive

# Reads the fields for the stacks of a goroutine profile in protobuf.


FIRST_BYTES = (b"\x0a", b"\x5a")
"""First bytes of Go's profiles: field 11 or 1, the type of period or of samples."""

MAX_PROTOBUF_BYTES = 8 << 20
"""Maximum bytes; each stack is written once, and real processes need < 1/10."""

MAX_ENTRIES = 300_000
"""Maximum entries, above the stacks, calls, names and code lines of any process."""

MAX_NAME = 1_000
MAX_FILE = 200
MAX_INLINED = 100
"""
Maximum bytes of a function's or file's name, and calls at one code place.

The rest is omitted.
"""

MAX_CALLS = 5_000_000
"""Maximum calls over all stacks; one byte can name a call."""

MAX_COUNT = 1 << 31

FIELDS = {
    "Profile": (
        "1* Type type, 2* Sample sample, 4* Location location, 5* Function function, 6* bytes name"
    ),
    "Type": "1 int64 name",
    "Sample": "1* uint64 location, 2* int64 count",
    "Location": "1 uint64 id, 4* Line line",
    "Line": "1 uint64 function, 2 int64 number",
    "Function": "1 uint64 id, 2 int64 name, 4 int64 file",
}
"""
The fields that are read, by message: number (with a star if it repeats), type and name.

Source: profile.proto of pprof.
"""


def _profile_class() -> Any:
    """
    Build the class of Profile from FIELDS.

    A file that protoc generates loads on one or two major versions of protobuf only.
    """
    file = descriptor_pb2.FileDescriptorProto(name="profile.proto")
    for name, fields in FIELDS.items():
        message = file.message_type.add(name=name)
        for text in fields.split(", "):
            number, kind, field = text.split()
            message.field.add(
                name=field,
                number=int(number.rstrip("*")),
                label="LABEL_REPEATED" if number.endswith("*") else "LABEL_OPTIONAL",
                type="TYPE_MESSAGE" if kind in FIELDS else f"TYPE_{kind.upper()}",
                type_name=kind if kind in FIELDS else None,
            )
    built = descriptor_pool.DescriptorPool().AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(built.message_types_by_name["Profile"])


_Profile = _profile_class()


def stacks(data: bytes) -> Iterator[Stack]:
    """
    Yield the stacks of a profile.

    Raises:
        ProcessReadError: It is damaged, or not a goroutine profile.
    """
    profile = _parsed(data)
    tables = _Tables(profile)
    calls = 0
    for sample in profile.sample:
        frames: list[Frame] = []
        for location in sample.location:
            at_location = tables.frames(location)
            calls += len(at_location)
            if calls > MAX_CALLS:
                raise ProcessReadError("it is no goroutine profile: it has over five million calls")
            frames += at_location
        count = sample.count[0] if sample.count else 0
        if not 0 <= count < MAX_COUNT:
            raise ProcessReadError("it is a damaged profile: a count makes no sense")
        yield Stack(frames=tuple(frames), count=count)


def _parsed(data: bytes) -> Any:
    if len(data) > MAX_PROTOBUF_BYTES:
        raise ProcessReadError(
            f"it is no goroutine profile: it is bigger than {MAX_PROTOBUF_BYTES >> 20} MiB"
        )
    try:
        profile = _Profile.FromString(data)
    except DecodeError as error:
        raise ProcessReadError("it is a damaged profile, or one that was cut off") from error
    if sum(len(entries) for _, entries in profile.ListFields()) > MAX_ENTRIES:
        raise ProcessReadError("it is no goroutine profile: it has over 300,000 entries")
    return profile


class _Tables:
    """The tables to which the samples refer by number."""

    def __init__(self, profile: Any) -> None:
        self._names: list[str] = [
            name[:MAX_NAME].decode("utf-8", "replace") for name in profile.name
        ]
        if [self._name(kind.name) for kind in profile.type[:1]] != ["goroutine"]:
            raise ProcessReadError("it is no goroutine profile, but one of something else")
        self._functions = {function.id: function for function in profile.function}
        self._locations = {location.id: location for location in profile.location}
        self._frames: dict[int, tuple[Frame, ...]] = {}
        self._lines = 0

    def frames(self, location: int) -> tuple[Frame, ...]:
        """Return the calls at one code place, several where the compiler inlined some."""
        if location not in self._frames:
            known = self._locations.get(location)
            lines = known.line[:MAX_INLINED] if known else ()
            self._lines += len(lines)
            if self._lines > MAX_ENTRIES:
                raise ProcessReadError("it is no goroutine profile: it has over 300,000 lines")
            self._frames[location] = tuple(map(self._frame, lines))
        return self._frames[location]

    def _frame(self, line: Any) -> Frame:
        known = self._functions.get(line.function)
        function, path = (known.name, known.file) if known else (0, 0)
        file = self._name(path).replace("\\", "/").rpartition("/")[2][-MAX_FILE:]
        return Frame(self._name(function), f"{file}:{line.number}" if file else "")

    def _name(self, index: int) -> str:
        if not 0 <= index < len(self._names):
            raise ProcessReadError("it is a damaged profile: a name is missing")
        return self._names[index]


# Reads a goroutine profile of a Go process, in any of its three forms.


MAX_BYTES = 64 << 20
"""Maximum bytes of a profile; Go itself stops writing debug=2 there."""

MAX_LINES = 2_000_000
MAX_LINE = 4_096
MAX_FRAMES = 1_000
MAX_WORDS = 8
MAX_GOROUTINES = 400_000
"""
Limits above those of any real profile.

They limit lines, bytes of one, calls of a stack, arguments of a call, and goroutines that are
listed singly. Go prints 100 to 128 calls, and 64 MiB hold about 150,000 goroutines.
"""

_GZIP = b"\x1f\x8b"
_WEB_PAGE = re.compile(rb"<[!a-zA-Z]")
_GOROUTINE = re.compile(r"goroutine (\d+)\b[^\[]{0,100}\[([^\]{]{0,200})[\]{]")
"""
The number and the state of a goroutine, without its labels, which have any length and any text.

With GODEBUG=tracebacklabels=1, Go 1.26 writes `[select labels:{"job": "a"}]:`. Go 1.27 writes
`[select] {job: a}:`, also without it. Source: goroutineheader in Go's runtime/traceback.go.
"""
_MINUTES = re.compile(r", (\d{1,9}) minutes\b")
_WORD = re.compile(r"\b0x([0-9a-f]{1,16})\b(?!\?)")
"""
An argument of a call; with `?` after it, it is a stale register value.

Source: printArgs in Go's runtime/traceback.go, since Go 1.18.
"""
_CREATOR = re.compile(r" in goroutine (\d+)$")


def counts_of(raw: bytes) -> GoroutineCounts:
    """
    Count the goroutines of a profile in any of its three forms.

    Raises:
        ProcessReadError: It is not a goroutine profile, or a damaged one.

    Source: writeRuntimeProfile and writeProtoProfile in Go's runtime/pprof, goroutineheader in
    runtime/traceback.go; profile.proto of pprof.
    """
    data = _unpacked(raw)
    head = data[:200].lstrip()
    if head.startswith(b"goroutine profile: total "):
        return _summed(data)
    if _GOROUTINE.match(head.decode("utf-8", "replace")):
        is_whole = len(data) < MAX_BYTES and data.endswith(b"\n")
        return count_goroutines(_each(_lines(data)), is_whole=is_whole)
    if data[:1] in FIRST_BYTES and not _WEB_PAGE.match(head):
        return count_goroutines(stacks(data))
    raise ProcessReadError(f"it is no goroutine profile: {_what(head)}")


def _unpacked(raw: bytes) -> bytes:
    if not raw.startswith(_GZIP):
        return raw
    unpacking = zlib.decompressobj(wbits=31)
    try:
        data = unpacking.decompress(raw, MAX_BYTES)
    except zlib.error as error:
        raise ProcessReadError("it is a damaged gzip file") from error
    if unpacking.unconsumed_tail:
        raise ProcessReadError(f"it is bigger than {MAX_BYTES >> 20} MiB when unpacked")
    if not unpacking.eof:
        raise ProcessReadError("it is a gzip file that was cut off")
    return data


def _what(head: bytes) -> str:
    if not head:
        return "it is empty"
    if _WEB_PAGE.match(head):
        return "it is a web page"
    if re.match(rb"heap profile:|threadcreate profile:|--- (?:mutex|contention):", head):
        return "it is a profile of something else"
    return "its first bytes are not those of one"


def _lines(data: bytes) -> Iterator[str]:
    for number, line in enumerate(io.BytesIO(data)):
        if number >= MAX_LINES:
            raise ProcessReadError("it is no goroutine profile: it has over two million lines")
        yield line[:MAX_LINE].rstrip(b"\r\n").decode("utf-8", "replace")


def _summed(data: bytes) -> GoroutineCounts:
    """Count debug=1: each different stack once, with its number of goroutines."""
    lines = _lines(data.lstrip())
    total = int(re.sub(r"\D", "", next(lines)[:60]) or 0)
    counts = count_goroutines(_shared(lines))
    if counts.goroutines == 0 < total:
        raise ProcessReadError("it is a goroutine profile without a goroutine")
    return counts if counts.goroutines >= total else replace(counts, is_whole=False)


def _shared(lines: Iterator[str]) -> Iterator[Stack]:
    count, frames = 0, list[Frame]()
    for line in lines:
        if line.startswith("#\t"):
            parts = [part for part in line.split("\t") if part]
            if len(parts) > 2 and len(frames) < MAX_FRAMES:  # noqa: PLR2004 - "#", the address, the name, the place
                frames.append(_frame(parts[2].rpartition("+0x")[0] or parts[2], parts[-1]))
            continue
        number, at, _ = line.partition(" @ ")
        if at and number.isascii() and number.isdigit() and len(number) < 10:  # noqa: PLR2004
            if count:
                yield Stack(frames=tuple(frames), count=count)
            count, frames = int(number), []
    if count:
        yield Stack(frames=tuple(frames), count=count)


def _each(lines: Iterator[str]) -> Iterator[Stack]:
    """Yield the stacks of debug=2: each goroutine singly."""
    goroutine: _Goroutine | None = None
    goroutines = 0
    for line in lines:
        if line.startswith("goroutine ") and (header := _GOROUTINE.match(line)):
            if goroutine:
                yield goroutine.stack
            goroutine = _Goroutine(header)
            goroutines += 1
            if goroutines > MAX_GOROUTINES:
                raise ProcessReadError("it is no goroutine profile: its goroutines are too many")
        elif goroutine:
            goroutine.take(line)
    if goroutine:
        yield goroutine.stack


class _Goroutine:
    """One goroutine of debug=2, filled line by line."""

    def __init__(self, header: re.Match[str]) -> None:
        minutes = _MINUTES.search(header[2])
        self._number = int(header[1][:18])
        self._blocked_s = 60 * int(minutes[1]) if minutes else 0
        self._started_by: int | None = None
        self._frames: list[Frame] = []
        self._words: set[int] = set()
        self._function = ""
        self._origins = 0
        self._origin: list[Frame] = []

    def take(self, line: str) -> None:
        if line.startswith("[originating from "):
            self._origins += 1  # stacks of its ancestors, which GODEBUG can request
        elif self._origins > 1:
            pass
        elif line.startswith("created by "):
            if not self._origins:
                creator = _CREATOR.search(line)
                self._started_by = int(creator[1][:18]) if creator else None
            self._function = ""
        elif line.startswith("\t"):
            frames = self._origin if self._origins else self._frames
            if self._function and len(frames) < MAX_FRAMES:
                frames.append(_frame(self._function, line.strip()))
            self._function = ""
        elif line.endswith(")"):
            at = _arguments_at(line)
            self._function = line[:at]
            if not self._origins and keeps_a_lease_alive(self._function):
                words = islice(_WORD.finditer(line, at), MAX_WORDS)
                self._words |= {int(word[1], 16) for word in words}

    @property
    def stack(self) -> Stack:
        return Stack(
            frames=tuple(self._frames),
            number=self._number,
            started_by=self._started_by,
            origin=tuple(self._origin),
            blocked_s=self._blocked_s,
            words=frozenset(self._words),
        )


def _arguments_at(line: str) -> int:
    """Return the index of the arguments' parenthesis: main.(*T).Do({0x1, (...)}, 0x2)."""
    start = line.rfind("/") + 1
    while (at := line.find("(", start)) >= 0:
        if line[at : at + 2] != "(*" or at == 0 or line[at - 1] != ".":
            return at
        start = at + 1
    return len(line)


@lru_cache(maxsize=1 << 14)
def _frame(function: str, place: str) -> Frame:
    """Return a frame: /src/jobs/main.go:17 +0x2a is main.go:17 in /src/jobs."""
    file = place.rpartition(" +0x")[0] or place
    folder, _, name = file.replace("\\", "/").rpartition("/")
    return Frame(function, name, folder)
