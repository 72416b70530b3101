"""Suspected leaks in the status line, and group findings in each output."""

import io
import re

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.check.prometheus import write_prometheus
from lockdoctor.commands.check.summary import status_line
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import CachedLocks
from tests.project.docs.alerts import assert_firing, samples
from tests.support.factories.checks import (
    a_check_result,
    a_duplicate,
    a_healthy_lock,
    a_leak,
    a_pile_up,
    a_suspect,
)
from tests.support.factories.notifications import PROGRAM, Recipient
from tests.support.factories.reports import HOLDER, a_lock, a_verdict


def render(write, checked, *more):
    out = io.StringIO()
    write(checked, out, *more)
    return out.getvalue()


@pytest.mark.parametrize(
    ("locks", "line"),
    [
        ([a_healthy_lock()], "OK - 1 lock, 0 waiters"),
        ([a_suspect()], "OK - /my-lock/ held 16m+, no waiters; warns in 44m"),
        (
            [a_suspect(b"/a", held_s=400.0), a_suspect(b"/b")],
            "OK - /b held 16m+, no waiters; warns in 44m; 1 more suspect",
        ),
        ([a_suspect(warns=True)], "WARNING - /my-lock/ suspect: held 16m+, no waiters"),
        (
            [a_suspect(waiters=5, gave_up=180)],
            "WARNING - /my-lock/ blocking: held 16m+, 5 waiters; others gave up waiting",
        ),
        (
            [a_suspect(waiters=9), replace(a_leak(), max_hold_s=30.0)],
            "CRITICAL - /my-lock/orders leaked: held 3h20m+ (max 30s), 4 waiters; also 1 blocking",
        ),
    ],
)
def test_status_line_leads_with_worst_lock(locks, line):
    assert status_line(a_check_result(*locks)) == f"LOCKDOCTOR {line}"


def test_cached_and_sampled_suspect_have_same_status_line():
    cached = CachedLocks(
        prefix=b"/my-lock/",
        kind=Kind.LOCK,
        verdict=VerdictKind.SUSPECTED_LEAK,
        lock_count=1,
        oldest=a_lock(b"/my-lock/"),
        oldest_s=970.0,
        longest_s=float("inf"),
        warns_at_s=3600.0,
    )

    assert status_line(a_check_result(cached=(cached,))) == status_line(a_check_result(a_suspect()))


@pytest.mark.parametrize(
    ("lock", "has_hint"),
    [
        (a_suspect(warns=True), True),
        (a_suspect(waiters=2), True),
        (a_suspect(waiters=2, gave_up=9), True),
        (a_suspect(), False),
        (a_leak(), True),
        (replace(a_leak(), family_releases=50), False),
    ],
)
def test_leader_hint_is_printed_only_for_findings_that_may_be_leaders(lock, has_hint):
    assert ("lockdoctor init" in render(write_nagios, a_check_result(lock))) is has_hint


def test_blocking_lock_shows_holder_lease_but_not_waiter_lease():
    lock = a_suspect(waiters=1)

    text = render(write_nagios, a_check_result(lock))

    assert hex_id(HOLDER) in text
    assert not re.search(rf"\b{hex_id(lock.lock.waiters[0].lease_id)}\b", text)


@pytest.mark.parametrize("verdict", [a_pile_up(), a_duplicate()], ids=lambda v: v.kind.value)
def test_group_finding_warns_and_alerts_under_its_prefix(verdict):
    checked = a_check_result(group_verdicts=(verdict,), prefixes=(b"/other/", b"/my-lock/"))

    gauges = samples(render(write_prometheus, checked, {}))

    assert (checked.health, checked.metrics.findings) == (Health.WARNING, 1)
    assert [s.labels for s in gauges if s.name == "lockdoctor_findings" and s.value] == [
        {"prefix": "/my-lock/", "verdict": verdict.kind.value, "severity": "warning"}
    ]
    assert_firing(gauges, ("EtcdLockFindingWarning", ""))


@pytest.mark.parametrize("prefix", [b"/my-lock/", b"/my-lock/job-1"])
def test_each_group_is_notified_once_and_resolved_only_by_its_own_prefix(prefix):
    groups = [a_pile_up()]
    if prefix == b"/my-lock/":
        groups += [a_pile_up(b"/my-lock/task-*"), a_duplicate(), a_duplicate("10.0.0.8:80")]

    recipient = Recipient(PROGRAM)

    def events(prefixes, *verdicts):
        return recipient.events(a_check_result(group_verdicts=verdicts, prefixes=prefixes))

    assert events((prefix,), *groups) == ["opened"] * len(groups)
    assert events((prefix,), *groups) == []
    assert events((b"/other/",)) == []
    assert events((prefix,)) == ["ended"] * len(groups)


@pytest.mark.parametrize("limit_s", [30.0, 3600.0])
def test_expiring_hold_is_named_for_its_give_ups_but_promises_no_warning(limit_s):
    lock = a_suspect(gave_up=3)
    verdict = a_verdict(VerdictKind.EXPIRING, lock=lock.lock, severity=Severity.OK)

    line = status_line(a_check_result(replace(lock, verdicts=(verdict,), max_hold_s=limit_s)))

    assert line.startswith("LOCKDOCTOR OK - /my-lock/ held 16m+")
    assert line.endswith("gave up waiting")
