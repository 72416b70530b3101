"""
Reads a Go binary's function table: the name, the source line and the stack frame at each address.

Tracebacks and the collector need this table, so stripping keeps it. Its format is the same since Go
1.20. Source: pcHeader and pcvalue in runtime/symtab.go, and _func in runtime/runtime2.go.
"""

import re
import struct
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import BinaryIO, NamedTuple, Self

from lockdoctor.core.evidence.go_names import TYPE_ARGUMENTS
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.processes.local.go.binary import DAMAGE_ERRORS, GoImage
from lockdoctor.processes.local.words import WORD_BYTES, find_all

_TABLE_MAGIC = b"\xf1\xff\xff\xff\0\0"
_TABLE_HEADER = struct.Struct("<7xBQ16x5Q")
_FUNCTION = struct.Struct("<Iii4xIIIIIiB2xB")
_INLINED_CALL = struct.Struct("<B3xii4x")
"""The kind, the name and the caller's address in an inlinedCall. Source: runtime/symtabinl.go."""
_STACK_OBJECT = struct.Struct("<ii8x")
"""The offset and size in a stackObjectRecord. Source: runtime/stack.go."""
_STRING = re.compile(rb"[^\0]{0,4096}")
_MAX_FUNCTIONS = 2_000_000
_MAX_INLINING_DEPTH = 100

# A function's further tables, by index. Source: internal/abi/symtab.go.
_POINTER_MAP_INDEXES, _INLINING_INDEXES = 1, 2
_ARGUMENT_MAPS, _LOCAL_MAPS, _STACK_OBJECTS, _INLINED_CALLS, _OPEN_DEFERS = range(5)
_MAX_OPEN_DEFERS = 8
_NO_DATA = 0xFFFF_FFFF


class Function(NamedTuple):
    """A runtime._func. Addresses in the code count from the first function."""

    record: int
    """Its file offset."""
    start: int
    name: int
    argument_bytes: int
    frame_sizes: int
    files: int
    lines: int
    table_count: int
    unit: int
    first_line: int
    kind: int
    data_count: int


class FramePointers(NamedTuple):
    """Where a frame has pointers during one call, in bytes from its stack pointer."""

    slots: tuple[int, ...]
    """The variables and arguments that the function will still use."""
    objects: tuple[range, ...]
    """The variables whose address is taken. Such a one is live if a live pointer leads to it."""
    deferred: tuple[int, ...] = ()
    """The slots that can have the closure of a `defer` statement, in their order."""
    deferred_bits: int = 0
    """The byte that has a bit for each of those calls that is pending."""


class FunctionTable:
    """The function table of a 64-bit Go binary. A damaged one raises one of DAMAGE_ERRORS."""

    def __init__(self, image: GoImage, offset: int) -> None:
        self.offset, self._data = offset, image.data
        word_size, count, *parts = _TABLE_HEADER.unpack_from(image.data, offset)
        if word_size != WORD_BYTES or not 0 < count <= _MAX_FUNCTIONS or parts != sorted({*parts}):
            raise ValueError("not a function table")
        self.names, self._units, self._files, self._values, self._functions = (
            offset + part for part in parts
        )
        # Pairs of a function's start and its record, and then the end of the last function.
        index = struct.unpack_from(f"<{2 * count + 1}I", image.data, self._functions)
        self._starts, self._records = index[::2], index[1::2]

    @classmethod
    def find(cls, image: GoImage) -> Self | None:
        """Return the table, which has no section of its own if an external linker was used."""
        for offset in find_all(image.data, _TABLE_MAGIC, image.loaded):
            with suppress(*DAMAGE_ERRORS):  # the same bytes can be a constant in some code
                return cls(image, offset)
        return None

    def __iter__(self) -> Iterator[Function]:
        return map(self._read_function, self._records)

    def find_function(self, address: int) -> Function:
        """Return the function that contains an address, or raise IndexError."""
        if address < 0:
            raise IndexError(address)
        return self._read_function(self._records[bisect_right(self._starts, address) - 1])

    def read_name(self, offset: int) -> str:
        """Return a function's name as Go prints it, which is without its type arguments."""
        return TYPE_ARGUMENTS.sub("[...]", self._read_string(self.names + offset))

    def has_name(self, pattern: bytes) -> bool:
        """Return whether the start of any function's name matches a regular expression."""
        return bool(re.compile(b"\0" + pattern).search(self._data, self.names, self._units))

    def list_names(self) -> list[str]:
        """Return the name of every function, also of those that are only inlined."""
        return self._data[self.names : self._units].decode(errors="replace").split("\0")

    def read_frame_bytes(self, function: Function, address: int) -> int:
        """Return the size of a function's frame at an address, without the return address."""
        return self._read_value(function, function.frame_sizes, address)

    def read_frame(self, function: Function, address: int, name: int, line: int) -> Frame:
        """Return a call, given the offset of its function's name."""
        file_number = self._read_value(function, function.files, address)
        path = self._read_number(self._units + 4 * (function.unit + file_number))
        directory, _, file_name = self._read_string(self._files + path).rpartition("/")
        return Frame(self.read_name(name), f"{file_name}:{line}", directory)

    def list_calls(
        self, function: Function, address: int, data: int
    ) -> Iterator[tuple[Frame, int]]:
        """
        Yield the calls in the source at an address, inlined ones first, with each function's kind.

        Args:
            data: The file offset of the functions' further data, which only the moduledata knows.
        """
        tree = self._find_data(function, _INLINED_CALLS, data)
        for _ in range(_MAX_INLINING_DEPTH):
            line = self._read_value(function, function.lines, address)
            index = self._read_index(function, _INLINING_INDEXES, address)
            if tree is None or index < 0:
                yield self.read_frame(function, address, function.name, line), function.kind
                return
            at = tree + index * _INLINED_CALL.size
            kind, name, caller = _INLINED_CALL.unpack_from(self._data, at)
            yield self.read_frame(function, address, name, line), kind
            address = function.start + caller

    def read_pointers(
        self, function: Function, address: int, data: int, *, lists_defers: bool
    ) -> FramePointers:
        """
        Return the pointers of a frame at a call, like getStackMap in runtime/stkframe.go.

        Args:
            lists_defers: Whether the binary has each deferred call's slot, and not only the first.
        """
        frame_bytes = self.read_frame_bytes(function, address)
        # Variables end under the saved frame pointer, and arguments start over the return address.
        variables_end, arguments = frame_bytes - WORD_BYTES, frame_bytes + WORD_BYTES
        index = max(0, self._read_index(function, _POINTER_MAP_INDEXES, address))
        slots, objects = list[int](), list[range]()
        for which in (_LOCAL_MAPS, _ARGUMENT_MAPS) if frame_bytes else (_ARGUMENT_MAPS,):
            if (at := self._find_data(function, which, data)) is not None:
                bit_count = self._read_number(at + 4)
                size = (bit_count + 7) // 8
                start = at + 8 + index * size
                bits = int.from_bytes(self._data[start : start + size], "little")
                is_local = which == _LOCAL_MAPS
                first = variables_end - bit_count * WORD_BYTES if is_local else arguments
                slots += (first + n * WORD_BYTES for n in range(bit_count) if bits >> n & 1)
        if (at := self._find_data(function, _STACK_OBJECTS, data)) is not None:
            for n in range(self._read_number(at)):
                record = at + WORD_BYTES + n * _STACK_OBJECT.size
                offset, size = _STACK_OBJECT.unpack_from(self._data, record)
                start = offset + (variables_end if offset < 0 else arguments)
                objects.append(range(start, start + size))
        if (at := self._find_data(function, _OPEN_DEFERS, data)) is None:
            return FramePointers(tuple(slots), tuple(objects))
        # Source: initOpenCodedDefers in runtime/panic.go, and runOpenDeferFrame in Go 1.21's.
        numbers = self._read_varints(at)
        bits, second = islice(numbers, 2)
        distances = range(second, second - _MAX_OPEN_DEFERS * WORD_BYTES, -WORD_BYTES)
        listed = [*islice(numbers, min(second, _MAX_OPEN_DEFERS))][::-1] if lists_defers else ()
        deferred = tuple(variables_end - distance for distance in listed or distances)
        return FramePointers(tuple(slots), tuple(objects), deferred, variables_end - bits)

    def _read_function(self, record: int) -> Function:
        at = self._functions + record
        return Function(at, *_FUNCTION.unpack_from(self._data, at))

    def _find_data(self, function: Function, which: int, data: int) -> int | None:
        if which >= function.data_count:
            return None
        offset = self._read_number(
            function.record + _FUNCTION.size + 4 * (function.table_count + which)
        )
        return None if offset == _NO_DATA else data + offset

    def _read_index(self, function: Function, which: int, address: int) -> int:
        if which >= function.table_count:
            return -1
        table = self._read_number(function.record + _FUNCTION.size + 4 * which)
        return self._read_value(function, table, address)

    def _read_value(self, function: Function, table: int, address: int) -> int:
        """Look up an address in pairs of varints: a zigzag change of the value, and a length."""
        if not table:
            return -1
        value, end = -1, function.start
        numbers = self._read_varints(self._values + table)
        for change, length in zip(numbers, numbers, strict=True):
            value, end = value + (change >> 1 ^ -(change & 1)), end + length
            if address < end:
                return value
            if not change and end > function.start + length:  # only the first may be 0
                break
        raise IndexError(address)

    def _read_varints(self, offset: int) -> Iterator[int]:
        number = shift = 0
        while True:
            byte = self._data[offset]
            number, shift, offset = number | (byte & 0x7F) << shift, shift + 7, offset + 1
            if not byte >> 7:
                yield number
                number = shift = 0

    def _read_number(self, offset: int) -> int:
        return int(struct.unpack_from("<I", self._data, offset)[0])

    def _read_string(self, offset: int) -> str:
        match = _STRING.match(self._data, offset)
        return match[0].decode(errors="replace") if match else ""


def list_functions(file: BinaryIO) -> list[Frame]:
    """
    Return each function of a 64-bit Go binary at its first line; nothing before Go 1.20.

    One that is only inlined has no file or line.
    """
    with suppress(*DAMAGE_ERRORS):
        if table := FunctionTable.find(GoImage(file)):
            placed = [
                table.read_frame(function, function.start, function.name, function.first_line)
                for function in table
                if function.files  # the linker's own functions have none
            ]
            inlined = set(table.list_names()).difference(frame.function for frame in placed)
            return [*placed, *(Frame(name, "") for name in inlined)]
    return []
