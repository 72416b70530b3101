"""
Parses a goroutine dump: pprof's three formats, or a traceback from SIGQUIT or a panic.

Text may be indented, pasted or taken from a log. So a line is recognized by how it ends, and
whatever precedes that is ignored. Sources: writeRuntimeProfile in Go's runtime/pprof, and
goroutineheader and printArgs in runtime/traceback.go.
"""

import contextlib
import json
import re
import zlib
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain, islice

from lockdoctor.core.evidence.process_data import Frame, GoroutineCounts
from lockdoctor.errors import ProcessReadError
from lockdoctor.files.inputs import GOROUTINE_DUMP, decode, format_size
from lockdoctor.processes.log_lines import split_lines, unwrap_log_lines
from lockdoctor.processes.pprof import pprof_protobuf
from lockdoctor.processes.pprof.goroutines import Stack, count_goroutines, is_keepalive_function

MAX_BYTES = GOROUTINE_DUMP.max_bytes
"""Go itself truncates a debug=2 dump at this size."""

MAX_LINES = 2_000_000
MAX_LINE_CHARS = 4_096
MAX_FRAMES = 1_000
MAX_WORDS = 8
MAX_GOROUTINES = 400_000
"""
Limits on lines, line length, frames per stack, arguments per call and listed goroutines.

No real dump reaches them: Go prints 100 to 128 frames, and 64 MiB hold about 150,000 goroutines.
"""

MAX_BACKDATING_S = 120
"""
How much Go can overstate a wait: in a quiet process, a wait of 5s can have "2 minutes".

The garbage collection that first finds a goroutine waiting gives it the time of the previous one
(markroot in runtime/mgcmark.go). Unless GOGC is off, one runs every two minutes (forcegcperiod).
"""

_GZIP = b"\x1f\x8b"
_WEB_PAGE = re.compile(r"<[!a-zA-Z]")
_HTTP_HEAD = re.compile(rb"HTTP/[\d.]+ (\d{3})[^\n]{0,200}\n(?:[^\r\n]{1,8192}\r?\n){0,100}\r?\n")

_GOROUTINE = re.compile(r"goroutine (\d{1,18})(?: \w{1,4}=\w{1,18}){0,4} \[([^\]{\n]{0,200})[\]{]")
"""
The number and state of a goroutine, without its labels, which can be any text.

Go 1.26 writes `[select labels:{"job": "a"}]:`, and 1.27 `[select] {job: a}:`. After SIGQUIT,
`gp=0x... m=nil` follows the number.
"""
_SCHEDULER_STATE = "idle"
"""The state of "goroutine 0" after SIGQUIT, which is a thread's own stack, and can repeat."""
_ON_THREAD = ("running", "syscall", _SCHEDULER_STATE)
"""The states of the goroutine that a panic or a signal prints first."""
_CALLBACK_END = ["runtime.cgocallback", "runtime.goexit"]
"""The last calls of a callback from a thread of C. It has no `created by`."""
_MAIN = 1
"""The number of the goroutine that runs `main`. No other goroutine has created it."""
_MINUTES = re.compile(r", (\d{1,9}) minutes\b")
_ARGUMENTS = re.compile(r"[0-9a-fx?{}, _.]*")
_WORD = re.compile(r"\b0x([0-9a-f]{1,16})\b(?!\?)")
"""An argument of a call. Since Go 1.18, a `?` marks one that may be a stale register value."""
_CREATOR = re.compile(r"created by (\S+?)(?: in goroutine (\d{1,18}))?$")
_LINE_NUMBER = re.compile(r":\d{1,9}( \+0x[0-9a-f]+)?(?: fp=0x\w+ sp=0x\w+(?: pc=0x\w+)?)?$")
_CRASH = re.compile(r"\bSIG[A-Z]+: |\bpanic(?::| serving)|fatal error: ")
_PREFIX_END = re.compile(r".*[\s|>]")

_CUT = "\0cut"
"""Stands for the end of a quoted dump that stops within a line, although the log goes on."""

_TOTAL = re.compile(r"goroutine profile: total (\d{1,18})")
_STACK_COUNT = re.compile(r"(?<![\w.])(\d{1,9}) +@(?: |$)")
_SHARED_FRAME = re.compile(r"#\s+0x[0-9a-f]+\s+(\S+)\s+(\S.*)")


def parse_dump(raw: bytes, *, is_saved: bool = True) -> GoroutineCounts:
    """
    Parse a goroutine dump in any format, and count its etcd sessions, keepalives and waiters.

    If a log contains several dumps, the last one is used.

    Args:
        is_saved: Whether it comes from a file, which a person may have filtered or a log cut short.

    Raises:
        ProcessReadError: The input is not a goroutine dump, or is too damaged to trust.
    """
    data = _decompress(_strip_http_headers(raw))
    text = decode(data, GOROUTINE_DUMP).replace("\xa0", " ")  # wikis paste no-break spaces
    is_at_limit = len(data) >= MAX_BYTES
    if last_total := max(_TOTAL.finditer(text), key=re.Match.start, default=None):
        # A later debug=2 dump takes precedence, but the traceback of one goroutine does not.
        if _GOROUTINE.search(text, last_total.end()):
            with contextlib.suppress(ProcessReadError):
                rest = text[text.rfind("\n", 0, last_total.start()) + 1 :]
                return _count_listed(rest, is_saved=is_saved, is_at_limit=is_at_limit)
        return _count_grouped(_read_lines(text))
    if _GOROUTINE.search(text):
        return _count_listed(text, is_saved=is_saved, is_at_limit=is_at_limit)
    head = text[:200].lstrip()
    if data[:1] in pprof_protobuf.FIRST_BYTES and head and not _WEB_PAGE.match(head):
        return count_goroutines(pprof_protobuf.parse_stacks(data))
    raise ProcessReadError(f"not a goroutine dump: {_explain_not_a_dump(head)}")


def _strip_http_headers(raw: bytes) -> bytes:
    """Skip the headers that `curl -i` saves; with redirects there are several blocks."""
    start, status = 0, b"200"
    while head := _HTTP_HEAD.match(raw, start):
        start, status = head.end(), head[1]
    if status != b"200":
        raise ProcessReadError(f"not a goroutine dump: it is an HTTP {status.decode()} response")
    return raw[start:]


def _decompress(raw: bytes) -> bytes:
    """Decompress gzip data, up to MAX_BYTES. Any other data is returned unchanged."""
    if not raw.startswith(_GZIP):
        return raw
    stream = zlib.decompressobj(wbits=31)
    try:
        data = stream.decompress(raw, MAX_BYTES)
    except zlib.error as error:
        raise ProcessReadError("the gzip data is corrupt") from error
    if stream.unconsumed_tail:
        raise ProcessReadError(f"it is larger than {format_size(MAX_BYTES)} when decompressed")
    if not stream.eof:
        raise ProcessReadError("the gzip data is truncated")
    return data


def _explain_not_a_dump(head: str) -> str:
    """Explain, from its first characters, why a text is not a goroutine dump."""
    if not head:
        return "it is empty"
    if _WEB_PAGE.match(head):
        return "it is a web page"
    if re.match(r"(?:heap|threadcreate|goroutineleak) profile:|--- (?:mutex|contention):", head):
        return "it is another kind of profile"
    return "it has no line like `goroutine 1 [running]:`"


def _read_lines(text: str) -> Iterator[str]:
    """Yield a dump's lines without log envelopes, within the limits on their number and length."""
    lines = chain.from_iterable(map(_unquote_dump, unwrap_log_lines(split_lines(text))))
    for number, line in enumerate(lines):
        if number >= MAX_LINES:
            raise ProcessReadError("it has over two million lines. Cut it down to the dump")
        yield line[:MAX_LINE_CHARS].rstrip()


def _unquote_dump(line: str) -> Iterable[str]:
    """Return the lines of a dump that a logger has quoted as one field; else the line itself."""
    if "\\t" not in line or not (header := _GOROUTINE.search(line) or _TOTAL.search(line)):
        return (line,)
    try:
        # The added quote ends a field that the log has cut short.
        field, _ = json.JSONDecoder(strict=False).raw_decode(f'"{line[header.start() :]}"')
    except ValueError:
        return (line,)
    if "\n" not in field:
        return (line,)
    rest = field.rpartition("\n")[2]
    is_cut = bool(rest) and not _LINE_NUMBER.search(rest, max(0, rest.rfind(":")))
    return chain(split_lines(field), [_CUT] if is_cut else [])


def _damaged_error() -> ProcessReadError:
    return ProcessReadError(
        "its stacks cannot be read, probably because lines were wrapped or dropped. Save the dump"
        " to a file instead of copying it"
    )


def _count_grouped(lines: Iterable[str]) -> GoroutineCounts:
    """Count a debug=1 dump, which lists each distinct stack once, with its goroutine count."""
    total, groups = 0, list[tuple[int, list[Frame]]]()
    for line in lines:
        if "#" in line and (frame := _SHARED_FRAME.search(line)):
            if groups and len(groups[-1][1]) < MAX_FRAMES:
                groups[-1][1].append(
                    _make_frame(frame[1].rpartition("+0x")[0] or frame[1], frame[2])
                )
        elif "# labels:" in line:
            continue
        elif "@" in line and (count := _STACK_COUNT.search(line)):
            groups.append((int(count[1]), []))
        elif header := _TOTAL.search(line):
            total, groups = int(header[1]), []
    if total and not any(frames for _, frames in groups):
        raise _damaged_error()
    stacks = (Stack(frames=tuple(frames), count=count) for count, frames in groups)
    return count_goroutines(stacks, is_complete=sum(count for count, _ in groups) >= total)


def _count_listed(text: str, *, is_saved: bool, is_at_limit: bool) -> GoroutineCounts:
    """Count a debug=2 dump or a crash traceback, which list every goroutine separately."""
    dump = None
    # Use the last dump, but never let a single goroutine replace a full dump. A panic prints one,
    # and with GOTRACEBACK=crash, each thread repeats its own after the list.
    for candidate in _split_dumps(_read_lines(text)):
        if dump is None or (len(candidate.goroutines) > 1 and not candidate.is_traceback):
            dump = candidate
    if dump is None or not any(goroutine.frames for goroutine in dump.goroutines):
        raise _damaged_error()
    if dump.is_traceback:
        raise ProcessReadError(
            "it shows only the running goroutine. Set GOTRACEBACK=all for panics, or use"
            " `kill -QUIT` or goroutine?debug=2"
        )
    ends_within_line = not text.rstrip(" \t").endswith("\n")
    if is_saved:  # an editor adds a final newline, and a shell's $(...) removes it
        is_partial = dump.lacks_goroutines or (ends_within_line and not dump.ends_with_location)
    else:
        is_partial = ends_within_line
    lacks_lines = any(goroutine.has_gaps for goroutine in dump.goroutines)
    has_gaps = lacks_lines or dump.is_cut
    is_whole = not (is_partial or is_at_limit or has_gaps)
    # Where lines are missing, a stack may lack the very call that holds the lock.
    stacks = (
        goroutine.build_stack(may_lack_calls=lacks_lines or not (is_whole or goroutine.has_end))
        for goroutine in dump.goroutines
    )
    counts = count_goroutines(stacks, is_complete=is_whole)
    if has_gaps and not counts.sessions and not counts.keepalives:
        raise _damaged_error()  # "no sessions" would clear a process that may have thousands
    return counts


def _split_dumps(lines: Iterable[str]) -> Iterator[_Dump]:
    """Split a log into dumps. One starts after a crash message, or when a goroutine ID repeats."""
    dump, numbers, follows_crash = _Dump(), set[int](), False
    for line in lines:
        header = _GOROUTINE.search(line) if "goroutine " in line else None
        if header is None:
            follows_crash |= not dump.parse_line(line) and bool(_CRASH.search(line))
            continue
        goroutine = _Goroutine(header)
        is_first = follows_crash and goroutine.state.startswith(_ON_THREAD)
        if is_first or goroutine.number in numbers:
            later = _Dump() if is_first else dump.split_before(goroutine)
            if dump.goroutines:
                yield dump
            dump, numbers = later, {later_goroutine.number for later_goroutine in later.goroutines}
        follows_crash = False
        dump.add(goroutine)
        if goroutine.state != _SCHEDULER_STATE:
            numbers.add(goroutine.number)
    if dump.goroutines:
        yield dump


class _Dump:
    """The goroutines of one dump, filled line by line."""

    def __init__(self, goroutines: Iterable[_Goroutine] = ()) -> None:
        self.goroutines = list(goroutines)
        self.is_cut = False
        """Whether it begins within a stack, as the tail of a log does, or ends within a line."""
        self.ends_with_location = False
        """Whether the last line is the location of a call, with its offset."""
        self._current: _Goroutine | None = None

    @property
    def lacks_goroutines(self) -> bool:
        """Whether it was filtered or cut short. A filter that keeps `main` goes unnoticed."""
        has_main = any(goroutine.number == _MAIN for goroutine in self.goroutines)
        last = self.goroutines[-1]
        return not has_main or not (last.has_end or last.number == _MAIN)

    @property
    def is_traceback(self) -> bool:
        """Whether it has only running goroutines, as panics and debug.Stack print them."""
        return all(goroutine.state == "running" for goroutine in self.goroutines)

    def split_before(self, repeated: _Goroutine) -> _Dump:
        """
        Remove and return the part of the next dump that came before its first repeated goroutine.

        A dump begins with the goroutine that writes it, which is running. Its ID can be new.
        """
        for index, goroutine in reversed(list(enumerate(self.goroutines))):
            if repeated.state == "running" or goroutine.number == repeated.number:
                break
            # In a crash, one that is running on another thread has no frames.
            if goroutine.state == "running" and goroutine.frames:
                self.goroutines, later = self.goroutines[:index], self.goroutines[index:]
                return _Dump(later)
        return _Dump()

    def add(self, goroutine: _Goroutine) -> None:
        if len(self.goroutines) >= MAX_GOROUTINES:
            raise ProcessReadError(f"it has over {MAX_GOROUTINES:,} goroutines. Use debug=1")
        self._current, self.ends_with_location = goroutine, False
        if goroutine.state != _SCHEDULER_STATE:
            self.goroutines.append(goroutine)

    def parse_line(self, line: str) -> bool:
        """Add a line to the current goroutine; return False if it is not part of a stack."""
        current, self.ends_with_location = self._current, False
        self.is_cut |= line == _CUT
        if location := _LINE_NUMBER.search(line, max(0, line.rfind(":"))):
            place = line[: location.start(1) if location[1] else None].partition(" fp=0x")[0]
            place = _strip_log_prefix(place)
            if not location[1] and "/" not in place and "\\" not in place:
                return False  # another line of the log, which ends in `db.go:12`
            is_expected = current is not None and current.parse_location(place)
            self.ends_with_location = bool(location[1])
            if location[1] and current is None:
                self.is_cut = True
            elif location[1] and current is not None and not is_expected:
                current.has_gaps = True
            return True
        return current is not None and current.parse_call(line)


class _Goroutine:
    """One goroutine, whose frames are pairs of lines: a call, then its file and line."""

    def __init__(self, header: re.Match[str]) -> None:
        minutes = _MINUTES.search(header[2])
        self.number = int(header[1])
        self.state = header[2].partition(",")[0].removesuffix("labels:").strip()
        self.frames: list[Frame] = []
        self.has_gaps = False
        """Whether its lines are out of order, so some were dropped or wrapped."""
        self._blocked_s = max(0, 60 * int(minutes[1]) - MAX_BACKDATING_S) if minutes else 0
        self._started_by: int | None = None
        self._starter = ""
        """The function that has its `go` statement."""
        self._started_at: Frame | None = None
        self._words: set[int] = set()
        self._function: str | None = None
        """The call that awaits its file and line; empty for `created by`."""
        self._ancestors = 0
        self._is_complete = True
        self._origin: list[Frame] = []

    def parse_call(self, line: str) -> bool:
        """Parse a call, `created by` or ancestor line. Return False for any other line."""
        if line.endswith(")"):
            call, _, arguments = line[:-1].rpartition("(")
            if not call[-1:].strip() or not _ARGUMENTS.fullmatch(arguments):
                return False
            self._function = _strip_log_prefix(call)
            if not self._ancestors and is_keepalive_function(self._function):
                words = islice(_WORD.finditer(arguments), MAX_WORDS)
                self._words |= {int(word[1], 16) for word in words}
        elif line.endswith(" frames elided..."):
            self._is_complete &= self._ancestors > 0
        elif "[originating from goroutine " in line:  # GODEBUG=tracebackancestors
            self._ancestors += 1
        elif creator := _CREATOR.search(line, max(0, line.rfind("created by "))):
            self._function = ""
            if not (self._ancestors or self._started_at):
                self._starter = creator[1]
                self._started_by = int(creator[2]) if creator[2] else None
        else:
            return False
        return True

    def parse_location(self, location: str) -> bool:
        """Complete the pending call with its file and line. Return False if none can be due."""
        function, self._function = self._function, None
        if self._started_at and not self._ancestors:  # the next goroutine's header is missing
            return False
        frames = self._origin if self._ancestors else self.frames
        if function and self._ancestors <= 1 and len(frames) < MAX_FRAMES:
            frames.append(_make_frame(function, location))
        elif function == "" and not self._ancestors:
            self._started_at = _make_frame(self._starter, location)
        return function is not None

    @property
    def has_end(self) -> bool:
        """Whether its last line is there: `created by`, or the first call if it has no creator."""
        if self.number == _MAIN:
            return any(frame.function == "main.main" for frame in self.frames)
        outermost = [frame.function for frame in self.frames[-len(_CALLBACK_END) :]]
        return self._started_at is not None or outermost == _CALLBACK_END

    def build_stack(self, *, may_lack_calls: bool) -> Stack:
        return Stack(
            frames=tuple(self.frames),
            number=self.number,
            state=self.state,
            # Without the next line, `in goroutine 1` may be what a cut has left of 123.
            parent_number=self._started_by if self._started_at else None,
            started_at=self._started_at,
            parent_frames=tuple(self._origin),
            blocked_s=self._blocked_s,
            is_complete=self._is_complete and not may_lack_calls,
            keepalive_arguments=frozenset(self._words),
        )


def _strip_log_prefix(text: str) -> str:
    """Return the last word of a line. A path with spaces loses only leading directories."""
    prefix = _PREFIX_END.match(text)
    return text[prefix.end() :] if prefix else text


@lru_cache(maxsize=1 << 14)
def _make_frame(function: str, location: str) -> Frame:
    """Build a Frame, splitting a location such as /src/jobs/main.go:17 into name and directory."""
    directory, _, name = location.replace("\\", "/").rpartition("/")
    return Frame(function, name, directory)
