"""A setting changes the verdict, never the facts that a run collects and shows."""

import tempfile
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult, Health
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.summary import status_line
from lockdoctor.config.user_flags import with_scan_flags
from lockdoctor.core.evidence.holds import LimitSource, WarnsAfter
from lockdoctor.core.evidence.queue import GaveUpEarlier
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import count_locks_by_verdict
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.options.cluster import LimitFlags
from lockdoctor.output.messages.suggested_commands import show_command
from lockdoctor.output.status import lock_status
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.runtime.exit_status import scan_exit_status
from tests.support.effort import examples
from tests.support.factories.output import page
from tests.support.scan.repeated_scans import UNLIMITED, looks, nothing
from tests.support.scan.scans import REQUEST, leak, lock, scanned, with_limit

ORDERS = b"/l/orders"
OK, WARNING, CRITICAL = Severity


def give_up(cluster, name=ORDERS):
    """Queue a caller that times out at once, and closes its session."""
    lease_id = cluster.session(60)
    cluster.delete(lock(cluster, name, lease_id))
    cluster.revoke(lease_id)


def stuck_queue(cluster):
    for _ in range(3):
        leak(cluster)


def checks(directory, *steps, flags=None, tables=(), every_s=60.0, is_cached=True):
    policy = Policy(tables=tables, overrides=flags or {}, is_alerting=True)
    request = replace(UNLIMITED, policy=policy, uses_verdict_cache=is_cached)
    return looks(directory, *steps, every_s=every_s, request=request)


def evidence(report, kind):
    verdicts = (verdict for lock in report.lock_groups for verdict in lock.verdicts)
    return [fact for verdict in verdicts for fact in verdict.evidence if isinstance(fact, kind)]


def test_give_ups_within_the_limit_stay_on_screen_with_the_time_of_the_limit(tmp_path):
    def time_out(cluster):
        for _ in range(3):
            give_up(cluster)

    *_, report = checks(tmp_path, nothing, leak, time_out, flags={"max_hold_s": 600.0})
    limits = MetricLimits(warning={}, critical={})
    result = CheckResult(report=report, took_s=0.0, limits=limits, first_run_unknown=False)

    assert (lock_status(report.lock_groups[0]), result.health) == ("ok", Health.OK)
    assert evidence(report, GaveUpEarlier) == [GaveUpEarlier(3)]
    assert "others gave up waiting; warns in 9m" in status_line(result)
    screen = " ".join(page(scan_parts(report), 100).split())
    assert "/l/orders is within its limit of 10m until" in screen
    assert "but at least 3 waiters gave up" in screen


@pytest.mark.parametrize(
    ("setup", "expected"), [(stuck_queue, ("blocking", 1)), (leak, ("unknown", 0))]
)
def test_scan_of_a_hold_whose_start_was_not_seen_fails_only_if_it_blocks(setup, expected):
    report = scanned(setup, with_limit(600.0))

    assert (
        lock_status(report.lock_groups[0]),
        scan_exit_status(report, by_signal=False),
    ) == expected


def test_check_waits_for_the_limit_of_a_blocking_hold(tmp_path):
    reports = checks(
        tmp_path, stuck_queue, *[nothing] * 4, flags={"max_hold_s": 7000.0}, every_s=1800.0
    )

    assert [report.severity for report in reports] == [OK, OK, OK, OK, CRITICAL]
    assert lock_status(reports[3].lock_groups[0]) == "blocking"
    assert evidence(reports[3], WarnsAfter) == [WarnsAfter(7000.0)]


@pytest.mark.parametrize(("neighbors", "limit_s"), [(0, 60.0), (20, 60.0), (20, 86400.0)])
def test_leak_stays_critical_while_callers_give_up_between_checks(tmp_path, neighbors, limit_s):
    def begin(cluster):
        leak(cluster)
        for number in range(neighbors):
            leak(cluster, b"/l/jobs/%d" % number)

    def one_caller(cluster):
        give_up(cluster)
        for _ in range(10):
            cluster.put(b"/elsewhere")

    tables = (ConfigTable(b"/l/jobs/*", {"max_hold_s": limit_s}, scope=Scope.PATTERN),)
    reports = checks(
        tmp_path, begin, *[one_caller] * 20, flags={"max_hold_s": 180.0}, tables=tables
    )

    assert {report.severity for report in reports[5:]} == {CRITICAL}
    assert all(report.located_findings[0].lock.gave_up_count for report in reports[5:])


@pytest.mark.parametrize(("every_s", "critical_runs"), [(240.0, 3), (3600.0, 1)])
def test_leak_is_a_warning_again_once_nobody_has_wanted_it_lately(tmp_path, every_s, critical_runs):
    steps = leak, nothing, give_up, *[nothing] * 3

    reports = checks(tmp_path, *steps, flags={"max_hold_s": 180.0}, every_s=every_s)

    after = [CRITICAL] * critical_runs + [WARNING] * (4 - critical_runs)
    assert [report.severity for report in reports] == [OK, WARNING, *after]
    assert evidence(reports[-1], GaveUpEarlier) == [GaveUpEarlier(1)]


@pytest.mark.parametrize("callers", [nothing, give_up])
@pytest.mark.parametrize(
    ("flags", "minute"),
    [
        ({}, 12),
        ({"max_wait_s": 3000.0}, 52),
        ({"max_wait_s": 300.0}, 8),
        ({"max_wait_s": 300.0, "max_hold_s": 7200.0}, 8),
    ],
)
def test_max_wait_replaces_the_ten_minutes_of_blocking(tmp_path, callers, flags, minute):
    def begin(cluster):
        (stuck_queue if callers is nothing else leak)(cluster)
        callers(cluster)

    reports = checks(tmp_path, begin, *[callers] * (minute // 4), flags=flags, every_s=240.0)

    assert [report.severity for report in reports] == [*[OK] * (minute // 4), WARNING]
    assert [verdict.kind for verdict in reports[-1].findings] == [VerdictKind.BLOCKED_QUEUE]


def test_zero_max_wait_warns_as_soon_as_anyone_waits_and_hides_no_suspect(tmp_path):
    flags = {"max_wait_s": 0.0}

    reports = checks(tmp_path, leak, nothing, leak, flags=flags)
    alone = scanned(leak, replace(REQUEST, policy=Policy(overrides=flags)))

    assert [report.severity for report in reports] == [OK, OK, WARNING]
    assert [verdict.kind for verdict in alone.findings] == [VerdictKind.SUSPECTED_LEAK]


@pytest.mark.parametrize(
    ("scope", "flags", "source"),
    [
        (None, {"max_hold_s": 5.0}, LimitSource("--max-hold")),
        (None, {"critical_hold_s": 5.0}, LimitSource("--critical-hold")),
        (Scope.PREFIX, {}, LimitSource("[[prefix]]")),
        (Scope.PREFIX, {"max_hold_s": 5.0}, LimitSource("--max-hold", "[[prefix]]", 10.0)),
        (Scope.NAME, {"max_hold_s": 5.0}, LimitSource("[[lock]]", "--max-hold", 5.0)),
        (Scope.NAME, {"max_hold_s": 10.0}, LimitSource("[[lock]]")),
    ],
)
def test_leak_names_the_source_of_its_limit_and_what_that_overrides(scope, flags, source):
    tables = (ConfigTable(ORDERS, {"max_hold_s": 10.0}, scope=scope),) if scope else ()

    report = scanned(leak, replace(REQUEST, policy=Policy(tables=tables, overrides=flags)))

    assert evidence(report, LimitSource) == [source]
    screen = " ".join(page(scan_parts(report), 100).split())
    assert f"from {source.setting})" in screen
    assert (source.sentence() in screen) is (source.overridden is not None)


NAMES = st.sampled_from([ORDERS, b"/l/jobs/1", b"/l/jobs/2"])
LIMITS = st.sampled_from(
    [
        {},
        {"max_hold_s": 150.0},
        {"max_hold_s": 86400.0},
        {"max_hold_s": 86400.0, "max_wait_s": 100.0},
        {"max_wait_s": 0.0},
        {"kind": Kind.ELECTION},
    ]
)


def unlock(cluster, name):
    keys = [key for key in cluster.key_names if key.startswith(name + b"/")]
    if keys:
        cluster.delete(min(keys))


def give_up_if_held(cluster, name):
    if any(key.startswith(name + b"/") for key in cluster.key_names):
        give_up(cluster, name)


ACTIONS = st.tuples(st.sampled_from([leak, unlock, give_up_if_held]), NAMES)


def list_queues(report):
    """Return the locks that block others, each with its waiters and give-ups."""
    return {
        lock.lock.name: (len(lock.lock.waiters), lock.gave_up_count, lock.held_s // 10)
        for lock in report.all_locks
        if lock.lock.waiters or lock.gave_up_count
    }


def list_verdicts(report):
    findings = [(verdict.kind, verdict.lock, verdict.severity) for verdict in report.findings]
    return findings, +count_locks_by_verdict(report.recognized_groups, report.cached), report.notes


@examples(8)
@given(st.lists(ACTIONS, min_size=2, max_size=5), LIMITS, LIMITS, LIMITS)
def test_neither_settings_nor_the_cache_change_the_facts(actions, flags, of_jobs, of_orders):
    def begin(cluster):
        leak(cluster)
        leak(cluster, b"/l/jobs/1")

    steps = [begin, nothing, *(partial(action, name=name) for action, name in actions), nothing]
    tables = (
        ConfigTable(b"/l/jobs/*", of_jobs, scope=Scope.PATTERN),
        ConfigTable(ORDERS, of_orders, scope=Scope.NAME),
        ConfigTable(b"/l/jobs/1/", {"kind": Kind.ELECTION}, scope=Scope.NAME),
    )

    def play(**settings):
        with tempfile.TemporaryDirectory() as directory:
            return checks(Path(directory), *steps, every_s=65.0, **settings)

    cached, plain = (play(flags=flags, tables=tables, is_cached=value) for value in (True, False))

    assert list(map(list_verdicts, cached)) == list(map(list_verdicts, plain))
    assert list(map(list_queues, cached)) == list(map(list_queues, play(is_cached=False)))


@pytest.mark.parametrize(("declared", "flags"), [(ORDERS, ""), (b"/l/other", " --max-hold 2s")])
def test_printed_command_does_not_make_a_flag_win_over_the_table_of_the_lock(declared, flags):
    tables = (ConfigTable(declared, {"max_hold_s": 3600.0}, scope=Scope.NAME),)
    policy = Policy(tables=tables, overrides={"max_hold_s": 2.0, "max_ttl_s": 90.0})
    user_flags = with_scan_flags(UserFlags(), LimitFlags(**policy.overrides), policy, ())

    (lock_report,) = scanned(stuck_queue, replace(REQUEST, policy=policy)).lock_groups

    command = show_command(lock_report.lock, user_flags)
    assert command == f"lockdoctor show /l/orders{flags} --max-ttl 90s"
