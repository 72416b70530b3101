"""The clusters in a shared history: their state, their findings, and what they have in common."""

from collections.abc import Iterable

from msgspec import Struct

from lockdoctor.core.model.history_rows import StoredCreator, StoredFinding
from lockdoctor.core.model.verdict import Severity

TREND_DAYS = 14
"""The number of days in a trend, including today."""

MAX_CHECK_GAP_S = 86_400.0
"""
A cluster with no check for this long counts as no longer monitored.

Likewise, a prefix is omitted if its last check is this much older than the cluster's latest check.
"""


class FleetCluster(Struct, frozen=True, kw_only=True):
    """The state of one cluster in a shared history, according to its latest checks."""

    cluster_id: int
    endpoint: str
    """
    The cluster's name in lockdoctor.toml, or else the endpoint that the last check used; empty if
    an older version stored the run.
    """
    severity: Severity
    """The worst severity among the latest checks of its prefixes."""
    checked_at: float
    findings: tuple[StoredFinding, ...]
    """The findings of the latest checks, oldest first."""
    trend: tuple[int | None, ...]
    """For each day up to today, the most findings in any run; None for a day without runs."""
    openers: tuple[StoredCreator, ...] = ()
    """The places in client code that created sessions and never closed them."""

    @property
    def name(self) -> str:
        """The endpoint, or the cluster ID if the endpoint is unknown."""
        return self.endpoint or f"{self.cluster_id:x}"

    def is_silent(self, now: float) -> bool:
        """Return whether the cluster has had no check for MAX_CHECK_GAP_S."""
        return now - self.checked_at > MAX_CHECK_GAP_S


def sort_worst_first(clusters: Iterable[FleetCluster]) -> tuple[FleetCluster, ...]:
    """Sort clusters by severity, then by the number and age of their findings; worst first."""

    def badness(cluster: FleetCluster) -> tuple[Severity, int, float]:
        oldest = min((finding.since_at for finding in cluster.findings), default=0.0)
        return cluster.severity, len(cluster.findings), -oldest

    return tuple(sorted(clusters, key=badness, reverse=True))


def list_findings_by_age(
    clusters: Iterable[FleetCluster],
) -> list[tuple[StoredFinding, FleetCluster]]:
    """Return the findings of all clusters, oldest first."""
    pairs = [(finding, cluster) for cluster in clusters for finding in cluster.findings]
    return sorted(pairs, key=lambda pair: pair[0].since_at)


def find_shared_locks(clusters: Iterable[FleetCluster]) -> dict[bytes, tuple[FleetCluster, ...]]:
    """Return the lock names that have findings in several clusters, most widespread first."""
    clusters_by_lock: dict[bytes, dict[int, FleetCluster]] = {}
    for cluster in clusters:
        for finding in cluster.findings:
            if finding.lock_name is not None:
                clusters_by_lock.setdefault(finding.lock_name, {})[cluster.cluster_id] = cluster
    shared = {
        name: tuple(by_id.values()) for name, by_id in clusters_by_lock.items() if len(by_id) > 1
    }
    return dict(sorted(shared.items(), key=lambda item: (-len(item[1]), item[0])))


def find_shared_creators(
    clusters: Iterable[FleetCluster],
) -> dict[tuple[str, str], tuple[tuple[StoredCreator, FleetCluster], ...]]:
    """
    Return the code that left sessions open in several processes, most widespread first.

    The key is (function, file). It omits the line, which differs between versions of a program.
    """
    by_location: dict[tuple[str, str], list[tuple[StoredCreator, FleetCluster]]] = {}
    for cluster in clusters:
        for creator in cluster.openers:
            file = creator.place.partition(":")[0]
            by_location.setdefault((creator.function, file), []).append((creator, cluster))
    shared = {
        location: tuple(occurrences)
        for location, occurrences in by_location.items()
        if len({(creator.process, cluster.cluster_id) for creator, cluster in occurrences}) > 1
    }
    return dict(sorted(shared.items(), key=lambda item: (-len(item[1]), item[0])))
