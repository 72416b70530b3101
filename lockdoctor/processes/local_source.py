"""The source behind --pid and --local: finds which local processes keep which leases alive."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from functools import partial

from msgspec.structs import replace

from lockdoctor.errors import ConfigError, ProcessReadError
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.evidence.coverage import CoverageGap, ProcessPart, SourcePart
from lockdoctor.evidence.process_data import LocalProcess
from lockdoctor.formatting import count, duration
from lockdoctor.locks.leases import LeaseId
from lockdoctor.processes import procfs
from lockdoctor.processes.go_memory import ProcessMemory, find_kept_alive
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.runtime.thread import run_in_thread

PROCESS_TIMEOUT_S = 20.0
"""The time limit for searching one process."""

TOTAL_TIMEOUT_S = 60.0
"""The time limit for searching all processes."""

RESOLVE_TIMEOUT_S = 3.0
"""The time limit for DNS. Members often advertise names that only their peers can resolve."""

NO_PERMISSION = "Run lockdoctor as root (in a container, add CAP_SYS_PTRACE), or use --pprof"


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
        own, advertised = await asyncio.gather(
            _resolve_endpoints(self._endpoints), _resolve_endpoints(client_urls)
        )
        endpoints = cluster_addresses(own, advertised)
        until = time.monotonic() + TOTAL_TIMEOUT_S
        work = partial(self._search, leases, endpoints, until)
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
        self, leases: Collection[LeaseId], endpoints: Collection[procfs.Socket], until: float
    ) -> list[LocalProcess | CoverageGap]:
        """Search the selected processes, and explain why --local may have missed some. Blocks."""
        connected = procfs.find_connected(endpoints, None if self._discover else self._pids)
        results = [
            result
            for pid in dict.fromkeys((*self._pids, *connected.pids))
            for result in _inspect_process(pid, leases, until, is_connected=pid in connected.pids)
        ]
        has_found_leases = any(
            isinstance(result, LocalProcess) and result.leases for result in results
        )
        if (
            self._discover
            and (connected.unowned_count or not has_found_leases)
            and connected.hidden_count
        ):
            hidden = count(connected.hidden_count, "process", "processes")
            why = f"no permission to inspect {hidden}. {NO_PERMISSION}"
            results.append(_coverage_gap(SourcePart(self.name), why))
        elif self._discover and connected.unowned_count and not has_found_leases:
            why = (
                "cannot see the process behind"
                f" {count(connected.unowned_count, 'connection')} to etcd."
                " Run lockdoctor as root, in the host's PID namespace"
            )
            results.append(_coverage_gap(SourcePart(self.name), why))
        return results


def cluster_addresses(
    own: AbstractSet[procfs.Socket], advertised: AbstractSet[procfs.Socket]
) -> set[procfs.Socket]:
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
        word_size = procfs.go_word_size(pid)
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
        yield _coverage_gap(part, f"permission denied. {NO_PERMISSION}")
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
        yield replace(process, leases=result.leases)
    if not result.is_complete:
        why = (
            f"the search stopped after {duration(time.monotonic() - started_at)}, so leases may be"
            " missing. Use --pprof, or --pid with this process alone"
        )
        yield _coverage_gap(ProcessPart(process.name), why)


async def _resolve_endpoints(urls: Iterable[str]) -> set[procfs.Socket]:
    """Return the addresses of the endpoints, skipping those that do not parse or resolve."""
    hosts = set()
    for url in urls:
        with contextlib.suppress(ConfigError):  # a member can advertise a unix:// URL
            endpoint = parse_endpoint(url, bare_uses_tls=False)
            hosts.add((endpoint.host, endpoint.port))
    until = time.monotonic() + RESOLVE_TIMEOUT_S
    lookups = (run_in_thread(partial(_resolve_host, *host), until=until) for host in hosts)
    results = await asyncio.gather(*lookups, return_exceptions=True)
    return {address for result in results if isinstance(result, list) for address in result}


def _resolve_host(host: str, port: int) -> list[procfs.Socket]:
    if host == "0.0.0.0":  # noqa: S104  # a connection to it goes to loopback
        host = "127.0.0.1"
    results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    ips = (ipaddress.ip_address(str(result[4][0]).partition("%")[0]) for result in results)
    return [procfs.Socket(procfs.normalize_ip(ip), port) for ip in ips]


def _is_supported() -> bool:
    is_64_bit = sys.maxsize > 1 << 32
    return is_64_bit and sys.byteorder == "little" and (procfs.PROC / "self" / "mem").exists()


def _coverage_gap(part: ProcessPart | SourcePart, why: str) -> CoverageGap:
    return CoverageGap(what=part, count=None, why=why)
