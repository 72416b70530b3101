"""Reads the file that a Go program was loaded from: whether it is Go, and what it contains."""

import mmap
import os
import re
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import BinaryIO, NamedTuple

from lockdoctor.core.evidence.process_data import Frame

ETCD_CLIENT = b".(*lessor).recvKeepAliveLoop\0"
"""A function of etcd's Go client. Names survive stripping, because tracebacks need them."""

GRPC_PROXY = b"/proxy/grpcproxy.(*leaseProxyStream).keepAliveLoop\0"
"""The function with which `etcd grpc-proxy` keeps the leases of its clients alive."""

ETCD_SERVER = b"/v3rpc.(*LeaseServer).leaseKeepAlive\0"
"""The function with which a member, also an embedded one, answers keepalives."""

PPROF_HANDLER = b"\0net/http/pprof.Index\0"
"""The handler of /debug/pprof/, which is in every program that imports its package."""

BUCKET_MAP = b"\0runtime.evacuate_fast64\0"
"""A function of the maps that Go had before its Swiss tables, for keys of 8 bytes."""

_GO_SECTIONS = frozenset({b".go.buildinfo", b".gopclntab", b".note.go.buildid"})
"""Go's linker writes these ELF sections into every binary, and stripping keeps them."""

# The function table of Go 1.20 and later. Source: pcHeader in Go's runtime/symtab.go, and _func in
# runtime/runtime2.go.
_TABLE_MAGIC = b"\xf1\xff\xff\xff\0\0"
_TABLE_HEADER = struct.Struct("<7xBQ16x5Q")
_FUNCTION_INDEX = struct.Struct("<II")
_FUNCTION = struct.Struct("<4xi12xI8xIi")
_MAX_FUNCTIONS = 2_000_000
_STRING = re.compile(rb"[^\0]{0,4096}")

# The header that `go version` reads, since Go 1.18: 32 bytes, and then the version after its
# length. Source: debug/buildinfo.
_BUILD_MAGIC = b"\xff Go buildinf:\x08\x02"
_BUILD_HEADER = struct.Struct("32x128p")
_AMD64 = b"\x3e\0"
"""EM_X86_64, at offset 18 of the ELF header."""

_SEGMENT = struct.Struct("<I4xQQ8xQ16x")
"""The type, file offset, address and size in a program header of ELF64."""

_STRUCT_FIELD = struct.Struct("<Q8xQ")
"""The address of the name, and the offset, in a StructField. Source: Go's internal/abi/type.go."""


class GoBuild(NamedTuple):
    """How a 64-bit Go binary was built."""

    minor_version: int
    """27 for Go 1.27; 0 if the binary does not say."""
    experiments: frozenset[str]
    """The GOEXPERIMENT settings that differ from that version's defaults."""
    is_amd64: bool


class _FunctionTable(NamedTuple):
    """The size of a function table, and the file offsets of its parts."""

    function_count: int
    names: int
    units: int
    files: int
    values: int
    functions: int


def read_word_size(file: BinaryIO) -> int | None:
    """Return the pointer size of a Go executable or library, 4 or 8; None for any other file."""
    header = os.pread(file.fileno(), 64, 0)
    if header[:4] != b"\x7fELF" or len(header) < 64:  # noqa: PLR2004 - the ELF64 header
        return None
    is_64_bit = header[4] == 2  # noqa: PLR2004 - ELFCLASS64
    table, entry_size, names_index = struct.unpack_from(
        "=40xQ10xH2xH" if is_64_bit else "=32xI10xH2xH", header
    )
    try:
        entry = os.pread(file.fileno(), 64, table + names_index * entry_size)
        offset, size = struct.unpack_from("=24xQQ" if is_64_bit else "=16xII", entry)
        names = os.pread(file.fileno(), min(size, 1 << 16), offset).split(b"\0")
    except struct.error, OverflowError, OSError:
        return None
    return None if _GO_SECTIONS.isdisjoint(names) else 8 if is_64_bit else 4


def has_function(file: BinaryIO, name: bytes) -> bool:
    """Return whether a Go binary contains a function, such as ETCD_CLIENT."""
    with _mapped(file) as data:
        return data.find(name) >= 0


def read_build(file: BinaryIO) -> GoBuild:
    """Return the Go version, the experiments and the architecture of a 64-bit Go binary."""
    with _mapped(file) as data:
        is_amd64 = data[18:20] == _AMD64
        start = data.rfind(_BUILD_MAGIC)
        header = data[start : start + _BUILD_HEADER.size] if start >= 0 else b""
    (text,) = _BUILD_HEADER.unpack(header.ljust(_BUILD_HEADER.size, b"\0"))
    # As in "go1.27.5", "go1.24.1 X:noswissmap" and "go1.27.5-X:nogreenteagc,mapsplitgroup".
    version, _, experiments = text.decode(errors="replace").partition("X:")
    minor = re.search(r"go1\.([0-9]+)", version)
    names = frozenset(filter(None, experiments.split(",")))
    return GoBuild(int(minor[1]) if minor else 0, names, is_amd64)


def list_functions(file: BinaryIO) -> list[Frame]:
    """Return each function of a 64-bit Go binary at its first line; nothing before Go 1.20."""
    return _search_function_table(file, _read_functions)


def find_function_offsets(file: BinaryIO, name: bytes) -> list[int]:
    """
    Return where some functions start, counted from the first function of a 64-bit Go binary.

    Args:
        name: The end of their names, with a zero byte after it. A zero byte before it makes it the
            whole name.
    """

    def find(data: mmap.mmap, table: _FunctionTable) -> Iterator[int]:
        wanted = {
            data.rfind(b"\0", table.names, found + 1) + 1 - table.names
            for found in _find_all(data, name, table.names, table.units)
        }
        for start, record in _list_records(data, table):
            if _FUNCTION.unpack_from(data, record)[0] in wanted:
                yield start

    return _search_function_table(file, find)


def list_struct_fields(file: BinaryIO, first_name: str, count: int) -> list[dict[str, int]]:
    """
    Return the offsets, by name, of the first fields of the structs in a 64-bit Go binary.

    The result has each struct that starts with the unexported field `first_name`. Reflection needs
    these names, so stripping keeps them. A struct with under `count` fields gets junk for the rest.
    """
    structs = []
    with _mapped(file) as data, suppress(struct.error, IndexError, OverflowError):
        # A name is a byte of flags, its length and its text.
        for name_at in _find_all(data, bytes([0, len(first_name)]) + first_name.encode()):
            if (address := _find_address(data, name_at)) is None:
                continue
            for first in _find_all(data, struct.pack("<Q", address)):
                fields: dict[str, int] = {}
                for index in range(count):
                    name, offset = _STRUCT_FIELD.unpack_from(
                        data, first + index * _STRUCT_FIELD.size
                    )
                    if 0 <= (at := name - address + name_at) < len(data) - 1:
                        text = data[at + 2 : at + 2 + data[at + 1]].decode(errors="replace")
                        fields.setdefault(text, offset)
                if fields[first_name] == 0:
                    structs.append(fields)
    return structs


def _find_address(data: mmap.mmap, file_offset: int) -> int | None:
    """Return the address that the linker gave to a byte of the file; None if it is not loaded."""
    table, count = struct.unpack_from("<32xQ16xH", data)
    for index in range(count):
        kind, start, address, size = _SEGMENT.unpack_from(data, table + index * _SEGMENT.size)
        if kind == 1 and start <= file_offset < start + size:  # PT_LOAD
            return int(address + file_offset - start)
    return None


def _find_all(
    data: mmap.mmap, text: bytes, start: int = 0, end: int = sys.maxsize
) -> Iterator[int]:
    while (start := data.find(text, start, end)) >= 0:
        yield start
        start += 1


def _search_function_table[T](
    file: BinaryIO, search: Callable[[mmap.mmap, _FunctionTable], Iterator[T]]
) -> list[T]:
    with _mapped(file) as data:
        # With an external linker the table has no section of its own, so it is found by its magic.
        for start in _find_all(data, _TABLE_MAGIC):
            # The same bytes can be a constant in some code.
            with suppress(struct.error, IndexError, OverflowError):
                word_size, count, *offsets = _TABLE_HEADER.unpack_from(data, start)
                if word_size == 8 and count <= _MAX_FUNCTIONS and offsets == sorted(set(offsets)):  # noqa: PLR2004 - 64 bits
                    table = _FunctionTable(count, *(start + offset for offset in offsets))
                    if found := list(search(data, table)):
                        return found
    return []


def _mapped(file: BinaryIO) -> mmap.mmap:
    return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def _list_records(data: mmap.mmap, table: _FunctionTable) -> Iterator[tuple[int, int]]:
    """Yield where each function's code starts, and the file offset of its _func."""
    index = data[table.functions : table.functions + table.function_count * _FUNCTION_INDEX.size]
    for start, offset in _FUNCTION_INDEX.iter_unpack(index):
        yield start, table.functions + offset


def _read_functions(data: mmap.mmap, table: _FunctionTable) -> Iterator[Frame]:
    for _, record in _list_records(data, table):
        name, file_values, unit, line = _FUNCTION.unpack_from(data, record)
        if not file_values:  # a function that the linker made
            continue
        file_number = _read_first_value(data, table.values + file_values)
        (path,) = struct.unpack_from("<I", data, table.units + 4 * (unit + file_number))
        directory, _, file_name = _read_string(data, table.files + path).rpartition("/")
        yield Frame(_read_string(data, table.names + name), f"{file_name}:{line}", directory)


def _read_first_value(data: mmap.mmap, offset: int) -> int:
    """Decode the first entry of a table of values by address: a zigzag varint, added to -1."""
    number = 0
    for shift in range(0, 35, 7):
        byte = data[offset + shift // 7]
        number |= (byte & 0x7F) << shift
        if not byte >> 7:
            break
    return (number >> 1 ^ -(number & 1)) - 1


def _read_string(data: mmap.mmap, offset: int) -> str:
    match = _STRING.match(data, offset)
    return match[0].decode(errors="replace") if match else ""
