"""Identifies local processes and their TCP connections through Linux's /proc."""

import contextlib
import ipaddress
import os
import pwd
import re
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import BinaryIO, NamedTuple

from lockdoctor.core.evidence.process_data import Frame, Listener, LocalProcess
from lockdoctor.processes.local import containers
from lockdoctor.processes.local.connections import Connection, IpAddress, Socket
from lockdoctor.processes.local.go import binary as go_binary
from lockdoctor.processes.local.go.functions import list_functions
from lockdoctor.processes.local.liveness import read_process_id
from lockdoctor.processes.local.logs import find_logs
from lockdoctor.processes.local.script_name import find_script_name, language_of_program
from lockdoctor.runtime.system import PROC

_ESTABLISHED, _LISTEN = "01", "0A"

CAP_SYS_PTRACE = 19
"""The capability's bit. Source: linux/capability.h."""

_CAPABILITIES = re.compile(r"^CapEff:\s*([0-9a-f]+)$", re.MULTILINE)
_CODE_MAPPING = re.compile(r"^0*(\S+) r-xp \S+ \S+ \d+ +/(.+)$", re.MULTILINE)
_CONTAINER = re.compile(r"[/:-]([0-9a-f]{12})[0-9a-f]{52}(?![0-9a-f])")
_POD = re.compile(r"pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}|[0-9a-f]{32})\b")
_UNIT = re.compile(r"/([^/\n]+\.service)(?:/(?![^\n]*\.(?:service|scope)$)[^\n]*)?$", re.MULTILINE)
_QUADLET_UNIT = re.compile(r"/([^/\n]+\.service)/libpod-payload-")
_SYSTEMD_HIERARCHY = re.compile(r"^\d+:name=systemd:(.*)$", re.MULTILINE)
_UNIFIED_HIERARCHY = re.compile(r"^0::(.*)$", re.MULTILINE)


class TcpRow(NamedTuple):
    """A line of /proc/PID/net/tcp or tcp6."""

    local: Socket
    remote: Socket
    state: str
    inode: int


def read_connections(pids: Collection[int] | None = None) -> tuple[list[Connection], int]:
    """
    List the connections of lockdoctor's network namespace, and of those of other processes.

    Args:
        pids: The other processes; by default, all.

    Returns:
        The connections, and the number of processes whose open files this user may not list.
    """
    own_network = _network_namespace(PROC / "self")
    rows = {own_network: list(_read_tcp_rows(PROC / "self"))}
    owners: dict[int, set[int]] = defaultdict(set)
    hidden = 0
    for pid in _all_pids() if pids is None else (os.getpid(), *pids):
        directory = PROC / str(pid)
        try:
            network = _network_namespace(directory)
            if network not in rows:
                rows[network] = list(_read_tcp_rows(directory))
            for inode in _socket_inodes(directory):
                owners[inode].add(pid)
        except PermissionError:
            hidden += 1
        except OSError:
            continue  # it exited
    connections = [
        connection
        for network, table in rows.items()
        for connection in _to_connections(table, owners, network, is_own=network == own_network)
    ]
    return connections, hidden


def _to_connections(
    rows: Collection[TcpRow], owners: Mapping[int, set[int]], network: str, *, is_own: bool
) -> Iterator[Connection]:
    listeners = {row.local for row in rows if row.state == _LISTEN}
    wildcards = {socket.port: socket for socket in listeners if socket.ip.is_unspecified}
    for row in rows:
        if row.state == _ESTABLISHED:
            listener = row.local if row.local in listeners else wildcards.get(row.local.port)
            pids = frozenset(owners.get(row.inode, ()))
            yield Connection(is_own, network, row.local, row.remote, listener, pids)


def list_listeners(pid: int) -> tuple[Listener, ...]:
    """Return the TCP ports on which a process listens; nothing if that cannot be read."""
    directory = PROC / str(pid)
    try:
        inodes = _socket_inodes(directory)
        rows = [row for row in _read_tcp_rows(directory) if row.state == _LISTEN]
        is_own = _network_namespace(directory) == _network_namespace(PROC / "self")
    except OSError:
        return ()
    sockets = (row.local for row in rows if row.inode in inodes)
    hosts = {socket.port: _format_host(socket.ip) if is_own else "" for socket in sockets}
    return tuple(sorted(map(Listener._make, hosts.items())))


def _format_host(ip: IpAddress) -> str:
    if ip.is_unspecified:  # Go's listeners on [::] accept IPv4 too
        return "127.0.0.1"
    return f"[{ip}]" if isinstance(ip, ipaddress.IPv6Address) else str(ip)


def parse_tcp_row(line: str) -> TcpRow:
    """Parse a line of /proc/net/tcp or tcp6."""
    fields = line.split()
    return TcpRow(_parse_socket(fields[1]), _parse_socket(fields[2]), fields[3], int(fields[9]))


def normalize_ip(ip: IpAddress) -> IpAddress:
    """Return an IPv4-mapped address, which Java's sockets use, as plain IPv4."""
    return (ip.ipv4_mapped or ip) if isinstance(ip, ipaddress.IPv6Address) else ip


def identify(pid: int, sockets: Collection[Socket] = ()) -> LocalProcess:
    """
    Return the program, user and container of a process. Of its arguments, only a script is kept.

    Args:
        sockets: Its own end of each connection to etcd.

    Raises:
        OSError: The process is gone, or hidden from this user.
    """
    directory = PROC / str(pid)
    status = _read_text(directory / "status")
    fields = dict(line.partition(":\t")[::2] for line in status.split("\n"))
    program = fields["Name"]  # truncated to 15 bytes, but readable by everyone
    with contextlib.suppress(OSError):
        program = (directory / "exe").readlink().name.removesuffix(" (deleted)")
    script = None
    if language_of_program(program):
        with contextlib.suppress(OSError):
            script = find_script_name(_read_text(directory / "cmdline").split("\0"))
    cgroup = _read_text(directory / "cgroup")
    container, pod, unit = parse_cgroup(cgroup)
    user = _user_name(int(fields["Uid"].split()[1]))
    pod_name = containers.find_pod_name(pod) if pod else None
    pod_log = containers.find_pod_log(pod_name, container) if pod_name else None
    hostname, addresses = None, []
    # Other namespaces do not make a container: systemd gives them to a hardened service.
    if container or pod or containers.has_own_pids(directory):
        hostname = containers.read_hostname(directory)
        addresses = sorted(f"{_format_host(socket.ip)}:{socket.port}" for socket in sockets)
    return LocalProcess(
        pid=pid,
        program=program,
        script=script,
        user=user,
        container=container,
        pod=pod,
        pod_name=pod_name,
        hostname=None if hostname == container else hostname,  # Docker's default
        addresses=tuple(addresses),
        unit=unit,
        logs=find_logs(
            directory, container, unit, is_user_unit="/user@" in cgroup, pod_log=pod_log
        ),
        process_id=read_process_id(pid),
    )


def may_trace() -> bool:
    """Return whether this process has CAP_SYS_PTRACE."""
    match = _CAPABILITIES.search(_read_text(PROC / "self" / "status"))
    return match is not None and bool(int(match[1], 16) >> CAP_SYS_PTRACE & 1)


def is_lockdoctor(pid: int) -> bool:
    """Return whether a process runs the installed program, which Linux names after its script."""
    with contextlib.suppress(OSError):
        return _read_text(PROC / str(pid) / "comm") == "lockdoctor\n"
    return False


def parse_cgroup(text: str) -> tuple[str | None, str | None, str | None]:
    """Return the container ID, pod UID and systemd service in /proc/PID/cgroup, each or None."""
    container_ids, pod = _CONTAINER.findall(text), _POD.search(text)
    # With cgroup v1, only systemd's own hierarchy names the unit. The others end at its slice.
    hierarchy = _SYSTEMD_HIERARCHY.search(text) or _UNIFIED_HIERARCHY.search(text)
    path = hierarchy[1] if hierarchy else text
    # A container's unit is its runtime's, except that Podman runs a Quadlet inside its own.
    unit = (_QUADLET_UNIT if container_ids else _UNIT).search(path)
    return (
        container_ids[-1] if container_ids else None,  # the innermost, if containers are nested
        pod[1].replace("_", "-") if pod else None,
        unit[1] if unit else None,
    )


@contextlib.contextmanager
def open_go_binary(pid: int) -> Iterator[BinaryIO | None]:
    """
    Open a Go program's executable, or the shared library with etcd's Go client in another program.

    The result is None if the process has neither.

    Raises:
        OSError: The executable cannot be read.
    """
    directory = PROC / str(pid)
    with (directory / "exe").open("rb", buffering=0) as executable:
        if go_binary.read_word_size(executable):
            yield executable
            return
    for library in _open_libraries(directory):
        with library:
            is_go = go_binary.read_word_size(library) is not None
            if is_go and go_binary.has_function(library, go_binary.ETCD_CLIENT):
                yield library
                return
    yield None


def read_go_functions(pid: int) -> list[Frame]:
    """Return the first line of each Go function in a process; nothing if that cannot be read."""
    with contextlib.suppress(OSError), open_go_binary(pid) as binary:
        return list_functions(binary) if binary else []
    return []


def _open_libraries(directory: Path) -> Iterator[BinaryIO]:
    """Open each regular file that the process with this /proc directory has mapped as code."""
    for addresses, path in _CODE_MAPPING.findall(_read_text(directory / "maps")):
        # map_files also reaches a library that a deploy has replaced, but takes more privileges.
        for link in (directory / "map_files" / addresses, directory / "root" / path):
            try:
                if not link.is_file():
                    continue
                library = link.open("rb", buffering=0)
            except OSError:
                continue
            yield library
            break


def _all_pids() -> list[int]:
    return sorted(int(entry.name) for entry in PROC.iterdir() if entry.name.isdecimal())


def _network_namespace(directory: Path) -> str:
    """Return an identifier for the network namespace of the process with this /proc directory."""
    return str((directory / "ns" / "net").readlink())


def _read_tcp_rows(directory: Path) -> Iterator[TcpRow]:
    for name in ("tcp", "tcp6"):
        # tcp6 is missing if IPv6 is disabled.
        with contextlib.suppress(FileNotFoundError), (directory / "net" / name).open() as table:
            next(table, None)
            yield from map(parse_tcp_row, table)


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
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
