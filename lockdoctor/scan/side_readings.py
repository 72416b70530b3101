"""Read what a scan needs beside keys and leases: raft terms, progress, processes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from lockdoctor.errors import AccessDeniedError, ClusterError, ProcessReadError
from lockdoctor.evidence.process_data import SessionOpener
from lockdoctor.evidence.unseen import AnyPart, Part, SourcePart, Unseen
from lockdoctor.locks.leases import LeadershipProbe, LeaseId
from lockdoctor.locks.locks import KeySnapshot
from lockdoctor.locks.policy import PageReading, Thresholds
from lockdoctor.ports import Cluster, MemberStatus, ReadPage, StopRequest
from lockdoctor.processes.comparison import ProcessSource
from lockdoctor.verdicts.report import ClusterFacts, Report
from lockdoctor.verdicts.scan_facts import ProgressReading

if TYPE_CHECKING:
    from lockdoctor.processes.comparison import ProcessData


# Keep what the cluster's answers show about its leaders and its revisions.


class ClusterState:
    """The member that is read, and each raft term and revision that it had."""

    status: MemberStatus
    """The last one."""

    def __init__(self, cluster: Cluster) -> None:
        self.marks: list[KeySnapshot] = []
        """Revisions without keys, read while the watch goes on."""
        self.members: frozenset[int] = frozenset()
        self._cluster = cluster
        self._probes: list[LeadershipProbe] = []

    async def read_status(self) -> None:
        """Read the status of the connected member."""
        self.status = status = await self._cluster.status()
        self._probes.append(LeadershipProbe(status.asked_at, status.raft_term, status.leader_id))

    async def read_members(self) -> None:
        """Read the IDs of the members; only some roles may, and leases' IDs show a part."""
        with contextlib.suppress(ClusterError):
            self.members = await self._cluster.members()

    def add(self, keys: KeySnapshot) -> None:
        """Take the raft term of a reading of keys."""
        self._probes.append(_probe(keys))

    async def mark(self, prefix: bytes) -> KeySnapshot:
        """Read the present revision; this user may read the prefix."""
        self.marks.append(await self._cluster.mark(prefix))
        return self.marks[-1]

    @property
    def probes(self) -> tuple[LeadershipProbe, ...]:
        """Return the answers that name a raft term, but only the last mark of each."""
        return (*self._probes, *{mark.raft_term: _probe(mark) for mark in self.marks}.values())

    def facts(self) -> ClusterFacts:
        """Return what the report has about the cluster."""
        status, terms = self.status, {probe.raft_term for probe in self.probes}
        return ClusterFacts(
            cluster_id=status.cluster_id,
            version=status.version,
            endpoint=status.endpoint,
            raft_term=max(terms),
            revision=status.revision,
            leader_changes=len(terms) - 1,
            members=self.members,
            alarms=status.alarms,
        )


def _probe(answer: KeySnapshot) -> LeadershipProbe:
    return LeadershipProbe(answer.asked_at, answer.raft_term)


# Read the keys and the pages that show the progress of holders.


class HolderProgress:
    """The progress of holders, as one scan reads it."""

    def __init__(self, cluster: Cluster, read_page: ReadPage | None) -> None:
        self.keys: dict[bytes, ProgressReading] = {}
        """By the prefix that the policy names."""
        self.pages: dict[str, PageReading] = {}
        """By the URL that the policy names."""
        self.failures: list[str] = []
        """Why a prefix or a page could not be read."""
        self._cluster = cluster
        self._read_page = read_page

    async def read(self, limits: Iterable[Thresholds]) -> None:
        """Read each prefix and each page once."""
        named = {(each.progress, each.progress_url) for each in limits}
        for prefix in sorted(prefix for prefix, _ in named if prefix is not None):
            await self._read_keys(prefix)
        await asyncio.gather(*(self._read_url(url) for _, url in named if url is not None))

    async def _read_keys(self, prefix: bytes) -> None:
        try:
            found = await self._cluster.keys(prefix)
        except AccessDeniedError as denied:
            self.failures.append(str(denied))
        else:
            if found.keys:
                last = max(key.mod_revision for key in found.keys)
                self.keys[prefix] = ProgressReading(found.asked_at, last)

    async def _read_url(self, url: str) -> None:
        if self._read_page is None:
            return
        try:
            self.pages[url] = await self._read_page(url)
        except ProcessReadError as failed:
            self.failures.append(str(failed))


# Read the processes and etcd's metrics at both ends of the window.
#
# This runs beside everything else that a run does.


_LOG = logging.getLogger(__name__)


class ProcessPoll:
    """
    Read the additional data sources at the beginning and at the end of a run.

    If a source fails, or the evaluation of its data, the report lists it as not read. It never
    prevents the report.
    """

    def __init__(self, sources: Sequence[ProcessSource], stop: StopRequest) -> None:
        self._sources = sources
        self._stop = stop
        self._first: asyncio.Future[list[ProcessData]] | None = None
        self._data: tuple[list[ProcessData], list[ProcessData]] = ([], [])

    def open(self) -> None:
        """Start the first reading of each source, without waiting for it."""
        if self._sources:
            self._first = self._poll(is_last=False)

    async def finish(self) -> Mapping[LeaseId, SessionOpener]:
        """
        Read each source once more, and return who opened the sessions.

        A run that was asked to stop does not wait for it.
        """
        if self._first is None:
            return {}
        from lockdoctor.processes.comparison import ProcessData, openers_of  # noqa: PLC0415  # few are asked

        first = await self._unless_stopped(self._first)
        last = [] if self._stop.reason else await self._unless_stopped(self._poll(is_last=True))
        self._data = (first, last)
        try:
            return openers_of(ProcessData.of(last))
        except Exception:  # noqa: BLE001  # add_to() lists the same failure
            return {}

    def add_to(self, report: Report) -> Report:
        """Add the data of the sources to the report."""
        if self._first is None:
            return report
        from lockdoctor.processes.comparison import ProcessData, add_process_evidence  # noqa: PLC0415  # few are asked

        try:
            return add_process_evidence(report, *map(ProcessData.of, self._data))
        except Exception as bug:  # noqa: BLE001  # the report stands without it
            unseen = _broken(Part.OTHER_SOURCES, bug)
            return replace(report, unseen=(*report.unseen, unseen))

    async def close(self) -> None:
        """Stop reading the sources."""
        if self._first is not None:
            self._first.cancel()
            await asyncio.gather(self._first, return_exceptions=True)

    async def _unless_stopped(self, poll: asyncio.Future[list[ProcessData]]) -> list[ProcessData]:
        asked: asyncio.Future[Any] = asyncio.ensure_future(self._stop.wait_requested())
        try:
            await asyncio.wait({poll, asked}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            asked.cancel()
            is_read = poll.done()
            if not is_read:
                poll.cancel()
                await asyncio.gather(poll, return_exceptions=True)
        return poll.result() if is_read else []

    def _poll(self, *, is_last: bool) -> asyncio.Future[list[ProcessData]]:
        return asyncio.gather(*(_poll_source(source, is_last=is_last) for source in self._sources))


async def _poll_source(source: ProcessSource, *, is_last: bool) -> ProcessData:
    try:
        return await source.poll(is_last=is_last)
    except Exception as bug:  # noqa: BLE001  # a report is worth more than any source
        from lockdoctor.processes.comparison import ProcessData  # noqa: PLC0415  # few are asked

        return ProcessData(unseen=(_broken(SourcePart(source.name), bug),))


def _broken(what: AnyPart, bug: Exception) -> Unseen:
    """
    Return an internal error as an Unseen.

    The error's message is left out: it might contain a secret.
    """
    _LOG.debug("%s failed", what, exc_info=bug)
    why = f"internal error: {type(bug).__name__}. Please report it; --debug shows the traceback"
    return Unseen(what=what, count=None, why=why)
