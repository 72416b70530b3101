"""
Monitors that were running before a fault report it in time, until the fix, and end it once.

These tests play the rows that once failed. The stage `alarms` plays all, at several times.
"""

import math

import pytest

from lockdoctor.core.analysis.context_builder import MAX_REQUEUE_S
from lockdoctor.core.model.verdict import HARMLESS_VERDICTS, VerdictKind
from tests.simulation.monitors import faults, look_alikes
from tests.simulation.monitors.faults import ETCD_ALARM, FAULTS
from tests.simulation.monitors.play import CHECK, SERVE, WATCH, Times, play
from tests.simulation.monitors.promises import count_alarms, is_excused, judge, play_row
from tests.simulation.monitors.service import TTL_S
from tests.support.paths import ROOT

SHORT = Times(start_s=-340.0, edit_s=400.0, change_s=480.0, fix_s=1000.0, end_s=1120.0)
"""For `serve`, which costs the most CPU. It has a rollover in each stage but the last."""


def name(value):
    return getattr(value, "__name__", None)


def test_every_finding_has_a_row():
    findings = {kind.value for kind in VerdictKind if kind not in HARMLESS_VERDICTS}

    assert {kind for row in FAULTS for kind in row.findings} == {*findings, ETCD_ALARM}


@pytest.mark.parametrize("row", [row for row in FAULTS if row.excuses], ids=name)
def test_manual_names_each_exception(row):
    for excuse in row.excuses:
        page = (ROOT / "docs" / excuse.page).read_text(encoding="utf-8")

        assert excuse.words in " ".join(page.split())


@pytest.mark.parametrize(
    ("row", "monitor"),
    [
        (faults.StalledByKey, CHECK),
        (faults.AbandonedSessions, CHECK),
        (faults.ExpiringWaiters, CHECK),
        (faults.LeakOnBusyEtcd, CHECK),
        (faults.OverdueLease, CHECK),
        (faults.StalledByKey, SERVE),
        (faults.StalledByPage, SERVE),
        (faults.AbandonedSessions, SERVE),
        (faults.SelfDeadlock, SERVE),
        (faults.ExpiringWaiters, SERVE),
        (faults.LockPileUp, SERVE),
        (faults.NoLeader, SERVE),
        (faults.QueueMovedByExpiry, SERVE),
        (faults.Dangling, SERVE),
        (faults.EtcdAlarm, SERVE),
        (faults.OverdueLock, WATCH),
        (faults.Suspect, WATCH),
    ],
    ids=name,
)
def test_running_monitor_keeps_its_promises(row, monitor):
    broken = play_row(row, SHORT if monitor == SERVE else Times.draw(row, 1), [monitor])

    assert [one for one in broken if not is_excused(row, one)] == []


@pytest.mark.parametrize(
    ("row", "times"),
    [
        (faults.AbandonedSessions, SHORT._replace(start_s=-827.065, edit_s=178.7)),
        (faults.SlowSessionLeak, Times.draw(faults.SlowSessionLeak, 2)),
        (faults.GhostLease, SHORT._replace(edit_s=math.inf)),
    ],
    ids=["a sample caught a session's key", "a run had no request", "no reload"],
)
def test_serve_keeps_a_finding_on_leases_over_its_rollovers(row, times):
    assert list(judge(row, SERVE, play(row, SERVE, times), times)) == []


def test_serve_ends_expiring_waiters_soon_after_the_last_one():
    class Stopped(faults.ExpiringWaiters):
        def fix(self):
            """No standby takes their place."""

    looks = play(Stopped, SERVE, SHORT._replace(end_s=1300.0))

    last_s = max(look.at_s for look in looks if look.findings)
    assert SHORT.fix_s < last_s < SHORT.fix_s + TTL_S + MAX_REQUEUE_S + 10


@pytest.mark.parametrize(
    "row", [look_alikes.SlowLeader, look_alikes.IdleOrBusyPage, look_alikes.PageInStep], ids=name
)
def test_healthy_look_alike_raises_no_alarm_in_serve(row):
    assert count_alarms(play(row, SERVE, SHORT)) == 0
