"""The clusters that a server watches, beside the others of its history."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from lockdoctor.evidence.past.fleet import DAYS, FleetCluster, worst_first
from lockdoctor.evidence.past.stored import StoredFinding
from lockdoctor.verdicts.report.findings import Finding
from lockdoctor.verdicts.report.picture import Picture
from lockdoctor.verdicts.report.report import Report


def watched_fleet(
    pictures: Mapping[str, Picture], stored: Iterable[FleetCluster]
) -> tuple[FleetCluster, ...]:
    """
    Return the clusters of a history, the worst first.

    Those that are watched are as in their last report, and have their names.
    """
    others = {cluster.cluster_id: cluster for cluster in stored}
    watched = [
        _present(name, picture.report, others.pop(picture.report.cluster.cluster_id, None))
        for name, picture in pictures.items()
        if picture.report
    ]
    return worst_first((*watched, *others.values()))


def _present(name: str, report: Report, stored: FleetCluster | None) -> FleetCluster:
    """Return the state of a report; the history has since when its findings last."""
    before = {(each.verdict, each.lock_name): each for each in stored.findings} if stored else {}
    findings = []
    for finding in report.located_findings:
        new = _new(finding, report)
        known = before.get((new.verdict, new.lock_name))
        findings.append(replace(known, last_at=new.last_at) if known else new)
    *earlier, today = stored.trend if stored else (None,) * DAYS
    return FleetCluster(
        cluster_id=report.cluster.cluster_id,
        endpoint=name,
        severity=report.severity,
        checked_at=report.ended_at,
        findings=tuple(findings),
        trend=(*earlier, max(today or 0, len(findings))),
        openers=stored.openers if stored else (),
    )


def _new(finding: Finding, report: Report) -> StoredFinding:
    lock = finding.lock.lock if finding.lock else None
    return StoredFinding(
        cluster_id=report.cluster.cluster_id,
        lineage=0,
        verdict=finding.verdict.kind.value,
        lock_name=lock.name if lock else None,
        recipe=lock.recipe.value if lock else None,
        since_at=report.ended_at,
        last_at=report.ended_at,
        runs=1,
    )
