"""The source behind --pid and --local: finds which local processes keep which leases alive."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import filterfalse

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, ProcessPart, SourcePart
from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.formatting import count, duration
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ConfigError, ProcessReadError
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.processes.local import go_binary, procfs
from lockdoctor.processes.local.connections import Socket, find_clients
from lockdoctor.processes.local.go_memory import ProcessMemory, find_kept_alive
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.runtime.thread import run_in_thread

PROCESS_TIMEOUT_S = 20.0
"""The time limit for searching one process."""

TOTAL_TIMEOUT_S = 60.0
"""The time limit for searching all processes."""

RESOLVE_TIMEOUT_S = 3.0
"""The time limit for DNS. Members often advertise names that only their peers can resolve."""


class LocalProcesses:
    """A LeaseSearch over the processes that --pid names and that --local finds."""

    def __init__(self, pids: Sequence[int], endpoints: Sequence[str], *, discover: bool) -> None:
        """
        Store the selection; nothing is read before `search`.

        Args:
            endpoints: The endpoints that lockdoctor itself uses.
            discover: Whether to include every process that is connected to the cluster.
        """
        self.name = "--local" if discover else "--pid"
        self._pids = tuple(dict.fromkeys(pids))
        self._endpoints = endpoints
        self._discover = discover

    async def poll(self, *, is_last: bool) -> ProcessData:  # noqa: ARG002
        """Return nothing: there is nothing to search for until the scan has its leases."""
        return ProcessData()

    async def search(self, leases: Collection[LeaseId], client_urls: Sequence[str]) -> ProcessData:
        """Search the processes for the leases. A process that cannot be read is a coverage gap."""
        if not _is_supported():
            why = "needs 64-bit little-endian Linux with /proc. Use --pprof or --pcap instead"
            return ProcessData(coverage_gaps=(_coverage_gap(SourcePart(self.name), why),))
        own, advertised = _parse_hosts(self._endpoints), _parse_hosts(client_urls)
        endpoints = cluster_addresses(*await asyncio.gather(*map(_resolve, (own, advertised))))
        ports = {port for _, port in own | advertised}
        until = time.monotonic() + TOTAL_TIMEOUT_S
        work = partial(self._search, leases, endpoints, ports, until)
        try:
            # The grace period is for a read that hangs, as on a process stuck in the kernel.
            results = await run_in_thread(
                work, until=until + 5, timeout_message="the search did not finish"
            )
        except ProcessReadError as error:
            results = [
                _coverage_gap(SourcePart(self.name), f"{error}. Name one process with --pid")
            ]
        return ProcessData(
            local=tuple(result for result in results if isinstance(result, LocalProcess)),
            coverage_gaps=tuple(result for result in results if isinstance(result, CoverageGap)),
        )

    def _search(
        self,
        leases: Collection[LeaseId],
        endpoints: Collection[Socket],
        ports: Collection[int],
        until: float,
    ) -> list[LocalProcess | CoverageGap]:
        """Search the selected processes, and explain why --local may have missed some. Blocks."""
        connections, hidden_count = procfs.read_connections(None if self._discover else self._pids)
        clients = find_clients(connections, endpoints, ports)
        # Another lockdoctor, such as `watch` in a second terminal, is connected but holds no lock.
        direct = sorted(filterfalse(procfs.is_lockdoctor, clients.direct - {os.getpid()}))
        results = [
            result
            for pid in dict.fromkeys((*self._pids, *direct))
            for result in _inspect_process(pid, leases, until, is_connected=pid in direct)
        ]
        if not self._discover:
            return results
        # A process that keeps leases alive for itself is an application, and no proxy.
        applications = {process.pid for process in _list_applications(results)}
        processes = (result for result in results if isinstance(result, LocalProcess))
        proxies = {process.pid for process in processes if process.is_proxy}
        behind = {pid for proxy in proxies for pid in clients.indirect.get(proxy, ())}
        others = clients.same_port.union(
            *(pids for pid, pids in clients.indirect.items() if pid not in applications)
        )
        for pid in sorted(others - {os.getpid(), *self._pids}, key=lambda pid: pid not in behind):
            found = (process.leases for process in _list_applications(results))
            if not set(leases).difference(*found):
                break
            if pid in behind or _has_function(pid, go_binary.ETCD_CLIENT):
                results += _inspect_process(pid, leases, until, is_connected=True)
        has_found_leases = bool(_list_applications(results))
        if hidden_count and (clients.unowned_count or not has_found_leases):
            hidden = count(hidden_count, "process", "processes")
            why = f"no permission to inspect {hidden}. {_advise_on_permission()}"
            results.append(_coverage_gap(SourcePart(self.name), why))
        elif clients.unowned_count and not has_found_leases:
            as_root = "as root, " if os.geteuid() else ""
            why = (
                f"cannot see the process behind {count(clients.unowned_count, 'connection')} to"
                f" etcd. Run lockdoctor {as_root}in the host's PID namespace"
            )
            results.append(_coverage_gap(SourcePart(self.name), why))
        return results


def _list_applications(results: Iterable[LocalProcess | CoverageGap]) -> list[LocalProcess]:
    """Return the processes that keep any of the leases alive for their own use."""
    processes = (result for result in results if isinstance(result, LocalProcess))
    return [process for process in processes if process.leases and not process.is_proxy]


def _has_function(pid: int, name: bytes) -> bool:
    """Return whether a process contains a Go function, without reading its memory."""
    with contextlib.suppress(OSError), procfs.open_go_binary(pid) as binary:
        return binary is not None and go_binary.has_function(binary, name)
    return False


def _advise_on_permission() -> str:
    if os.geteuid():
        return 'Run lockdoctor as root (sudo -EH "$(command -v lockdoctor)" ...), or use --pprof'
    return "In a container, add CAP_SYS_PTRACE and CAP_DAC_READ_SEARCH. Or use --pprof"


def cluster_addresses(own: AbstractSet[Socket], advertised: AbstractSet[Socket]) -> set[Socket]:
    """
    Return lockdoctor's own endpoints together with those that the members advertise.

    A remote member that advertises localhost, as etcd does by default, does not mean this host.
    Loopback addresses count only if lockdoctor itself is connected to an advertised one.
    """
    is_local = any(address.ip.is_loopback for address in own & advertised)
    return {*own, *(address for address in advertised if is_local or not address.ip.is_loopback)}


def _inspect_process(
    pid: int, leases: Collection[LeaseId], until: float, *, is_connected: bool
) -> Iterator[LocalProcess | CoverageGap]:
    """Yield the leases that one process keeps alive, why it could not be searched, or both."""
    part = ProcessPart(f"pid {pid}")
    is_identified = False
    try:
        process = procfs.identify(pid)
        part, is_identified = ProcessPart(process.name), True
        with procfs.open_go_binary(pid) as binary:
            word_size = go_binary.read_word_size(binary) if binary else None
        if word_size is None and is_connected:
            # Only Go programs can be searched, but any connected process may be the holder.
            yield replace(process, is_candidate=True)
        elif word_size is None:
            yield _coverage_gap(
                part, "not a Go program, and not connected to the cluster. Check the PID"
            )
        elif word_size != 8:  # noqa: PLR2004 - 64 bits
            yield _coverage_gap(part, "32-bit programs cannot be searched. Use --pprof")
        else:
            yield from _search_memory(process, leases, until)
    except PermissionError:
        yield _coverage_gap(part, f"permission denied. {_advise_on_permission()}")
    except (FileNotFoundError, ProcessLookupError):
        missing = "no such process. Use the PID that `ps` shows where lockdoctor runs, or --local"
        yield _coverage_gap(
            part, "it exited during the search. Scan again" if is_identified else missing
        )
    except OSError as error:
        yield _coverage_gap(part, f"{error.strerror}. Use --pprof instead")


def _search_memory(
    process: LocalProcess, leases: Collection[LeaseId], until: float
) -> Iterator[LocalProcess | CoverageGap]:
    """Yield the process with the leases in its memory, and a coverage gap if time ran out."""
    started_at = time.monotonic()
    with contextlib.closing(ProcessMemory(procfs.PROC / str(process.pid))) as memory:
        result = find_kept_alive(memory, leases, min(until, started_at + PROCESS_TIMEOUT_S))
    if result.leases or result.is_complete:
        # An etcd member has the same executable as the proxy, but keeps no lease alive.
        is_proxy = bool(result.leases) and _has_function(process.pid, go_binary.GRPC_PROXY)
        yield replace(
            process, leases=result.leases, abandoned_leases=result.abandoned, is_proxy=is_proxy
        )
    if not result.is_complete:
        why = (
            f"the search stopped after {duration(time.monotonic() - started_at)}, so leases may be"
            " missing. Use --pprof, or --pid with this process alone"
        )
        yield _coverage_gap(ProcessPart(process.name), why)


def _parse_hosts(urls: Iterable[str]) -> set[tuple[str, int]]:
    """Return the host and port of each endpoint that has them."""
    hosts = set()
    for url in urls:
        with contextlib.suppress(ConfigError):  # a member can advertise a unix:// URL
            endpoint = parse_endpoint(url, bare_uses_tls=False)
            hosts.add((endpoint.host, endpoint.port))
    return hosts


async def _resolve(hosts: Iterable[tuple[str, int]]) -> set[Socket]:
    """Return the addresses of the hosts, skipping those that do not resolve."""
    until = time.monotonic() + RESOLVE_TIMEOUT_S
    lookups = (run_in_thread(partial(_resolve_host, *host), until=until) for host in hosts)
    results = await asyncio.gather(*lookups, return_exceptions=True)
    return {address for result in results if isinstance(result, list) for address in result}


def _resolve_host(host: str, port: int) -> list[Socket]:
    if host == "0.0.0.0":  # noqa: S104  # a connection to it goes to loopback
        host = "127.0.0.1"
    results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    ips = (ipaddress.ip_address(str(result[4][0]).partition("%")[0]) for result in results)
    return [Socket(procfs.normalize_ip(ip), port) for ip in ips]


def _is_supported() -> bool:
    is_64_bit = sys.maxsize > 1 << 32
    return is_64_bit and sys.byteorder == "little" and (procfs.PROC / "self" / "mem").exists()


def _coverage_gap(part: ProcessPart | SourcePart, why: str) -> CoverageGap:
    return CoverageGap(what=part, count=None, why=why)
