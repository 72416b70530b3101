"""What /metrics adds to the metrics of a check: counters, and locks by name."""

from __future__ import annotations

from collections import Counter

from lockdoctor.analysis.live_events import EventKind, ScanHealth
from lockdoctor.analysis.report import Report
from lockdoctor.serve.metrics import Exporter
from tests.project.docs.alerts import Sample, samples
from tests.support.factories.live_states import a_picture, an_event
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report

FINDING = "lockdoctor_finding_held_seconds"


def page(exporter: Exporter, report: Report) -> list[Sample]:
    found = samples(exporter.page({"prod": a_picture(report)}, has_reloaded=True).decode())
    names = Counter((each.name, *sorted(each.labels.items())) for each in found)
    assert max(names.values()) == 1  # Prometheus refuses a page with the same series twice
    return found


def leaks(*names: bytes) -> Report:
    locks = (a_lock(name, holder=a_key(lock=name)) for name in names)
    return a_report(*map(a_lock_report, locks))


def test_events_are_counted_by_prefix() -> None:
    """Holds and waits by their time; a look-up is counted once, also after a new start."""
    exporter = Exporter(10)
    ended = an_event(EventKind.RELEASED)
    passed_on = an_event(EventKind.HANDED_OVER)
    before = a_picture(everything(), ended, passed_on, lookups=50)
    exporter.counters.count("prod", ScanHealth(), before)
    exporter.counters.count("prod", before.health, a_picture(everything(), ended, lookups=10))

    of_prefix = {"cluster": "prod", "prefix": "/my-lock/"}
    found = page(exporter, everything())
    assert Sample("lockdoctor_events_total", {**of_prefix, "event": "released"}, 2) in found
    assert Sample("lockdoctor_hold_seconds_bucket", {**of_prefix, "le": "15.0"}, 0) in found
    assert Sample("lockdoctor_hold_seconds_bucket", {**of_prefix, "le": "60.0"}, 2) in found
    assert Sample("lockdoctor_wait_seconds_count", of_prefix, 1) in found
    assert Sample("lockdoctor_engine_lookups_total", {"cluster": "prod"}, 60) in found


def test_a_lock_keeps_its_series_until_its_finding_ends() -> None:
    """With too many findings, no series begins and ends at each scrape."""
    exporter = Exporter(2)

    def shown(report: Report) -> tuple[set[str], float]:
        found = page(exporter, report)
        dropped = next(each.value for each in found if each.name == "lockdoctor_series_dropped")
        return {each.labels["lock"] for each in found if each.name == FINDING}, dropped

    assert shown(leaks(b"/c", b"/d")) == ({"/c", "/d"}, 0)
    assert shown(leaks(b"/a", b"/b", b"/c", b"/d")) == ({"/c", "/d"}, 2)
    assert shown(leaks(b"/a", b"/b", b"/d")) == ({"/a", "/d"}, 1)
    assert shown(a_report()) == (set(), 0)
