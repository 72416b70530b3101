"""The protocols that process sources implement, and the data that they return."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol, runtime_checkable

from msgspec import Struct, field

from lockdoctor.core.evidence.coverage import CoverageGap
from lockdoctor.core.evidence.holder_state import HeldMutex, HolderState
from lockdoctor.core.evidence.process_data import (
    GoroutineCounts,
    LocalProcess,
    MemberCounters,
)
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.evidence import LeaseClient
from lockdoctor.processes.session_creators import (
    CreatorHistory,
)


class ProcessSnapshot(Struct, frozen=True, kw_only=True):
    """The goroutine counts of one process at one moment."""

    name: str
    source: str
    """The URL or file that the dump came from, without credentials."""
    seen_at: float | None
    """When the dump was taken, or None for a saved dump."""
    counts: GoroutineCounts
    creator_history: CreatorHistory = field(default_factory=CreatorHistory)
    """The goroutines that created sessions, across all dumps of this process in the run."""


class AwaitedReplies(Struct, frozen=True, kw_only=True):
    """The keepalive replies that would show who is behind some leases."""

    cluster_id: int
    min_revision: int
    """A revision that etcd had reached before the search. A reply with a lower one is old."""
    ttls: Mapping[LeaseId, int]
    """The granted TTL of each lease."""
    period_s: float
    """The time within which each of them should get a keepalive."""
    waiters: frozenset[LeaseId] = frozenset()
    """The leases in `ttls` that only wait behind the others. Missing them is no coverage gap."""

    @property
    def holders(self) -> set[LeaseId]:
        """The leases that the search is for."""
        return self.ttls.keys() - self.waiters


class ProcessData(Struct, frozen=True, kw_only=True):
    """What one or more ProcessSources returned, at the start or the end of a scan."""

    processes: tuple[ProcessSnapshot, ...] = ()
    """Goroutine dumps, from --pprof and --pprof-file."""
    local: tuple[LocalProcess, ...] = ()
    """Processes whose memory was searched, from --pid and --local."""
    holders: Mapping[bytes, HolderState] = {}
    """What those processes' goroutines say about each mutex, by its holder's key."""
    counters: tuple[MemberCounters, ...] = ()
    clients: tuple[LeaseClient, ...] = ()
    """The addresses that use each lease, from --pcap and --etcd-log."""
    coverage_gaps: tuple[CoverageGap, ...] = ()
    further_search: FurtherSearch | None = None
    """Continues a LeaseSearch beyond Go's keepalive maps; None if there is no process to search."""

    @classmethod
    def merge(cls, sources: Iterable[ProcessData]) -> ProcessData:
        """Merge the data from several sources."""
        sources = list(sources)
        return cls(
            processes=tuple(process for source in sources for process in source.processes),
            local=tuple(process for source in sources for process in source.local),
            counters=tuple(counters for source in sources for counters in source.counters),
            clients=tuple(client for source in sources for client in source.clients),
            coverage_gaps=tuple(gap for source in sources for gap in source.coverage_gaps),
        )


class FurtherSearch(Protocol):
    """The further reads of the processes that were found. Each returns `found` with its results."""

    async def mark_goroutines(self, found: ProcessData, mutexes: Collection[HeldMutex]) -> None:
        """Remember what the Go holders are doing, for the search at the end of the scan."""

    async def read_go_clients(
        self, found: ProcessData, mutexes: Collection[HeldMutex]
    ) -> ProcessData:
        """Read the state of each session, and of each mutex's holder."""

    async def find_candidates(self, found: ProcessData, leases: Sequence[LeaseId]) -> ProcessData:
        """Look once for the IDs of the leases in Python processes, the most important first."""

    async def watch_replies(self, found: ProcessData, awaited: AwaitedReplies) -> ProcessData:
        """Find the processes that receive keepalive replies, which means waiting for one."""


class ProcessSource(Protocol):
    """A source of evidence besides etcd's keys, such as goroutine dumps or etcd's metrics."""

    @property
    def name(self) -> str:
        """The source's name, as shown in coverage gaps."""

    async def poll(self, *, is_last: bool) -> ProcessData:
        """
        Read the source once. A failure is returned as a coverage gap, never raised.

        Args:
            is_last: Whether the scan is ending, which makes a more expensive read worthwhile.
        """


@runtime_checkable
class LeaseSearch(Protocol):
    """A source that runs after the scan, and searches processes for the leases that it found."""

    async def search(
        self, leases: Collection[LeaseId], client_urls: Sequence[str], members: Collection[int] = ()
    ) -> ProcessData:
        """
        Search for the leases. An unreadable process is returned as a coverage gap, never raised.

        Args:
            client_urls: The URLs that the cluster's members advertise.
            members: Search instead for any lease whose ID begins like those of these members.
        """
