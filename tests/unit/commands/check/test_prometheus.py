"""The gauges of `check`, read back with the Prometheus client's parser."""

import io

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.prometheus import MAX_LOCK_SERIES, write_prometheus
from lockdoctor.core.formatting import printable
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.commands.gauges import samples, value
from tests.support.factories.checks import (
    FAILED,
    a_check_result,
    a_healthy_lock,
    a_leak,
    some_clusters,
)
from tests.support.factories.report_examples import HOSTILE, an_accepted_leak
from tests.support.factories.reports import (
    NOON,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
)


def test_gauges_report_counts_per_prefix() -> None:
    gauges = samples(a_check_result(a_leak(), a_healthy_lock(), sessions=(a_session(),)))
    prefix_label = {"prefix": "/my-lock/"}

    assert value(gauges, "up") == 1
    assert value(gauges, "status") == 2
    assert value(gauges, "last_run_timestamp_seconds") == NOON
    assert value(gauges, "duration_seconds") == 0.1234
    assert value(gauges, "lookups") == 5
    assert value(gauges, "sessions") == 1
    assert value(gauges, "held", **prefix_label) == 2
    assert value(gauges, "waiters", **prefix_label) == 4
    assert value(gauges, "oldest_hold_seconds", **prefix_label) == 12_000
    assert value(gauges, "locks", verdict="leaked-lock", **prefix_label) == 1
    assert value(gauges, "locks", verdict="healthy", **prefix_label) == 1
    assert (
        value(gauges, "findings", verdict="leaked-lock", severity="critical", **prefix_label) == 1
    )


def test_absent_findings_are_exported_as_zero() -> None:
    """Otherwise an alert would keep firing on the last value."""
    gauges = samples(a_check_result(a_healthy_lock()))
    findings = {labels: n for (name, labels), n in gauges.items() if name == "lockdoctor_findings"}

    verdicts = {dict(labels)["verdict"] for labels in findings}
    assert verdicts == {kind.value for kind in VerdictKind} - {
        "expiring",
        "shared-lease",
        "idle-session",
        "undetermined",
        "healthy",
    }
    assert set(findings.values()) == {0.0}


def test_accepted_finding_has_separate_gauge() -> None:
    gauges = samples(a_check_result(an_accepted_leak()))
    labels = {"prefix": "/my-lock/", "verdict": "leaked-lock"}

    assert value(gauges, "findings", severity="warning", **labels) == 0
    assert value(gauges, "accepted", **labels) == 1


def test_session_finding_has_empty_prefix_label() -> None:
    verdict = replace(a_verdict(VerdictKind.LEAKED_SESSION), lock=None, key=None)
    gauges = samples(a_check_result(session_verdicts=(verdict,)))

    labels = {"prefix": "", "verdict": "leaked-session", "severity": "warning"}
    assert value(gauges, "findings", **labels) == 1


def test_sessions_gauge_is_present_on_first_run() -> None:
    assert value(samples(a_check_result(past_runs=0)), "sessions") == 0


def test_failed_check_exports_up_0_and_no_counts() -> None:
    gauges = samples(FAILED)

    assert {name for name, _ in gauges} == {
        "lockdoctor_up",
        "lockdoctor_status",
        "lockdoctor_last_run_timestamp_seconds",
        "lockdoctor_duration_seconds",
    }
    assert value(gauges, "up") == 0
    assert value(gauges, "status") == 3


def test_interrupted_check_exports_up_0_with_partial_counts() -> None:
    gauges = samples(a_check_result(a_leak(), interrupted="the time-out is over"))

    assert value(gauges, "up") == 0
    assert value(gauges, "status") == 2
    assert value(gauges, "waiters", prefix="/my-lock/") == 4


def test_series_count_does_not_grow_with_healthy_locks() -> None:
    one = samples(a_check_result(a_leak()))
    many = samples(
        a_check_result(a_leak(), *(a_healthy_lock(b"/my-lock/%d" % n) for n in range(50)))
    )

    assert one.keys() == many.keys()
    assert {label for _, labels in one for label, _ in labels} == {
        "prefix",
        "lock",
        "verdict",
        "severity",
    }


def test_only_the_worst_and_oldest_findings_name_their_lock() -> None:
    names = [b"/my-lock/%03d" % n for n in range(MAX_LOCK_SERIES + 20)]
    suspects = [a_lock_report(a_lock(name, holder=a_key(lock=name))) for name in names]
    assert suspects[-1].age
    suspects[-1] = replace(suspects[-1], age=replace(suspects[-1].age, at_least_s=99_000))

    gauges = samples(a_check_result(*suspects, a_leak()))

    named = {dict(labels)["lock"] for name, labels in gauges if name == "lockdoctor_lock_finding"}
    assert len(named) == MAX_LOCK_SERIES
    assert {"/my-lock/orders", names[-1].decode()} <= named
    assert {labels for name, labels in gauges if name == "lockdoctor_lock_blocking"} == {
        labels for name, labels in gauges if name == "lockdoctor_lock_finding"
    }


@pytest.mark.parametrize("prefix", [*HOSTILE, b""])
def test_any_prefix_yields_parseable_label(prefix: bytes) -> None:
    lock = a_lock(prefix + b"x")
    report: Report = a_report(
        a_lock_report(lock, a_verdict(lock=lock), prefix=prefix),
        prefixes=(prefix,),
        past_runs=1,
    )
    gauges = samples(replace(a_check_result(), report=report))

    assert value(gauges, "held", prefix=printable(prefix)) == 1


def test_textfile_has_help_and_type_but_no_timestamps() -> None:
    """This is the format that node_exporter's textfile collector expects."""
    out = io.StringIO()
    write_prometheus(FAILED, out, {})

    assert out.getvalue().startswith(
        "# HELP lockdoctor_up 1 if the scan of etcd completed, else 0.\n"
        "# TYPE lockdoctor_up gauge\n"
        "lockdoctor_up 0.0\n"
    )
    assert out.getvalue().endswith("\n")


def test_multi_cluster_samples_have_cluster_label() -> None:
    gauges = samples(some_clusters())

    assert value(gauges, "up", cluster="fra1") == 1
    assert value(gauges, "up", cluster="lon|1") == 0
    assert value(gauges, "status", cluster="ams1") == 0
    assert value(gauges, "waiters", cluster="fra1", prefix="/my-lock/") == 4
    assert value(gauges, "waiters", cluster="lon|1", prefix="/my-lock/") is None
