"""What a Go binary says about its processes: the layout of each struct, and the code at a call."""

import re
import struct
from collections.abc import Callable, Mapping, Sequence
from functools import cache, cached_property
from operator import itemgetter
from typing import BinaryIO, NamedTuple, Self

from lockdoctor.core.evidence.go_names import DEPENDENCY
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go import layouts
from lockdoctor.processes.local.go.binary import DAMAGE_ERRORS, Field, GoImage, read_build
from lockdoctor.processes.local.go.functions import FramePointers, FunctionTable
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.words import WORD_BYTES
from lockdoctor.processes.pprof.goroutines import CLIENT_PACKAGE

_PLUMBING = re.compile(
    rf"^runtime[./]|^internal/|google\.golang\.org/grpc[./]|{CLIENT_PACKAGE}[./]"
)

_SESSION_START = frozendict(client=0, opts=8, id=16)
"""The first fields of a Session in clients 3.3 to 3.7, with their offsets."""

_OPTIONS_START = frozendict(ttl=0, leaseID=8)
"""The first fields of the sessionOptions that `opts` points to."""

_GLOBAL_SECTIONS = "bss", "noptrbss", "data", "noptrdata"
"""The moduledata's names for the sections with global variables."""


class Record(NamedTuple):
    """Reads some fields of a struct with one call."""

    layout: struct.Struct
    reorder: Callable[[Sequence[int]], Sequence[int]]

    @classmethod
    def of(cls, *fields: Field) -> Self:
        """Return the reader of two or more unsigned fields, which it returns in this order."""
        layout, end, ordered = "<", 0, sorted(fields)
        for offset, size_bytes in ordered:
            layout += f"{offset - end}x{' BH I   Q'[size_bytes]}"
            end = offset + size_bytes
        return cls(struct.Struct(layout), itemgetter(*map(ordered.index, fields)))

    def read(self, memory: ProcessMemory, address: int) -> Sequence[int]:
        return self.unpack(memory.read(address, self.layout.size), 0)

    def unpack(self, data: bytes, offset: int) -> Sequence[int]:
        return self.reorder(self.layout.unpack_from(data, offset))


class Call(NamedTuple):
    """The code at one return address."""

    function: str
    """The function that has the stack frame. Others may be inlined in it."""
    frame_bytes: int
    argument_bytes: int
    frames: tuple[Frame, ...]
    """The calls in the source, innermost first, without the wrappers that the compiler adds."""
    is_plumbing: bool
    """Whether the function is the runtime's, gRPC's or the etcd client's."""
    is_application: bool
    """Whether it is neither that, nor the standard library's."""


class GoProgram:
    """A Go binary of a tested build. Its addresses are the linker's, before any relocation."""

    def __init__(self, file: BinaryIO) -> None:
        """
        Read the layouts. The file may be closed afterward.

        Raises:
            ProcessReadError: The build is not tested, or something is missing. The message says so.
        """
        build = read_build(file)
        layouts.require_tested(build)
        self.arena_spans = layouts.find_arena_spans_offset(build)
        self._own_roots = {"main", *(module.partition("/")[0] for module in build.modules)}
        self._lists_defers = build.minor_version <= layouts.LAST_WITH_LISTED_DEFERS
        self._main = "(?:" + "|".join(map(re.escape, ("main", *build.modules[:1]))) + ")[./]"
        """Matches the start of a function's name in the main module."""
        self.describe_call = cache(self._describe_call)
        self.find_pointers = cache(self._find_pointers)
        self.is_processor_type = cache(self._is_processor_type)
        try:
            self._image = GoImage(file)
            self._read_module()
            self._read_layouts()
        except (*DAMAGE_ERRORS, KeyError, StopIteration):
            raise ProcessReadError("its binary lacks the usual tables of Go's runtime") from None

    def _read_module(self) -> None:
        """Find runtime.firstmoduledata, which knows where the linker put everything else."""
        image = self._image
        if (table := FunctionTable.find(image)) is None:
            raise ValueError("no function table")
        self._table, self._types = table, image.loaded
        fields = self._find_struct("pclntable", "gofunc")

        def read(module: int, name: str) -> int:
            return int(struct.unpack_from("<Q", image.data, module + fields[name].offset)[0])

        self._header_pointer = next(
            at
            for at in image.find_pointers(table.offset, image.loaded)
            if read(at - fields["pcHeader"].offset, "funcnametab")
            == image.find_address(table.names)
        )
        module = self._header_pointer - fields["pcHeader"].offset
        self._text = read(module, "text")
        self._function_data = image.find_offset(read(module, "gofunc"))
        self.globals = [
            range(read(module, name), read(module, f"e{name}")) for name in _GLOBAL_SECTIONS
        ]
        types = image.find_offset(read(module, "types"))
        self._types = range(types, types + read(module, "etypes") - read(module, "types"))
        # The number for a wrapper differs between releases, and the linker gives it to this one.
        self._wrapper_kind = next(
            function.kind
            for function in table
            if table.read_name(function.name) == "runtime.deferreturn"
        )

    def _read_layouts(self) -> None:
        span = self._find_struct("freeindex", "allocBits")
        names = "startAddr npages freeindex nelems allocBits sweepgen allocCount spanclass state"
        self.span = Record.of(*(span[name] for name in (*names.split(), "elemsize")))
        """Reads heap.py's _Span from an mspan."""
        g, saved = self._find_struct("atomicstatus", "goid"), self._find_struct("ctxt", "lr", "bp")

        def word_in(name: str, offset: int) -> Field:
            return Field(g[name].offset + offset, WORD_BYTES)

        names = (
            "goid parentGoid atomicstatus startpc trackingSeq waitsince _defer syscallpc syscallsp"
        )
        self.goroutine = Record.of(
            *(g[name] for name in names.split()),
            *(word_in("sched", saved[name].offset) for name in ("pc", "sp")),
            *(word_in("stack", offset) for offset in (0, WORD_BYTES)),
        )
        """Reads process.py's Goroutine from a g."""
        self.goroutine_self = g["sched"].offset + saved["g"].offset
        """Where a g that has run points to itself."""
        self.deferred_call = Record.of(
            *itemgetter("fn", "link")(self._find_struct("link", "fn", "heap"))
        )
        channel = self._find_struct("recvq", "sendq")
        self.channel_receivers = channel["recvq"].offset
        self.channel_timer = channel["timer"].offset if "timer" in channel else None
        """The offset of hchan.timer, which Go 1.23 added."""
        self.timer_due = self._find_struct("period", "when", "seq")["when"].offset
        self.goroutine_waits = Record.of(word_in("timer", 0), word_in("waiting", 0))
        """Reads the timer of a goroutine's Sleep, and the sudog of its first channel."""
        sudog = self._find_struct("waitlink", "isSelect")
        self.waited_channel = Record.of(Field(sudog["c"].offset, WORD_BYTES), sudog["waitlink"])
        """Reads a sudog's channel, and the sudog of the next case of its `select`."""
        session = self._find_session()
        self.session_done = session["donec"].offset if session else None
        """The offset of Session.donec; None unless the program has exactly one known Session."""
        self.has_session_context = "ctx" in session
        """Whether the program can have Session.Ctx, which client 3.6 added."""
        self.keepalive_requests = self._find_messages("etcdserverpb.LeaseKeepAliveRequest")
        """The offset of the lease's ID in a keepalive's request, and the size of that."""
        self.keepalive_replies = self._find_messages(
            "etcdserverpb.LeaseKeepAliveResponse", "clientv3.LeaseKeepAliveResponse"
        )
        """Likewise for gRPC's reply, and for the client's copy of it."""

    def _find_messages(self, *names: str) -> list[tuple[int, int]]:
        structs = (found for name in names for found in self._image.find_named(name, self._types))
        return [(fields["ID"].offset, size) for fields, size in structs if "ID" in fields]

    def _find_session(self) -> dict[str, Field]:
        # A Session of another shape would never be found, and so would always look dropped.
        def list_structs(name: str, start: Mapping[str, int]) -> list[dict[str, Field]]:
            return [
                fields
                for fields in self._image.list_structs(name, self._types)
                if start.items() <= {(name, field.offset) for name, field in fields.items()}
            ]

        sessions = list_structs("donec", _SESSION_START)
        is_known = len(sessions) == 1 and list_structs("leaseID", _OPTIONS_START)
        return sessions[0] if is_known else {}

    def _find_struct(self, *names: str) -> dict[str, Field]:
        """Return the first struct with these fields. A rare first name keeps the search short."""
        structs = self._image.list_structs(names[0], self._types)
        return next(fields for fields in structs if fields.keys() >= set(names))

    def find_relocation(self, memory: ProcessMemory) -> int:
        """Return what a process adds to the linker's addresses: 0, except in a PIE or a library."""
        pointer = self._image.find_address(self._header_pointer)
        header = self._image.find_address(self._table.offset)
        for origin in memory.list_file_origins():
            relocation = origin + self._header_pointer - pointer
            if memory.read_word(pointer + relocation) == header + relocation:
                return relocation
        raise ProcessReadError("its memory does not match its binary")

    def _describe_call(self, return_address: int) -> Call | None:
        """Return the code that made a call; None if the address is not in this binary's Go code."""
        table, address = self._table, return_address - 1 - self._text
        try:
            function = table.find_function(address)
            calls = list(table.list_calls(function, address, self._function_data))
            frame_bytes = table.read_frame_bytes(function, address)
        except DAMAGE_ERRORS:
            return None
        name = table.read_name(function.name)
        return Call(
            name,
            frame_bytes,
            max(0, function.argument_bytes),  # assembly functions may not say
            tuple(frame for frame, kind in calls if kind != self._wrapper_kind),
            is_plumbing=bool(_PLUMBING.search(name)),
            is_application=self._is_application(name),
        )

    def _find_pointers(self, return_address: int) -> FramePointers:
        address = return_address - 1 - self._text
        try:
            function = self._table.find_function(address)
            return self._table.read_pointers(
                function, address, self._function_data, lists_defers=self._lists_defers
            )
        except DAMAGE_ERRORS:
            return FramePointers((), ())

    def _is_processor_type(self, address: int) -> bool:
        """Return whether this is the type descriptor of runtime.p."""
        return {"runqhead", "mcache"} <= self._image.read_struct(address).keys()

    def _is_application(self, function: str) -> bool:
        # The standard library's paths have no domain, but neither has a module named `orders`.
        root, slash, _ = function.partition("/")
        root = root if slash else root.partition(".")[0]
        return ("." in root or root in self._own_roots) and not _PLUMBING.search(function)

    def select_own_frames(self, calls: Sequence[Call]) -> tuple[Frame, ...]:
        """Return the calls in the program's own source, or else those in its dependencies."""
        frames = [
            frame for call in calls for frame in call.frames if self._is_application(frame.function)
        ]
        return tuple(filter(self._is_own, frames)) or tuple(frames)

    def _is_own(self, frame: Frame) -> bool:
        # After `go install module@version`, the main module's directory has a version too.
        return not DEPENDENCY.search(frame.directory) or bool(re.match(self._main, frame.function))

    def is_dependency(self, calls: Sequence[Call]) -> bool:
        """Return whether a stack has only other modules' code, in a program that has its own."""
        frames = self.select_own_frames(calls)
        return bool(frames) and not self._is_own(frames[0]) and self._has_own_code

    @cached_property
    def _has_own_code(self) -> bool:
        """Whether the main module is more than a `main` that calls a dependency."""
        return self._table.has_name(rf"(?!main\.(?:main|init)\b){self._main}".encode())
