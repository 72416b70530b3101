"""Read what a scan needs beside keys and leases: raft terms, progress, processes."""

from __future__ import annotations

import contextlib

from lockdoctor.analysis.report import ClusterInfo
from lockdoctor.errors import ClusterError
from lockdoctor.interfaces import Cluster, MemberStatus
from lockdoctor.locks.leases import LeadershipProbe
from lockdoctor.locks.locks import KeySnapshot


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

    def data(self) -> ClusterInfo:
        """Return what the report has about the cluster."""
        status, terms = self.status, {probe.raft_term for probe in self.probes}
        return ClusterInfo(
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
