"""Reads the file that a Go program was loaded from: whether it is Go, and what it contains."""

import mmap
import os
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import BinaryIO

from lockdoctor.core.evidence.process_data import Frame

ETCD_CLIENT = b".(*lessor).recvKeepAliveLoop\0"
"""A function of etcd's Go client. Names survive stripping, because tracebacks need them."""

GRPC_PROXY = b"/proxy/grpcproxy.(*leaseProxyStream).keepAliveLoop\0"
"""The function with which `etcd grpc-proxy` keeps the leases of its clients alive."""

ETCD_SERVER = b"/v3rpc.(*LeaseServer).leaseKeepAlive\0"
"""The function with which a member, also an embedded one, answers keepalives."""

PPROF_HANDLER = b"\0net/http/pprof.Index\0"
"""The handler of /debug/pprof/, which is in every program that imports its package."""

_GO_SECTIONS = frozenset({b".go.buildinfo", b".gopclntab", b".note.go.buildid"})
"""Go's linker writes these ELF sections into every binary, and stripping keeps them."""

# The function table of Go 1.20 and later. Source: pcHeader in Go's runtime/symtab.go, and _func in
# runtime/runtime2.go.
_TABLE_MAGIC = b"\xf1\xff\xff\xff\0\0"
_TABLE_HEADER = struct.Struct("<7xBQ16x5Q")
_FUNCTION_INDEX = struct.Struct("<4xI")
_FUNCTION = struct.Struct("<4xi12xI8xIi")
_MAX_FUNCTIONS = 2_000_000
_STRING = re.compile(rb"[^\0]{0,4096}")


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


def list_functions(file: BinaryIO) -> list[Frame]:
    """Return each function of a 64-bit Go binary at its first line; nothing before Go 1.20."""
    with _mapped(file) as data:
        # With an external linker the table has no section of its own, so it is found by its magic.
        start = -1
        while (start := data.find(_TABLE_MAGIC, start + 1)) >= 0:
            # The same bytes can be a constant in some code.
            with suppress(struct.error, IndexError, OverflowError):
                if functions := list(_read_table(data, start)):
                    return functions
    return []


def _mapped(file: BinaryIO) -> mmap.mmap:
    return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def _read_table(data: mmap.mmap, start: int) -> Iterator[Frame]:
    word_size, function_count, *offsets = _TABLE_HEADER.unpack_from(data, start)
    if word_size != 8 or function_count > _MAX_FUNCTIONS or offsets != sorted(set(offsets)):  # noqa: PLR2004 - 64 bits
        return
    names, units, files, values, functions = (start + offset for offset in offsets)
    for index in range(function_count):
        (offset,) = _FUNCTION_INDEX.unpack_from(data, functions + index * _FUNCTION_INDEX.size)
        name, file_values, unit, line = _FUNCTION.unpack_from(data, functions + offset)
        if not file_values:  # a function that the linker made
            continue
        file_number = _read_first_value(data, values + file_values)
        (path,) = struct.unpack_from("<I", data, units + 4 * (unit + file_number))
        directory, _, file_name = _read_string(data, files + path).rpartition("/")
        yield Frame(_read_string(data, names + name), f"{file_name}:{line}", directory)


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
