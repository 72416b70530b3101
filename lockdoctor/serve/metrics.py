"""Writes the page for Prometheus: the metrics of `check`, counters and locks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.check.health import AnyCheckResult, CheckResult, FailedCheck
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.check.prometheus import MetricsPage
from lockdoctor.serve.counters import Counters
from lockdoctor.serve.words import NO_REPORT
from lockdoctor.verdicts.report.findings import Finding, rank
from lockdoctor.verdicts.report.picture import Picture
from lockdoctor.wording import lock_title, printable

NO_LIMITS = MetricLimits(warning={}, critical={})

Labels = tuple[str, str, str, str]
"""The cluster, the prefix, the lock and the verdict of a finding."""


class Exporter:
    """The metrics of a server; it remembers which locks it has shown."""

    def __init__(self, max_series: int) -> None:
        """
        Start without a lock.

        Args:
            max_series: Maximum findings that have a time series of their own.
        """
        self.counters = Counters()
        self._max_series = max_series
        self._shown: dict[Labels, None] = {}

    def page(self, pictures: Mapping[str, Picture], *, has_reloaded: bool) -> bytes:
        """
        Return the page; a cluster that was never reached has `up` and `status`.

        Args:
            pictures: The last picture of each cluster, by its name.
            has_reloaded: Whether the present configuration is in force.
        """
        page = MetricsPage()
        found: dict[Labels, Finding] = {}
        for cluster, picture in pictures.items():
            name = printable(cluster.encode())
            page.add(_checked(picture), {"cluster": name})
            lag = "Seconds since etcd last confirmed the report."
            page.set("lag_seconds", lag, picture.health.lag_s)
            last = "When etcd last confirmed the report; 0 if it never did."
            page.set("last_success_timestamp_seconds", last, picture.health.last_success_at or 0.0)
            if picture.report:
                renewals = "Renewals of leases that the readings of the report prove."
                page.set("renewals", renewals, picture.report.renewals)
                found |= dict(_labelled(name, picture.report.located_findings))
        self._add_locks(page, found)
        reloaded = "1 if the last reload of the configuration was successful, else 0."
        page.set_labeled("config_last_reload_successful", reloaded, has_reloaded, {})
        return page.text().encode() + self.counters.text()

    def _add_locks(self, page: MetricsPage, found: Mapping[Labels, Finding]) -> None:
        """
        Add the locks with findings, up to the limit.

        A lock that was shown stays until its finding ends. The worst of the others take the free
        places. A choice of the worst at each scrape would begin and end series all the time.
        """
        kept = [labels for labels in self._shown if labels in found]
        new = sorted(found.keys() - self._shown.keys(), key=lambda each: (rank(found[each]), each))
        self._shown = dict.fromkeys((kept + new)[: self._max_series])
        text = "Proven age of the hold of each lock with a finding."
        for labels in self._shown:
            lock = found[labels].lock
            age = lock.held_s if lock else 0.0
            named = dict(zip(_LABELS, labels, strict=True))
            page.set_labeled("finding_held_seconds", text, age, named)
        dropped = "Findings without a series in lockdoctor_finding_held_seconds: see --max-series."
        page.set_labeled("series_dropped", dropped, len(found) - len(self._shown), {})


_LABELS = ("cluster", "prefix", "lock", "verdict")


def _labelled(cluster: str, findings: tuple[Finding, ...]) -> Iterator[tuple[Labels, Finding]]:
    """Yield the findings on locks with their labels, which name no lease."""
    for finding in findings:
        if finding.lock:
            prefix, lock = printable(finding.lock.prefix), lock_title(finding.lock.lock)
            yield (cluster, prefix, lock, finding.verdict.kind.value), finding


def _checked(picture: Picture) -> AnyCheckResult:
    """
    Return the picture as the result of a check.

    A watch proves as much as a second check does, also without a history. While etcd cannot be
    read, the last report counts as interrupted, so that its findings stay.
    """
    report, error = picture.report, picture.health.error
    if report is None:
        return FailedCheck(at=picture.at, took_s=0.0, why=error or NO_REPORT)
    return CheckResult(
        report=replace(
            report, past_runs=report.past_runs or 1, interrupted=error or report.interrupted
        ),
        took_s=report.watched_s,
        limits=NO_LIMITS,
        first_run_unknown=False,
    )
