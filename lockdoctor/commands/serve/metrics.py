"""Render /metrics: the gauges of `check`, event counters, and a series per finding."""

from collections.abc import Mapping
from functools import partial

from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter, Histogram, generate_latest
from prometheus_client.metrics import disable_created_metrics

from lockdoctor.commands.check.health import AnyCheckResult, CheckResult, FailedCheck
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.prometheus import CheckGauges, LockFinding, lock_findings
from lockdoctor.core.analysis.live_events import LiveState, LockEvent, ScanHealth
from lockdoctor.core.formatting import printable

NO_REPORT = "Waiting for the first scan of etcd."


BUCKETS = (0.1, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 4 * 3600.0, 24 * 3600.0)
"""The histogram buckets for hold and wait times: upper bounds in seconds."""

_PREFIX_LABELS = ("cluster", "prefix")


class Counters:
    """The counters and histograms that accumulate from the start of the server."""

    def __init__(self) -> None:
        # By default, prometheus_client adds a `_created` series to each of these metrics.
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self._registry = registry = CollectorRegistry()
        histogram = partial(
            Histogram, labelnames=_PREFIX_LABELS, registry=registry, buckets=BUCKETS
        )
        self._holds = histogram("lockdoctor_hold_seconds", "Observed duration of holds that ended.")
        waits_help = "Observed duration of waits that ended, successful or not."
        self._waits = histogram("lockdoctor_wait_seconds", waits_help)
        events_help = "Lock events, such as handed-over and gave-up."
        self._events = Counter(
            "lockdoctor_events", events_help, (*_PREFIX_LABELS, "event"), registry=registry
        )
        self._lookups = Counter(
            "lockdoctor_engine_lookups", "Lease TTL requests.", ("cluster",), registry=registry
        )
        restarts_help = "Full resyncs after a watch gap or a failure."
        self._restarts = Counter(
            "lockdoctor_engine_restarts", restarts_help, ("cluster",), registry=registry
        )

    def record(self, cluster: str, before: ScanHealth, live_state: LiveState) -> None:
        """Add a new live state's events and requests. `before` is from the previous state."""
        label, health = printable(cluster.encode()), live_state.health
        self._lookups.labels(label).inc(_increase(before.lookups, health.lookups))
        self._restarts.labels(label).inc(_increase(before.restarts, health.restarts))
        prefixes = live_state.report.prefixes if live_state.report else ()
        for event in live_state.events:
            prefix = _prefix_label(event, prefixes)
            self._events.labels(label, prefix, event.kind.value).inc()
            if event.held_s is not None:
                self._holds.labels(label, prefix).observe(event.held_s)
            if event.waited_s is not None:
                self._waits.labels(label, prefix).observe(event.waited_s)

    def render(self) -> bytes:
        return generate_latest(self._registry)


def _increase(before: int, current: int) -> int:
    """Return how much a count has grown, allowing for a restarted scan that counts from zero."""
    return current - before if current >= before else current


def _prefix_label(event: LockEvent, prefixes: tuple[bytes, ...]) -> str:
    """Return the label of the first scanned prefix that covers an event's key, or ""."""
    return next((printable(prefix) for prefix in prefixes if event.key.startswith(prefix)), "")


NO_LIMITS = MetricLimits(warning={}, critical={})

type Labels = tuple[str, str, str, str]
"""The cluster, the prefix, the lock and the verdict of a finding."""


class Exporter:
    """Renders /metrics, and remembers which findings have a time series of their own."""

    def __init__(self, max_series: int) -> None:
        self.counters = Counters()
        self._max_series = max_series
        self._exported: set[Labels] = set()

    def render(self, live_states: Mapping[str, LiveState], *, last_reload_succeeded: bool) -> bytes:
        """Render the body of /metrics. A cluster that was never reached has only status gauges."""
        gauges = CheckGauges()
        findings: dict[Labels, LockFinding] = {}
        for cluster, live_state in live_states.items():
            name = printable(cluster.encode())
            gauges.add(as_check_result(live_state), {"cluster": name})
            # A live report spans up to ten minutes, and is kept throughout an outage.
            gauges.set_last_run(live_state.at)
            success_help = "When etcd last confirmed the report; 0 if it never did."
            success_at = live_state.health.last_success_at or 0.0
            gauges.set("last_success_timestamp_seconds", success_help, success_at)
            if live_state.report:
                renewals_help = "Keepalives proven by the samples in the current report."
                gauges.set("renewals", renewals_help, live_state.report.renewals)
                findings |= {
                    (name, finding.prefix, finding.lock, finding.verdict): finding
                    for finding in lock_findings(live_state.report)
                }
        self._add_finding_series(gauges, findings)
        reload_help = "1 if the last config reload succeeded, else 0."
        gauges.set_labeled("config_last_reload_successful", reload_help, last_reload_succeeded, {})
        return gauges.render().encode() + self.counters.render()

    def _add_finding_series(
        self, gauges: CheckGauges, findings: Mapping[Labels, LockFinding]
    ) -> None:
        """
        Add the time series of each finding about a lock, up to --max-series.

        A finding keeps its series until it resolves, or a more severe one needs its slot. Picking
        the worst afresh at each scrape would constantly start and end series.
        """
        ranked = sorted(
            findings, key=lambda labels: (-findings[labels].severity, labels not in self._exported)
        )
        self._exported = set(ranked[: self._max_series])
        held_help = "Minimum hold time of each lock with a finding."
        for labels in ranked[: self._max_series]:
            label_values = dict(zip(_FINDING_LABELS, labels, strict=True))
            held_s = findings[labels].held_s
            gauges.set_labeled("finding_held_seconds", held_help, held_s, label_values)
            gauges.add_lock_finding(findings[labels], {"cluster": label_values["cluster"]})
        dropped_help = "Findings omitted from lockdoctor_finding_held_seconds by --max-series."
        gauges.set_labeled("series_dropped", dropped_help, len(findings) - len(self._exported), {})


_FINDING_LABELS = ("cluster", "prefix", "lock", "verdict")


def render_lag(live_states: Mapping[str, LiveState], now: float) -> bytes:
    """Render each report's age. It must not be cached, because it grows while nothing changes."""
    gauges, lag_help = CheckGauges(), "Seconds since etcd last confirmed the report."
    for cluster, live_state in live_states.items():
        lag_s = now - (live_state.health.last_success_at or now)
        gauges.set_labeled("lag_seconds", lag_help, lag_s, {"cluster": printable(cluster.encode())})
    return gauges.render().encode()


def as_check_result(live_state: LiveState) -> AnyCheckResult:
    """
    Convert a live state to a check result, so that the gauges of `check` can be reused.

    While etcd is unreachable, the last report is marked as interrupted, which keeps its findings in
    the metrics.
    """
    report, error = live_state.report, live_state.health.error
    if report is None:
        return FailedCheck(at=live_state.at, took_s=0.0, reason=error or NO_REPORT)
    # Never count as a first run: even without a history, a continuous scan proves as much as a
    # second check.
    return CheckResult(
        report=replace(
            report, past_runs=report.past_runs or 1, interrupted=error or report.interrupted
        ),
        took_s=report.watched_s,
        limits=NO_LIMITS,
        first_run_unknown=False,
    )
