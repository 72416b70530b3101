"""Reads the file that a Go program was loaded from: whether it is Go, its build, and its types."""

import mmap
import os
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import BinaryIO, NamedTuple

from lockdoctor.processes.local.words import find_all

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

DAMAGE_ERRORS = (struct.error, IndexError, OverflowError, ValueError)
"""What following an offset in a damaged file can raise."""

_GO_SECTIONS = frozenset({b".go.buildinfo", b".gopclntab", b".note.go.buildid"})
"""Go's linker writes these ELF sections into every binary, and stripping keeps them."""

# The header that `go version` reads, since Go 1.18: 32 bytes, and then the version after its
# length. Source: debug/buildinfo.
_BUILD_MAGIC = b"\xff Go buildinf:\x08\x02"
_BUILD_HEADER = struct.Struct("32x128p")
_AMD64 = b"\x3e\0"
"""EM_X86_64, at offset 18 of the ELF header."""

_SEGMENT = struct.Struct("<I4xQQ8xQ16x")
"""The type, file offset, address and size in a program header of ELF64."""

_STRUCT_FIELD = struct.Struct("<QQQ")
"""The name's address, the type's, and the offset in a StructField. Source: internal/abi/type.go."""

_STRUCT_TYPE = struct.Struct("<23xB32xQ")
"""The kind, and the address of the first field, in a StructType."""
_KIND_MASK, _STRUCT_KIND = 0x1F, 25
_TYPE_NAME_OFFSET = 40
"""Where a type has its name, as a distance from the first type."""

_MODULE = re.compile(rb"\n(?:mod|dep)\t([^\t\n]+)\t")
"""A module in the text that `go version -m` prints, which follows the version."""

_MAX_FIELDS = 200
_MAX_BUILD_INFO_BYTES = 1 << 18


class GoBuild(NamedTuple):
    """How a 64-bit Go binary was built."""

    minor_version: int
    """27 for Go 1.27; 0 if the binary does not say."""
    experiments: frozenset[str]
    """The GOEXPERIMENT settings that differ from that version's defaults."""
    is_amd64: bool
    modules: tuple[str, ...]
    """The paths of the main module and of its dependencies."""


class Field(NamedTuple):
    """Where a struct has one of its fields."""

    offset: int
    size_bytes: int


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
    with map_file(file) as data:
        return data.find(name) >= 0


def read_build(file: BinaryIO) -> GoBuild:
    """Return the Go version, the experiments and the architecture of a 64-bit Go binary."""
    with map_file(file) as data:
        is_amd64 = data[18:20] == _AMD64
        start = data.rfind(_BUILD_MAGIC)
        header = data[start : start + _BUILD_HEADER.size] if start >= 0 else b""
        modules = _MODULE.findall(data[start : start + _MAX_BUILD_INFO_BYTES])
    (text,) = _BUILD_HEADER.unpack(header.ljust(_BUILD_HEADER.size, b"\0"))
    # As in "go1.27.5", "go1.24.1 X:noswissmap" and "go1.27.5-X:nogreenteagc,mapsplitgroup".
    version, _, experiments = text.decode(errors="replace").partition("X:")
    minor = re.search(r"go1\.([0-9]+)", version)
    names = frozenset(filter(None, experiments.split(",")))
    return GoBuild(
        int(minor[1]) if minor else 0,
        names,
        is_amd64,
        tuple(path.decode(errors="replace") for path in modules),
    )


def map_file(file: BinaryIO) -> mmap.mmap:
    """Map a file for reading. The map outlives the open file."""
    return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


class GoImage:
    """
    The part of a 64-bit Go binary that is loaded, at the addresses that the linker gave it.

    A damaged file raises one of DAMAGE_ERRORS.
    """

    def __init__(self, file: BinaryIO) -> None:
        self.data = map_file(file)
        table, count = struct.unpack_from("<32xQ16xH", self.data)
        headers = (_SEGMENT.unpack_from(self.data, table + n * _SEGMENT.size) for n in range(count))
        self._segments = [header[1:] for header in headers if header[0] == 1]  # PT_LOAD
        self.loaded = range(max((start + size for start, _, size in self._segments), default=0))
        """The file offsets without the debug data, which can be most of the file."""

    def find_offset(self, address: int) -> int:
        """Return the file offset of an address, or raise IndexError."""
        for start, first_address, size in self._segments:
            if 0 <= address - first_address < size:
                return int(start + address - first_address)
        raise IndexError(address)

    def find_address(self, offset: int) -> int:
        """Return the address of a file offset, or raise IndexError."""
        for start, first_address, size in self._segments:
            if 0 <= offset - start < size:
                return int(first_address + offset - start)
        raise IndexError(offset)

    def find_pointers(self, offset: int, within: range) -> Iterator[int]:
        """Yield the file offset of each pointer to a file offset."""
        pointer = struct.pack("<Q", self.find_address(offset))
        # The search skips ahead by a text's last byte, and zeros are everywhere.
        found = find_all(self.data, pointer.rstrip(b"\0"), within)
        return (at for at in found if self.data[at : at + len(pointer)] == pointer)

    def list_structs(self, field_name: str, within: range) -> Iterator[dict[str, Field]]:
        """
        Yield the fields, by name, of each struct that has a given unexported field.

        The collector and reflection need these type descriptors, so stripping keeps them.
        """
        # A name is a byte of flags, its length and its text.
        name = bytes([0, len(field_name)]) + field_name.encode()
        for name_at in find_all(self.data, name, within):
            for at in self.find_pointers(name_at, within):
                step = _STRUCT_FIELD.size
                fields = dict(self._read_fields(at - step, -step))
                fields.update(self._read_fields(at, step))
                # The relocations of a PIE have the same pointers, but none has the offset 0.
                if field_name in fields and not min(fields.values()).offset:
                    yield fields

    def find_named(self, name: str, types: range) -> Iterator[tuple[dict[str, Field], int]]:
        """Yield the fields and the size of each struct with a name, such as `clientv3.Op`."""
        # A type shares its name with the pointer to it, after a byte of flags.
        text = f"{len(name) + 1:c}*{name}".encode()
        for name_at in find_all(self.data, text, types):
            for at in find_all(self.data, struct.pack("<I", name_at - 1 - types.start), types):
                if fields := self.read_struct(self.find_address(at) - _TYPE_NAME_OFFSET):
                    yield fields, struct.unpack_from("<Q", self.data, at - _TYPE_NAME_OFFSET)[0]

    def read_struct(self, type_address: int) -> dict[str, Field]:
        """Return the fields of a struct, given its type descriptor; none for other types."""
        with suppress(*DAMAGE_ERRORS):
            kind, first = _STRUCT_TYPE.unpack_from(self.data, self.find_offset(type_address))
            if kind & _KIND_MASK == _STRUCT_KIND:
                return dict(self._read_fields(self.find_offset(first), _STRUCT_FIELD.size))
        return {}

    def _read_fields(self, at: int, step: int) -> Iterator[tuple[str, Field]]:
        """Yield fields up to the end of their array. Its neighbors are not pairs of pointers."""
        with suppress(*DAMAGE_ERRORS):
            for _ in range(_MAX_FIELDS):
                name, kind, offset = _STRUCT_FIELD.unpack_from(self.data, at)
                if not name or not kind or offset >> 32:
                    return
                name_at, kind_at = self.find_offset(name), self.find_offset(kind)
                text = self.data[name_at + 2 : name_at + 2 + self.data[name_at + 1]]
                (size_bytes,) = struct.unpack_from("<Q", self.data, kind_at)
                yield text.decode(errors="replace"), Field(offset, size_bytes)
                at += step
