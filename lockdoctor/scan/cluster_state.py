"""Track the cluster's status, members, raft terms and revisions during a scan."""

import contextlib

from lockdoctor.core.interfaces import Cluster, MemberStatus
from lockdoctor.core.locks.leases import LeadershipProbe
from lockdoctor.core.locks.locks import KeySnapshot
from lockdoctor.core.report.report import ClusterInfo
from lockdoctor.errors import ClusterError


class ClusterState:
    """The connected member's status, and the raft terms and revisions seen during a run."""

    status: MemberStatus
    """The most recent status."""

    def __init__(self, cluster: Cluster) -> None:
        self.checkpoints: list[KeySnapshot] = []
        """Reads of the current revision, without keys, made while the watch runs."""
        self.members: frozenset[int] = frozenset()
        self._cluster = cluster
        self._probes: list[LeadershipProbe] = []

    async def read_status(self) -> None:
        """Read the status of the connected member."""
        self.status = status = await self._cluster.status()
        self._probes.append(LeadershipProbe(status.asked_at, status.raft_term, status.leader_id))

    async def read_members(self) -> None:
        """
        Read the member IDs, which are needed to tell which member granted a lease.

        Errors are ignored, because not every etcd role is allowed to list the members.
        """
        with contextlib.suppress(ClusterError):
            self.members = await self._cluster.members()

    def add(self, keys: KeySnapshot) -> None:
        """Record the raft term in which a snapshot of keys was read."""
        self._probes.append(_to_probe(keys))

    async def read_checkpoint(self, prefix: bytes) -> KeySnapshot:
        """Read and record the current revision, using a prefix that this user may read."""
        self.checkpoints.append(await self._cluster.read_revision(prefix))
        return self.checkpoints[-1]

    @property
    def probes(self) -> tuple[LeadershipProbe, ...]:
        """The raft terms seen so far, from all status and key reads and one checkpoint per term."""
        last_by_term = {
            checkpoint.raft_term: _to_probe(checkpoint) for checkpoint in self.checkpoints
        }
        return (*self._probes, *last_by_term.values())

    def build_info(self) -> ClusterInfo:
        """Return the summary of the cluster for the report."""
        status, seen_terms = self.status, {probe.raft_term for probe in self.probes}
        return ClusterInfo(
            cluster_id=status.cluster_id,
            version=status.version,
            endpoint=status.endpoint,
            raft_term=max(seen_terms),
            revision=status.revision,
            # Each raft term after the first counts as one change of etcd's leader.
            leader_changes=len(seen_terms) - 1,
            members=self.members,
            alarms=status.alarms,
        )


def _to_probe(snapshot: KeySnapshot) -> LeadershipProbe:
    return LeadershipProbe(snapshot.asked_at, snapshot.raft_term)
