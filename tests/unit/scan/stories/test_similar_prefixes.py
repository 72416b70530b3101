"""Tests for an empty prefix, which usually means no lock is held but may be a typo."""

import io
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult, Health
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.nagios import status_line, write_nagios
from lockdoctor.commands.watch.runner import format_start_message
from lockdoctor.core.formatting import printable
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.notes import SimilarPrefix, suggest_prefixes
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.run_notes import note_text
from lockdoctor.runtime.exit_status import ExitStatus, scan_exit_status, show_exit_status
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.reports import a_lock_report, a_verdict
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.repeated_scans import ONE_LOOK, looks
from tests.support.scan.scans import REQUEST, leak, scanned

NOT_EXAMINED, FINE = ExitStatus.NOT_EXAMINED, ExitStatus.NOTHING_FOUND


def two_locks(cluster: FakeCluster) -> None:
    """Acquire two locks under /my-lock/."""
    leak(cluster, b"/my-lock/a")
    leak(cluster, b"/my-lock/b")


def scan_prefix(prefix: bytes, setup: Callable[[FakeCluster], object] = two_locks) -> Report:
    return scanned(setup, replace(REQUEST, prefixes=(prefix,)))


def checked(report: Report) -> CheckResult:
    """Wrap a report in the result of a check."""
    limits = MetricLimits(warning={}, critical={})
    return CheckResult(report=report, took_s=0.1, limits=limits, first_run_unknown=False)


@pytest.mark.parametrize("after_s", [number / 2000 for number in range(1, 12)])
def test_lock_acquired_during_scan_is_not_suggested_as_similar_prefix(after_s: float) -> None:

    def setup(cluster: FakeCluster) -> None:
        cluster.at(START + after_s, lambda: leak(cluster, b"/new/a"))

    assert scan_prefix(b"/new/", setup).similar_prefixes == ()


@pytest.mark.parametrize("prefix", [b"/new/", b"/new//"])
@pytest.mark.parametrize("after_s", [number / 1000 for number in range(1, 25)])
def test_lock_held_between_two_requests_is_no_sign_of_a_typo(prefix: bytes, after_s: float) -> None:
    def setup(cluster: FakeCluster) -> None:
        lease_id = cluster.session(60)
        cluster.at(START + after_s, lambda: cluster.put(prefix + b"lock", lease_id=lease_id))
        cluster.at(START + after_s + 0.001, lambda: cluster.revoke(lease_id))

    assert scanned(setup, replace(ONE_LOOK, prefixes=(prefix,))).similar_prefixes == ()


@pytest.mark.parametrize(
    ("prefix", "similar"),
    [
        *((text, b"/my-lock/") for text in (b"my-lock", b"my-lock/", b"/my-lock//", b"/My-Lock/")),
        *((text, b"/my-lock/") for text in (b"/my-lock/*", b" /my-lock/", b"'/my-lock/'")),
        *(
            (text, b"/my-lock/")
            for text in (b"/my-l/", b"%2Fmy-lock%2F", b"/my-lock/694d71ddacfda227")
        ),
    ],
)
def test_mistyped_prefix_gets_suggestion_and_unknown_status(prefix: bytes, similar: bytes) -> None:
    report = scan_prefix(prefix)

    assert report.similar_prefixes == (SimilarPrefix(prefix=prefix, similar=similar, keys=2),)
    assert note_text(report.similar_prefixes[0]).startswith(
        f"No key starts with '{printable(prefix)}'. Did you mean /my-lock/ (2 keys)?"
    )
    assert scan_exit_status(report, by_signal=False) is NOT_EXAMINED
    assert checked(report).health is Health.UNKNOWN
    assert status_line(checked(report)) == (
        f"LOCKDOCTOR UNKNOWN - No key starts with '{printable(prefix)}'."
        " Did you mean /my-lock/ (2 keys)?"
    )
    assert format_start_message(report).endswith("(2 keys)?")


@pytest.mark.parametrize("prefix", [b"/nothing/", b"/my-lock-2/", b"/", b"\xff"])
def test_empty_prefix_without_similar_one_is_ok(prefix: bytes) -> None:
    report = scan_prefix(prefix, lambda _: None) if prefix == b"/" else scan_prefix(prefix)

    assert scan_exit_status(report, by_signal=False) is FINE
    assert checked(report).health is Health.OK
    assert report.empty_prefixes == (prefix,)
    commands = [step.command for step in next_steps(report)]
    assert commands == ([] if prefix == b"/" else ["lockdoctor scan /"])
    assert "0 locks" in status_line(checked(report))
    assert "0 locks" in status_line(checked(replace(report, past_runs=1)))


def test_prefix_that_had_keys_in_prior_run_is_not_called_mistyped(tmp_path: Path) -> None:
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
    assert scan_exit_status(empty, by_signal=False) is FINE
    assert scan_exit_status(mistyped, by_signal=False) is NOT_EXAMINED


@pytest.mark.parametrize(
    ("prefix", "similar"),
    [
        (b"/my-lok/", b"/my-lock/"),
        (b"/my_lock/a/", b"/my-lock/a/"),
        (b"/tenants/1/biling/", b"/tenants/1/billing/"),
        (b"/tenants/2/billing/", None),
        (b"/my-lock/c/", None),
        (b"/my-lok/c/", None),
        (b"/other/", None),
    ],
)
@pytest.mark.parametrize("is_free", [False, True])
def test_typo_of_a_prefix_in_the_history_is_corrected(
    tmp_path: Path, prefix: bytes, similar: bytes | None, *, is_free: bool
) -> None:
    def take(cluster: FakeCluster) -> None:
        two_locks(cluster)
        leak(cluster, b"/tenants/1/billing")

    async def scenario() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        take(cluster)
        for scanned_prefix in (b"/", prefix):
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(tmp_path / "history", anchor) as history:
                request = replace(ONE_LOOK, prefixes=(scanned_prefix,))
                report = await scan(request, ScanEnvironment(cluster, clock, history=history))
            for key in cluster.key_names if is_free else ():
                cluster.delete(key)
        return report

    report = run(scenario())

    assert [note.similar for note in report.similar_prefixes] == [similar] * bool(similar)
    assert checked(report).health is (Health.UNKNOWN if similar else Health.OK)


def test_unreadable_similar_prefix_gives_no_hint() -> None:

    def denied(cluster: FakeCluster) -> None:
        two_locks(cluster)
        cluster.denied_prefixes |= set(suggest_prefixes(b"my-lock"))

    assert scan_exit_status(scan_prefix(b"my-lock", denied), by_signal=False) is FINE


def test_undetermined_locks_fail_scan_but_not_show_or_check() -> None:
    report = scanned(two_locks, replace(ONE_LOOK, prefixes=(b"/my-lock/",)))

    assert len(report.undetermined) == report.lock_count == 2
    assert scan_exit_status(report, by_signal=False) is NOT_EXAMINED
    assert show_exit_status(report, by_signal=False) is FINE
    later = checked(replace(report, past_runs=1))
    assert status_line(later).startswith("LOCKDOCTOR OK - 2 locks")


def test_check_of_young_locks_shows_waiters_and_show_command() -> None:

    def queue(cluster: FakeCluster) -> None:
        two_locks(cluster)
        leak(cluster, b"/my-lock/a")

    report = replace(scanned(queue, replace(ONE_LOOK, prefixes=(b"/my-lock/",))), past_runs=1)
    healthy = a_lock_report(None, a_verdict(VerdictKind.HEALTHY))
    report = replace(report, lock_groups=(*report.all_locks, healthy))
    out = io.StringIO()
    write_nagios(checked(report), out)

    assert (report.undetermined_count, report.lock_count) == (2, 3)
    assert out.getvalue().startswith("LOCKDOCTOR OK - 3 locks")
    assert "1 waiter" in out.getvalue()
    assert "lockdoctor show /my-lock/a" in out.getvalue()
