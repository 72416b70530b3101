"""The sources behind --pcap and --etcd-log, which link leases to client addresses."""

import asyncio
import io
import os
import stat
import time
from collections.abc import Iterator

from lockdoctor.core.evidence.coverage import CoverageGap, SourcePart
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import InputError, ProcessReadError
from lockdoctor.files.inputs import CAPTURE, ETCD_LOG, STDIN, open_input, open_stream, read_lines
from lockdoctor.processes.addresses.etcd_log import EtcdLog
from lockdoctor.processes.addresses.keepalive_finder import KeepAliveFinder
from lockdoctor.processes.addresses.pcap import read_packets
from lockdoctor.processes.evidence import MAX_CLIENTS, LeaseClient
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.runtime.thread import run_in_thread

FILE_TIMEOUT_S = 20.0
"""The time limit for reading a regular file at the end of the scan."""

PIPE_S = 21.0
"""A pipe is read at least this long: a Go client sends a keepalive every 20s by default."""

MAX_PERIOD_S = 1e6
"""A longer average keepalive interval is discarded as a sign of a clock change."""


class PacketCapture:
    """Collects keepalives from a packet capture, per lease and client address."""

    def __init__(self) -> None:
        self._finder = KeepAliveFinder()
        self._keepalives: dict[tuple[int, str], tuple[int, float, float]] = {}
        """By lease ID and address: the keepalive count, and the times of the first and last one."""

    def read(self, opened: io.BufferedIOBase) -> None:
        """Read the capture to its end. Another thread may call `list_clients` meanwhile."""
        for packet in read_packets(opened.read):
            for client in self._finder.find(packet):
                count, first_at, _ = self._keepalives.get(client, (0, packet.at, packet.at))
                if count or len(self._keepalives) < MAX_CLIENTS:
                    self._keepalives[client] = (count + 1, first_at, packet.at)

    def list_clients(self) -> Iterator[LeaseClient]:
        """Yield one LeaseClient for each lease and address seen so far."""
        # Iterate over a copy, because the reader thread may still be adding entries.
        for (lease_id, address), (count, first_at, last_at) in self._keepalives.copy().items():
            if lease_id in self._finder.gateway_leases:
                continue
            every_s = (last_at - first_at) / (count - 1) if count > 1 else 0.0
            is_known = 0 < every_s < MAX_PERIOD_S  # the clock of the capture might have changed
            yield LeaseClient(LeaseId(lease_id), address, count, every_s if is_known else None)

    def describe_problem(self) -> str | None:
        """Return why keepalives may be missing and what to do about it, or None."""
        if self._finder.truncated_count:
            count = f"{self._finder.truncated_count:,}"
            return f"truncated packets: {count}. Capture whole packets with `tcpdump -s 0`"
        if self._finder.gateway_leases:
            return "some clients use etcd's HTTP gateway, and cannot be traced this way"
        if self._keepalives:
            return None
        if (link_type := self._finder.unknown_link_type) is not None:
            return f"link type {link_type} is not supported. Capture with `tcpdump -i any`"
        if self._finder.tls_ports:
            ports = ", ".join(map(str, sorted(self._finder.tls_ports)[:3]))
            return f"the connections to port {ports} use TLS. Try --local, --pprof or --etcd-log"
        return "it contains no keepalives. Capture on every member, for a third of the TTL or more"


class Recording:
    """A ProcessSource that reads one packet capture or etcd log, from a file or a live pipe."""

    def __init__(self, option: str, name: str, parser: PacketCapture | EtcdLog) -> None:
        """
        Open the file. Nothing is read before `poll`.

        Args:
            option: The flag that named the file.
            name: A path, or - for standard input.

        Raises:
            InputError: The file cannot be opened, or standard input is a terminal.
        """
        self.name = f"{option} {name}"
        self._file_name = name
        self._parser = parser
        self._read_task: asyncio.Future[None] | None = None
        self._started_at = time.monotonic()
        self._file = open_input(name, ETCD_LOG if isinstance(parser, EtcdLog) else CAPTURE)
        self._is_pipe = name == STDIN or not stat.S_ISREG(os.fstat(self._file.fileno()).st_mode)

    async def poll(self, *, is_last: bool) -> ProcessData:
        """
        Return the clients found, on the last poll. Earlier polls return nothing.

        A pipe is read in the background from the first poll on. A file is read on the last poll.
        """
        if self._read_task is None and (self._is_pipe or is_last):
            # The thread has no real deadline, because the wait below sets the limit.
            work = run_in_thread(self._read, until=time.monotonic() + 1e6)
            self._read_task = asyncio.ensure_future(work)
        if not is_last or self._read_task is None:
            return ProcessData()
        remaining_s = (
            self._started_at + PIPE_S - time.monotonic() if self._is_pipe else FILE_TIMEOUT_S
        )
        await asyncio.wait({self._read_task}, timeout=max(0.0, remaining_s))
        problem = self._parser.describe_problem()
        if not self._read_task.done():
            # A pipe that is still open is normal. A file that is still being read is a gap.
            self._read_task.cancel()
            if not self._is_pipe:
                problem = (
                    f"only its beginning was read in {FILE_TIMEOUT_S:g}s."
                    " Cut it down to the incident"
                )
        elif isinstance(error := self._read_task.exception(), InputError):
            problem = error.reason
        elif isinstance(error, ProcessReadError):
            problem = str(error)
        elif error is not None:
            raise error
        gaps = (
            ()
            if problem is None
            else (CoverageGap(what=SourcePart(self.name), count=None, why=problem),)
        )
        return ProcessData(clients=tuple(self._parser.list_clients()), coverage_gaps=gaps)

    def _read(self) -> None:
        with self._file:
            if isinstance(self._parser, EtcdLog):
                self._parser.add(read_lines(self._file, self._file_name, ETCD_LOG))
                return
            with open_stream(self._file, self._file_name, CAPTURE) as stream:
                self._parser.read(stream)
