"""A prefix without keys: usually no lock is held, sometimes the prefix is mistyped."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.notes import SimilarPrefix, similar_prefixes
from lockdoctor.analysis.report import Report
from lockdoctor.check.health import CheckResult, Health
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.check.nagios import status_line, write_nagios
from lockdoctor.formatting import printable
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.output.messages.findings import outcome_text
from lockdoctor.output.messages.steps import next_steps
from lockdoctor.runtime.terminal import ExitStatus, scan_status, show_status
from lockdoctor.watch.runner import begin_text
from tests.support.factories.reports import a_lock_report, a_verdict
from tests.support.fakes.cluster import START, FakeCluster
from tests.unit.scan.test_single_scan import REQUEST, leak, scanned
from tests.unit.scan.test_with_history import ONE_LOOK, looks

NOT_EXAMINED, FINE = ExitStatus.NOT_EXAMINED, ExitStatus.NOTHING_FOUND


def two_locks(cluster: FakeCluster) -> None:
    """Take two locks below /my-lock/."""
    leak(cluster, b"/my-lock/a")
    leak(cluster, b"/my-lock/b")


def of(prefix: bytes, setting: Callable[[FakeCluster], object] = two_locks) -> Report:
    """Scan one prefix."""
    return scanned(setting, replace(REQUEST, prefixes=(prefix,)))


def checked(report: Report) -> CheckResult:
    """Return the check of a later run."""
    limits = MetricLimits(warning={}, critical={})
    return CheckResult(report=report, took_s=0.1, limits=limits, first_run_unknown=False)


@pytest.mark.parametrize("after_s", [number / 2000 for number in range(1, 12)])
def test_a_lock_that_is_taken_meanwhile_makes_no_similar_prefix(after_s: float) -> None:
    """Its key is below the prefix itself."""

    def setting(cluster: FakeCluster) -> None:
        cluster.at(START + after_s, lambda: leak(cluster, b"/new/a"))

    assert of(b"/new/", setting).similar_prefixes == ()


@pytest.mark.parametrize(
    ("prefix", "similar"),
    [
        *((text, b"/my-lock/") for text in (b"my-lock", b"my-lock/", b"/my-lock//", b"/My-Lock/")),
        *((text, b"/my-lock/") for text in (b"/my-lock/*", b" /my-lock/", b"'/my-lock/'")),
        *((text, b"/my-lock/") for text in (b"%2Fmy-lock%2F", b"/my-lock/694d71ddacfda227")),
    ],
)
def test_a_mistyped_prefix_is_not_examined(prefix: bytes, similar: bytes) -> None:
    """No key is below it, but the prefix has keys that people mean when they paste this."""
    report = of(prefix)

    assert report.similar_prefixes == (SimilarPrefix(prefix=prefix, similar=similar, keys=2),)
    assert outcome_text(report).startswith(
        f"No key starts with '{printable(prefix)}'. Did you mean /my-lock/ (2 keys)?"
    )
    assert scan_status(report, by_signal=False) is NOT_EXAMINED
    assert checked(report).health is Health.UNKNOWN
    assert status_line(checked(report)) == (
        f"LOCKDOCTOR UNKNOWN - No key starts with '{printable(prefix)}'."
        " Did you mean /my-lock/ (2 keys)?"
    )
    assert begin_text(report).endswith("(2 keys)?")


@pytest.mark.parametrize("prefix", [b"/nothing/", b"/my-lock-2/", b"/", b"\xff"])
def test_an_empty_prefix_is_normal(prefix: bytes) -> None:
    """No lock is held now, and no similar prefix has keys."""
    report = of(prefix, lambda _: None) if prefix == b"/" else of(prefix)

    assert scan_status(report, by_signal=False) is FINE
    assert checked(report).health is Health.OK
    assert report.empty_prefixes == (prefix,)
    commands = [step.command for step in next_steps(report)]
    assert commands == ([] if prefix == b"/" else ["lockdoctor scan /"])
    assert "0 locks" in status_line(checked(report))
    assert "0 locks" in status_line(checked(replace(report, past_runs=1)))


def test_a_prefix_with_keys_in_an_earlier_run_is_not_mistyped(tmp_path: Path) -> None:
    """Its locks were released since."""
    request = replace(ONE_LOOK, prefixes=(b"jobs/",))

    def take(cluster: FakeCluster) -> None:
        two_locks(cluster)
        leak(cluster, b"/jobs/a")
        leak(cluster, b"jobs/a")

    def release(cluster: FakeCluster) -> None:
        for key in [key for key in cluster._keys if key.startswith(b"jobs/")]:
            cluster.delete(key)

    _, empty = looks(tmp_path, take, release, request=request)
    (mistyped,) = looks(tmp_path, two_locks, request=replace(request, prefixes=(b"my-lock/",)))

    assert (empty.all_locks, empty.similar_prefixes) == ((), ())
    assert outcome_text(empty) == "No locks."
    assert scan_status(empty, by_signal=False) is FINE
    assert scan_status(mistyped, by_signal=False) is NOT_EXAMINED


def test_a_user_without_the_permission_gets_no_hint() -> None:
    """The similar prefix may not be read: the empty one is empty."""

    def denied(cluster: FakeCluster) -> None:
        two_locks(cluster)
        cluster.denied_prefixes |= set(similar_prefixes(b"my-lock"))

    assert scan_status(of(b"my-lock", denied), by_signal=False) is FINE


def test_locks_that_could_not_be_judged_were_not_examined() -> None:
    """One reading without an earlier run: 3 for a scan, 0 for show, OK for a check."""
    report = scanned(two_locks, replace(ONE_LOOK, prefixes=(b"/my-lock/",)))

    assert outcome_text(report) == "2 locks: 2 unknown."
    assert scan_status(report, by_signal=False) is NOT_EXAMINED
    assert show_status(report, by_signal=False) is FINE
    later = checked(replace(report, past_runs=1))
    assert status_line(later).startswith("LOCKDOCTOR OK - 2 locks")


def test_a_check_of_young_locks_has_their_ages_and_waiters() -> None:
    """Also where one of them is judged; its text has the command that finds a leak."""

    def queue(cluster: FakeCluster) -> None:
        two_locks(cluster)
        leak(cluster, b"/my-lock/a")

    report = replace(scanned(queue, replace(ONE_LOOK, prefixes=(b"/my-lock/",))), past_runs=1)
    healthy = a_lock_report(None, a_verdict(VerdictKind.HEALTHY))
    report = replace(report, lock_groups=(*report.all_locks, healthy))
    out = io.StringIO()
    write_nagios(checked(report), out)

    assert (report.undetermined_number, report.lock_number) == (2, 3)
    assert out.getvalue().startswith("LOCKDOCTOR OK - 3 locks")
    assert "1 waiter" in out.getvalue()
    assert "lockdoctor show /my-lock/a" in out.getvalue()
