"""The clusters of one history beside each other: state, findings, what they share."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from lockdoctor.evidence.past.stored import StoredFinding, StoredOpener
from lockdoctor.evidence.verdicts import Severity

DAYS = 14
"""The number of days in a trend, with the present one."""

SILENT_S = 86_400.0
"""
The time after which a cluster without a check is no longer checked, in seconds. Prefixes whose last
check was as much earlier than that of the cluster's others are left out.
"""


class FleetCluster(Struct, frozen=True, kw_only=True):
    """One cluster, as its last checks found it."""

    cluster_id: int
    endpoint: str
    """
    The cluster's name in lockdoctor.toml, else the member that the last check read from; empty
    where an earlier lockdoctor stored it.
    """
    severity: Severity
    """The worst of the last checks over its prefixes."""
    checked_at: float
    findings: tuple[StoredFinding, ...]
    """The findings of these checks, the oldest first."""
    trend: tuple[int | None, ...]
    """The most findings of a run on each day, the last day last; None without a run."""
    openers: tuple[StoredOpener, ...] = ()
    """The code of its clients that left sessions open."""

    @property
    def name(self) -> str:
        """Return the endpoint, or the ID where it is unknown."""
        return self.endpoint or f"{self.cluster_id:x}"

    def is_silent(self, now: float) -> bool:
        """Return whether checks of the cluster have stopped."""
        return now - self.checked_at > SILENT_S


def worst_first(clusters: Iterable[FleetCluster]) -> tuple[FleetCluster, ...]:
    """Return the clusters by severity, then by number and age of their findings."""

    def badness(cluster: FleetCluster) -> tuple[Severity, int, float]:
        oldest = min((finding.since_at for finding in cluster.findings), default=0.0)
        return cluster.severity, len(cluster.findings), -oldest

    return tuple(sorted(clusters, key=badness, reverse=True))


def oldest_findings(
    clusters: Iterable[FleetCluster],
) -> list[tuple[StoredFinding, FleetCluster]]:
    """Return the findings of all clusters, the oldest first."""
    found = [(finding, cluster) for cluster in clusters for finding in cluster.findings]
    return sorted(found, key=lambda pair: pair[0].since_at)


def shared_locks(clusters: Iterable[FleetCluster]) -> dict[bytes, tuple[FleetCluster, ...]]:
    """Return the locks with findings in several clusters, most clusters first."""
    found: dict[bytes, dict[int, FleetCluster]] = {}
    for cluster in clusters:
        for finding in cluster.findings:
            if finding.lock_name is not None:
                found.setdefault(finding.lock_name, {})[cluster.cluster_id] = cluster
    shared = {name: tuple(them.values()) for name, them in found.items() if len(them) > 1}
    return dict(sorted(shared.items(), key=lambda item: (-len(item[1]), item[0])))


def shared_openers(
    clusters: Iterable[FleetCluster],
) -> dict[tuple[str, str], tuple[tuple[StoredOpener, FleetCluster], ...]]:
    """
    Return the code that left sessions open in several processes.

    Most processes come first. The key is the function and its file: the line differs between
    versions.
    """
    found: dict[tuple[str, str], list[tuple[StoredOpener, FleetCluster]]] = {}
    for cluster in clusters:
        for opener in cluster.openers:
            file = opener.place.partition(":")[0]
            found.setdefault((opener.function, file), []).append((opener, cluster))
    shared = {
        code: tuple(them)
        for code, them in found.items()
        if len({(opener.process, cluster.cluster_id) for opener, cluster in them}) > 1
    }
    return dict(sorted(shared.items(), key=lambda item: (-len(item[1]), item[0])))
