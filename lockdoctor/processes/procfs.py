"""Identifies local processes and their TCP connections through Linux's /proc."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
import struct
import sys
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple, TypeAlias

from lockdoctor.evidence.process_data import LocalProcess

PROC = Path("/proc")

IpAddress: TypeAlias = ipaddress.IPv4Address | ipaddress.IPv6Address

_ESTABLISHED, _LISTEN = "01", "0A"

_CONTAINER = re.compile(r"[/:-]([0-9a-f]{12})[0-9a-f]{52}(?![0-9a-f])")
_POD = re.compile(r"pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}|[0-9a-f]{32})\b")
_UNIT = re.compile(r"/([^/\n]+\.service)(?:/(?![^\n]*\.(?:service|scope)$)[^\n]*)?$", re.MULTILINE)


class Socket(NamedTuple):
    """One end of a TCP connection."""

    ip: IpAddress
    port: int


class TcpRow(NamedTuple):
    """A line of /proc/PID/net/tcp or tcp6."""

    local: Socket
    remote: Socket
    state: str
    inode: int


class ConnectedProcesses(NamedTuple):
    """The processes that are connected to a set of endpoints, and what could not be inspected."""

    pids: tuple[int, ...]
    hidden_count: int
    """The number of processes whose open files this user may not list."""
    unowned_count: int
    """The number of connections to the endpoints that belong to no visible process."""


def find_connected(
    endpoints: Collection[Socket], pids: Collection[int] | None = None
) -> ConnectedProcesses:
    """
    Find the processes, in any network namespace, with a connection to one of the endpoints.

    Args:
        pids: The processes to consider; by default, all. lockdoctor itself is never included.
    """
    own_rows = list(_read_tcp_rows(PROC / "self"))
    own_endpoints = with_aliases(endpoints, own_rows)
    # In another network namespace, a loopback address is another server.
    routable_endpoints = {endpoint for endpoint in own_endpoints if not endpoint.ip.is_loopback}
    own_namespace = _network_namespace(PROC / "self")
    inodes = {own_namespace: _connection_inodes(own_rows, own_endpoints)}
    owned = _socket_inodes(PROC / "self")
    connected, hidden = [], 0
    for pid in _all_pids() if pids is None else pids:
        directory = PROC / str(pid)
        try:
            namespace = _network_namespace(directory)
            if namespace not in inodes:
                inodes[namespace] = _connection_inodes(
                    _read_tcp_rows(directory), routable_endpoints
                )
            if pid == os.getpid() or not inodes[namespace]:
                continue
            if sockets := inodes[namespace] & _socket_inodes(directory):
                connected.append(pid)
                owned |= sockets
        except PermissionError:
            hidden += 1
        except OSError:
            continue  # it exited
    return ConnectedProcesses(tuple(connected), hidden, len(inodes[own_namespace] - owned))


def with_aliases(endpoints: Collection[Socket], rows: Collection[TcpRow]) -> set[Socket]:
    """
    Add the other addresses at which clients reach a local endpoint.

    A server that listens on 0.0.0.0 is 127.0.0.1 to lockdoctor, and the address of a bridge to a
    container. Its accepted connections show which addresses are in use.
    """
    wildcard = {
        row.local.port for row in rows if row.state == _LISTEN and row.local.ip.is_unspecified
    }
    accepted = {
        row.local for row in rows if row.state == _ESTABLISHED and row.local.port in wildcard
    }
    local_ports = {
        endpoint.port for endpoint in endpoints if endpoint in accepted or endpoint.ip.is_loopback
    }
    return {*endpoints, *(socket for socket in accepted if socket.port in local_ports)}


def parse_tcp_row(line: str) -> TcpRow:
    """Parse a line of /proc/net/tcp or tcp6."""
    fields = line.split()
    return TcpRow(_parse_socket(fields[1]), _parse_socket(fields[2]), fields[3], int(fields[9]))


def normalize_ip(ip: IpAddress) -> IpAddress:
    """Return an IPv4-mapped address, which Java's sockets use, as plain IPv4."""
    return (ip.ipv4_mapped or ip) if isinstance(ip, ipaddress.IPv6Address) else ip


def identify(pid: int) -> LocalProcess:
    """
    Return the program, user and container of a process. Its arguments are never read.

    Raises:
        OSError: The process is gone, or hidden from this user.
    """
    directory = PROC / str(pid)
    status = _read_text(directory / "status")
    fields = dict(line.partition(":\t")[::2] for line in status.split("\n"))
    program = fields["Name"]  # truncated to 15 bytes, but readable by everyone
    with contextlib.suppress(OSError):
        program = (directory / "exe").readlink().name.removesuffix(" (deleted)")
    container, pod, unit = parse_cgroup(_read_text(directory / "cgroup"))
    user = _user_name(int(fields["Uid"].split()[1]))
    return LocalProcess(
        pid=pid, program=program, user=user, container=container, pod=pod, unit=unit
    )


def parse_cgroup(text: str) -> tuple[str | None, str | None, str | None]:
    """Return the container ID, pod UID and systemd service in /proc/PID/cgroup, each or None."""
    containers, pod, unit = _CONTAINER.findall(text), _POD.search(text), _UNIT.search(text)
    return (
        containers[-1] if containers else None,  # the innermost, if containers are nested
        pod[1].replace("_", "-") if pod else None,
        unit[1] if unit and not containers else None,  # for a container, it is the runtime's
    )


def go_word_size(pid: int) -> int | None:
    """
    Return the pointer size of a Go program, 4 or 8, or None for any other program.

    Go's linker writes these ELF sections into every binary, and stripping keeps them.

    Raises:
        OSError: The executable cannot be read.
    """
    with (PROC / str(pid) / "exe").open("rb", buffering=0) as executable:
        header = executable.read(64)
        if header[:4] != b"\x7fELF" or len(header) < 64:  # noqa: PLR2004 - the ELF64 header
            return None
        is_64_bit = header[4] == 2  # noqa: PLR2004 - ELFCLASS64
        table, entry_size, names_index = struct.unpack_from(
            "=40xQ10xH2xH" if is_64_bit else "=32xI10xH2xH", header
        )
        try:
            entry = os.pread(executable.fileno(), 64, table + names_index * entry_size)
            offset, size = struct.unpack_from("=24xQQ" if is_64_bit else "=16xII", entry)
            names = os.pread(executable.fileno(), min(size, 1 << 16), offset).split(b"\0")
        except (struct.error, OverflowError):
            return None
    is_go = not {b".go.buildinfo", b".gopclntab", b".note.go.buildid"}.isdisjoint(names)
    return (8 if is_64_bit else 4) if is_go else None


def _all_pids() -> list[int]:
    return sorted(int(entry.name) for entry in PROC.iterdir() if entry.name.isdecimal())


def _network_namespace(directory: Path) -> Path:
    """Return an identifier for the network namespace of the process with this /proc directory."""
    return (directory / "ns" / "net").readlink()


def _read_tcp_rows(directory: Path) -> Iterator[TcpRow]:
    for name in ("tcp", "tcp6"):
        # tcp6 is missing if IPv6 is disabled.
        with contextlib.suppress(FileNotFoundError), (directory / "net" / name).open() as table:
            next(table, None)
            yield from map(parse_tcp_row, table)


def _connection_inodes(rows: Iterable[TcpRow], endpoints: Collection[Socket]) -> set[int]:
    """Return the socket inodes of the established connections to any of the endpoints."""
    return {row.inode for row in rows if row.state == _ESTABLISHED and row.remote in endpoints}


def _socket_inodes(directory: Path) -> set[int]:
    """Return the inodes of the sockets that the process with this /proc directory has open."""
    inodes = set()
    for descriptor in (directory / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed meanwhile
            if socket := re.fullmatch(r"socket:\[(\d+)\]", str(descriptor.readlink())):
                inodes.add(int(socket[1]))
    return inodes


def _parse_socket(text: str) -> Socket:
    """Parse `0100007F:094B`: the kernel prints an address as 32-bit words in host byte order."""
    address, _, port = text.partition(":")
    return Socket(_parse_ip(address), int(port, 16))


@lru_cache(maxsize=4096)
def _parse_ip(digits: str) -> IpAddress:
    words = (int(digits[offset : offset + 8], 16) for offset in range(0, len(digits), 8))
    return normalize_ip(
        ipaddress.ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    )


def _read_text(file: Path) -> str:
    return os.fsdecode(file.read_bytes())


def _user_name(uid: int) -> str:
    import pwd  # noqa: PLC0415  # not on every platform

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
