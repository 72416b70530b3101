"""The source behind --pid and --local: finds which local processes keep which leases alive."""

import asyncio
import contextlib
import ipaddress
import os
import socket
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import filterfalse
from typing import BinaryIO

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, Privilege, ProcessPart, SourcePart
from lockdoctor.core.evidence.holder_state import HeldMutex, HolderState
from lockdoctor.core.evidence.process_data import LocalProcess, SeenReplies
from lockdoctor.core.formatting import count, duration
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import ConfigError, ProcessReadError
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.processes.local import procfs
from lockdoctor.processes.local.connections import Socket, find_clients
from lockdoctor.processes.local.go import binary as go_binary
from lockdoctor.processes.local.go.keepalives import find_kept_alive
from lockdoctor.processes.local.go.layouts import find_map_value_offset
from lockdoctor.processes.local.go_reader import GoReader, MapEntries
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.python_memory import find_live_ints
from lockdoctor.processes.local.reply_watch import ReplyWatch
from lockdoctor.processes.local.words import WORD_BYTES
from lockdoctor.processes.source_types import AwaitedReplies, ProcessData
from lockdoctor.runtime.system import PROC
from lockdoctor.runtime.thread import run_in_thread

PROCESS_TIMEOUT_S = 20.0
"""The time limit for searching one process."""

TOTAL_TIMEOUT_S = 60.0
"""The time limit for searching all processes."""

SESSIONS_TIMEOUT_S = 20.0
"""The part of the total that may go to sessions and goroutines, once all holders are known."""

RESOLVE_TIMEOUT_S = 3.0
"""The time limit for DNS. Members often advertise names that only their peers can resolve."""

KNOWN_PROXIES = frozenset(
    {
        *("caddy", "envoy", "haproxy", "linkerd2-proxy", "nginx", "traefik", "ztunnel"),
        *("docker-proxy", "kubectl", "pasta", "rootlessport", "slirp4netns"),
        *("ghostunnel", "socat", "ssh", "sshd", "sshd-session", "stunnel", "stunnel4"),
        "systemd-socket-proxyd",
    }
)
"""Programs that receive keepalive replies only to pass them on, possibly to another host."""

type _Result = LocalProcess | CoverageGap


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
        self._reader = GoReader()

    async def poll(self, *, is_last: bool) -> ProcessData:  # noqa: ARG002
        """Return nothing: there is nothing to search for until the scan has its leases."""
        return ProcessData()

    async def search(
        self, leases: Collection[LeaseId], client_urls: Sequence[str], members: Collection[int] = ()
    ) -> ProcessData:
        """Search the processes for the leases. A process that cannot be read is a coverage gap."""
        if not _is_supported():
            why = "needs 64-bit little-endian Linux with /proc. Use --pprof or --pcap instead"
            return ProcessData(coverage_gaps=(_coverage_gap(SourcePart(self.name), why),))
        own, advertised = _parse_hosts(self._endpoints), _parse_hosts(client_urls)
        endpoints = cluster_addresses(*await asyncio.gather(*map(_resolve, (own, advertised))))
        ports = {port for _, port in own | advertised}
        search = _HostSearch(self.name, self._pids, self._reader, members, discover=self._discover)
        return await search.find_go_clients(leases, endpoints, ports)


class _HostSearch:
    """One search for Go's keepalive maps, Python's ints and replies, which share time limits."""

    def __init__(
        self,
        name: str,
        pids: Sequence[int],
        reader: GoReader,
        members: Collection[int],
        *,
        discover: bool,
    ) -> None:
        self._part, self._pids, self._discover = SourcePart(name), pids, discover
        self._reader, self._members = reader, members
        self._until = time.monotonic() + TOTAL_TIMEOUT_S
        self._spent_s: dict[int, float] = {}
        """How long each process has been searched."""
        self._map_entries: dict[int, MapEntries] = {}
        """Where the keepalive map of each Go process has each lease."""
        self._clients = find_clients((), (), ())
        self._hidden_count = 0

    async def find_go_clients(
        self, leases: Collection[LeaseId], endpoints: Collection[Socket], ports: Collection[int]
    ) -> ProcessData:
        """Return the processes, with the leases in their keepalive maps."""
        return await self._run(partial(self._search, leases, endpoints, ports), ProcessData())

    async def mark_goroutines(self, found: ProcessData, mutexes: Collection[HeldMutex]) -> None:
        """Remember what the Go holders are doing, for the search at the end of the scan."""

        def mark() -> list[_Result]:
            until = min(self._until, time.monotonic() + SESSIONS_TIMEOUT_S)
            for process in _list_applications(found.local):
                if any(mutex.lease_id in process.leases for mutex in mutexes):
                    self._reader.read_first(process, until)
            return []

        await self._run(mark, found)

    async def read_go_clients(
        self, found: ProcessData, mutexes: Collection[HeldMutex]
    ) -> ProcessData:
        """Add the states of sessions and holders, without risking the holders already found."""
        holders: dict[bytes, HolderState] = {}

        def read() -> list[_Result]:
            until = min(self._until, time.monotonic() + SESSIONS_TIMEOUT_S)
            entries = {app: self._map_entries[app.pid] for app in _list_applications(found.local)}
            applications, states = self._reader.read_last(entries, mutexes, until)
            holders.update(states)
            processes = {process.pid: process for process in (*found.local, *applications)}
            return [*processes.values(), *found.coverage_gaps]

        return replace(await self._run(read, found), holders=dict(holders))

    async def find_candidates(self, found: ProcessData, leases: Sequence[LeaseId]) -> ProcessData:
        """Add to each Python process which of the leases' IDs it has."""
        return await self._run(partial(self._search_ints, found, leases), found)

    async def watch_replies(self, found: ProcessData, awaited: AwaitedReplies) -> ProcessData:
        """Add to each process the keepalive replies that it receives."""
        return await self._run(partial(self._watch, found, awaited), found)

    async def _run(self, work: Callable[[], list[_Result]], earlier: ProcessData) -> ProcessData:
        """Return the results of blocking work, or the earlier ones if it hangs."""
        is_stuck = False
        try:
            # The grace period is for a read that hangs, as on a process stuck in the kernel.
            results = await run_in_thread(
                work, until=self._until + 5, timeout_message="the search did not finish"
            )
        except ProcessReadError as error:
            gap = _coverage_gap(self._part, f"{error}. Name one process with --pid")
            gap = replace(gap, is_failure=True)
            results = [*earlier.local, *earlier.coverage_gaps, gap]
            is_stuck = True
        local = tuple(result for result in results if isinstance(result, LocalProcess))
        return replace(
            earlier,
            local=local,
            coverage_gaps=tuple(result for result in results if isinstance(result, CoverageGap)),
            further_search=self if local and not is_stuck else None,
        )

    def _identify(self, pid: int) -> LocalProcess:
        return procfs.identify(pid, self._clients.sockets.get(pid, ()))

    def _inspect(self, pid: int, leases: Collection[LeaseId]) -> list[_Result]:
        started_at = time.monotonic()
        is_connected = pid in self._clients.direct or pid not in self._pids
        results = list(self._inspect_process(pid, leases, is_connected=is_connected))
        self._spent_s[pid] = time.monotonic() - started_at
        is_server = self._is_server(pid)
        return [
            replace(result, is_server=is_server) if isinstance(result, LocalProcess) else result
            for result in results
        ]

    def _inspect_process(
        self, pid: int, leases: Collection[LeaseId], *, is_connected: bool
    ) -> Iterator[_Result]:
        """Yield the leases that one process keeps alive, why it could not be searched, or both."""
        part = ProcessPart(f"pid {pid}")
        is_identified = False
        try:
            process = self._identify(pid)
            part, is_identified = ProcessPart(process.name), True
            with procfs.open_go_binary(pid) as binary:
                if binary is None:
                    # It has no keepalive map, so only the further searches can show its leases.
                    yield replace(process, is_candidate=is_connected)
                elif go_binary.read_word_size(binary) != WORD_BYTES:
                    yield _coverage_gap(part, "32-bit programs cannot be searched. Use --pprof")
                else:
                    yield from self._search_memory(process, leases, binary)
        except OSError as error:
            if not is_identified and isinstance(error, FileNotFoundError | ProcessLookupError):
                why = (
                    "no such process. Use the PID that `ps` shows where lockdoctor runs, or --local"
                )
                yield _coverage_gap(part, why)
            else:
                yield _explain_error(part, error)

    def _search_memory(
        self, process: LocalProcess, leases: Collection[LeaseId], binary: BinaryIO
    ) -> Iterator[_Result]:
        """Yield the process with the leases in its memory, and a coverage gap if time ran out."""
        value_offset = find_map_value_offset(binary)
        started_at = time.monotonic()
        until = min(self._until, started_at + PROCESS_TIMEOUT_S)
        with contextlib.closing(ProcessMemory(PROC / str(process.pid))) as memory:
            result = find_kept_alive(memory, leases, value_offset, until, self._members)
        self._map_entries[process.pid] = result.entries
        if result.leases or result.is_complete:
            # An etcd member has the same executable as the proxy, but keeps no lease alive.
            is_proxy = bool(result.leases) and go_binary.has_function(binary, go_binary.GRPC_PROXY)
            has_pprof = bool(result.leases) and go_binary.has_function(
                binary, go_binary.PPROF_HANDLER
            )
            yield replace(
                process,
                is_go=True,
                leases=result.leases,
                pprof_listeners=procfs.list_listeners(process.pid) if has_pprof else (),
                abandoned_leases=result.abandoned,
                is_proxy=is_proxy,
            )
        if not result.is_complete:
            why = (
                f"the search stopped after {duration(time.monotonic() - started_at)}, so leases"
                " may be missing. Use --pprof, or --pid with this process alone"
            )
            yield replace(_coverage_gap(ProcessPart(process.name), why), is_failure=True)

    def _search(
        self, leases: Collection[LeaseId], endpoints: Collection[Socket], ports: Collection[int]
    ) -> list[_Result]:
        """Search the selected processes, and explain why --local may have missed some. Blocks."""
        selection = None if self._discover else self._pids
        connections, self._hidden_count = procfs.read_connections(selection)
        self._clients = clients = find_clients(connections, endpoints, ports)
        # Another lockdoctor, such as `watch` in a second terminal, is connected but holds no lock.
        direct = sorted(filterfalse(procfs.is_lockdoctor, clients.direct - {os.getpid()}))
        pids = dict.fromkeys((*self._pids, *direct))
        results = [result for pid in pids for result in self._inspect(pid, leases)]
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
                results += self._inspect(pid, leases)
        return [*results, *self._explain_hidden(has_found=bool(_list_applications(results)))]

    def _explain_hidden(self, *, has_found: bool) -> Iterator[CoverageGap]:
        """Say why --local may have missed processes, unless nothing suggests that it has."""
        unowned_count = self._clients.unowned_count
        if self._hidden_count and (unowned_count or not has_found):
            hidden = count(self._hidden_count, "process", "processes")
            why = f"no permission to inspect {hidden}. {_advise_on_permission()}"
            yield _permission_gap(self._part, why)
        elif unowned_count and not has_found:
            as_root = "as root, " if os.geteuid() else ""
            why = (
                f"cannot see the process behind {count(unowned_count, 'connection')} to"
                f" etcd. Run lockdoctor {as_root}in the host's PID namespace"
            )
            yield _permission_gap(self._part, why)

    def _search_ints(self, found: ProcessData, leases: Sequence[LeaseId]) -> list[_Result]:
        """Return the results of the search, with the lease IDs in each Python process. Blocks."""
        processes = {process.pid: process for process in found.local}
        gaps = list(found.coverage_gaps)
        for pid in self._list_possible_clients(found):
            try:
                process = processes.get(pid) or self._identify(pid)
            except OSError:  # it has exited
                continue
            # `python -m lockdoctor watch` in another terminal has every ID.
            if not process.is_cpython or (process.script or "").startswith("lockdoctor"):
                continue
            started_at, matches = time.monotonic(), set[LeaseId]()
            until = min(self._until, started_at + self._get_budget_s(pid))
            try:
                with contextlib.closing(ProcessMemory(PROC / str(pid))) as memory:
                    matches.update(find_live_ints(memory, leases, until))
            except OSError as error:  # what was found before it still counts
                gaps.append(_explain_error(ProcessPart(process.name), error))
            self._spent_s[pid] = self._spent_s.get(pid, 0.0) + time.monotonic() - started_at
            processes[pid] = replace(process, int_leases=frozenset(matches))
        return [*processes.values(), *gaps]

    def _get_budget_s(self, pid: int) -> float:
        return PROCESS_TIMEOUT_S - self._spent_s.get(pid, 0.0)

    def _list_possible_clients(self, found: ProcessData) -> list[int]:
        """Return the processes that may use a lease without a Go session."""
        pids = [process.pid for process in found.local]
        # A proxy that passes TLS through, or splices, has no reply in its memory to show for it.
        for proxy in filter(self._is_known_proxy, found.local if self._discover else ()):
            pids += sorted(self._clients.indirect.get(proxy.pid, ()))
        return list(filter(self._may_watch, dict.fromkeys(pids)))

    def _watch(self, found: ProcessData, awaited: AwaitedReplies) -> list[_Result]:
        """Return the results of the search, with the replies that each process receives. Blocks."""
        processes = {process.pid: process for process in found.local}
        clients = {
            pid: [client for client in sorted(behind) if self._may_watch(client)]
            for pid, behind in (self._clients.indirect.items() if self._discover else ())
        }
        watch = ReplyWatch(awaited, clients, self._get_budget_s)
        is_cut_short = time.monotonic() + awaited.period_s > self._until
        seen = watch.run(self._list_possible_clients(found), self._until)
        for pid, replies in seen.items():
            with contextlib.suppress(OSError):  # it has exited
                if pid in processes or replies != SeenReplies():
                    process = processes.get(pid) or self._identify(pid)
                    processes[pid] = _add_replies(process, replies)
        gaps = [
            _explain_error(ProcessPart(processes[pid].name), error)
            for pid, error in watch.errors.items()
            if pid in processes
        ]
        received = (replies.new for replies in seen.values())
        if seen and is_cut_short and awaited.holders.difference(*received):
            why = (
                f"the search ends after {duration(TOTAL_TIMEOUT_S)}, but the next keepalive may"
                f" take {duration(awaited.period_s)}. Try again, or use --etcd-log"
            )
            gaps.append(_coverage_gap(self._part, why))
        if self._discover:
            named = (process for process in processes.values() if not process.is_proxy)
            has_found = any(
                process.leases or process.reply_leases - awaited.waiters for process in named
            )
            gaps += self._explain_hidden(has_found=has_found)
        earlier = (gap for gap in found.coverage_gaps if gap.what != self._part)
        return [*processes.values(), *dict.fromkeys((*earlier, *gaps))]

    def _is_known_proxy(self, process: LocalProcess) -> bool:
        # `etcd grpc-proxy` and `etcd gateway` have the executable of a member.
        return process.program in KNOWN_PROXIES or (
            process.pid not in self._clients.servers
            and _has_function(process.pid, go_binary.GRPC_PROXY)
        )

    def _may_watch(self, pid: int) -> bool:
        """Return whether a process can be a client. A member has all the replies that it sends."""
        return not (pid == os.getpid() or procfs.is_lockdoctor(pid) or self._is_server(pid))

    def _is_server(self, pid: int) -> bool:
        return pid in self._clients.servers or _has_function(pid, go_binary.ETCD_SERVER)


def _add_replies(process: LocalProcess, replies: SeenReplies) -> LocalProcess:
    return replace(
        process,
        replies=replies,
        is_candidate=process.is_candidate and not replies.new,
        is_proxy=process.is_proxy or process.program in KNOWN_PROXIES,
    )


def _list_applications(results: Iterable[_Result]) -> list[LocalProcess]:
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


def _explain_error(part: ProcessPart, error: OSError) -> CoverageGap:
    """Say why a process could not be read, and what to do."""
    match error:
        case PermissionError():
            return _permission_gap(part, f"permission denied. {_advise_on_permission()}")
        case FileNotFoundError() | ProcessLookupError():
            why = "it exited during the search. Scan again"
        case TimeoutError():
            why = "the search of its memory ran out of time. Use --pcap or --etcd-log"
        case _:
            why = f"{error.strerror}. Use --pprof instead"
    return _coverage_gap(part, why)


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
    return is_64_bit and sys.byteorder == "little" and (PROC / "self" / "mem").exists()


def _coverage_gap(part: ProcessPart | SourcePart, why: str) -> CoverageGap:
    return CoverageGap(what=part, count=None, why=why)


def _permission_gap(part: ProcessPart | SourcePart, why: str) -> CoverageGap:
    if os.geteuid():
        return replace(_coverage_gap(part, why), needs=Privilege.ROOT)
    return replace(_coverage_gap(part, why), needs=None if procfs.may_trace() else Privilege.PTRACE)
