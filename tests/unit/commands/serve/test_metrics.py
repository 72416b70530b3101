"""The metrics that `serve` adds to those of `check`: counters and per-lock series."""

from collections import Counter

from lockdoctor.commands.serve.metrics import Exporter
from lockdoctor.core.analysis.live_events import EventKind, ScanHealth
from lockdoctor.core.report.report import Report
from tests.project.docs.alerts import Sample, samples
from tests.support.factories.checks import a_leak
from tests.support.factories.live_states import a_live_state, an_event
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report

FINDING = "lockdoctor_finding_held_seconds"


def page(exporter: Exporter, report: Report) -> list[Sample]:
    scraped = samples(
        exporter.render({"prod": a_live_state(report)}, last_reload_succeeded=True).decode()
    )
    names = Counter((sample.name, *sorted(sample.labels.items())) for sample in scraped)
    assert max(names.values()) == 1  # Prometheus refuses a page with the same series twice
    return scraped


def leaks(*names: bytes) -> Report:
    locks = (a_lock(name, holder=a_key(lock=name)) for name in names)
    return a_report(*map(a_lock_report, locks))


def test_events_and_lookups_are_counted_across_monitor_restart() -> None:
    exporter = Exporter(10)
    ended = an_event(EventKind.RELEASED)
    handed_over = an_event(EventKind.HANDED_OVER)
    before = a_live_state(everything(), ended, handed_over, lookups=50)
    exporter.counters.record("prod", ScanHealth(), before)
    exporter.counters.record("prod", before.health, a_live_state(everything(), ended, lookups=10))

    labels = {"cluster": "prod", "prefix": "/my-lock/"}
    scraped = page(exporter, everything())
    assert Sample("lockdoctor_events_total", {**labels, "event": "released"}, 2) in scraped
    assert Sample("lockdoctor_hold_seconds_bucket", {**labels, "le": "15.0"}, 0) in scraped
    assert Sample("lockdoctor_hold_seconds_bucket", {**labels, "le": "60.0"}, 2) in scraped
    assert Sample("lockdoctor_wait_seconds_count", labels, 1) in scraped
    assert Sample("lockdoctor_engine_lookups_total", {"cluster": "prod"}, 60) in scraped


def test_lock_keeps_its_series_until_finding_resolves() -> None:
    """Series must not churn between scrapes when there are more findings than the cap."""
    exporter = Exporter(2)

    def exported_locks(report: Report) -> tuple[set[str], float]:
        scraped = page(exporter, report)
        dropped = next(
            sample.value for sample in scraped if sample.name == "lockdoctor_series_dropped"
        )
        return {sample.labels["lock"] for sample in scraped if sample.name == FINDING}, dropped

    assert exported_locks(leaks(b"/c", b"/d")) == ({"/c", "/d"}, 0)
    assert exported_locks(leaks(b"/a", b"/b", b"/c", b"/d")) == ({"/c", "/d"}, 2)
    assert exported_locks(leaks(b"/a", b"/b", b"/d")) == ({"/a", "/d"}, 1)
    crowded = a_report(a_leak(), *leaks(b"/a", b"/d").lock_groups)
    assert exported_locks(crowded) == ({"/my-lock/orders", "/a"}, 1)  # the critical one gets a slot
    assert exported_locks(a_report()) == (set(), 0)
