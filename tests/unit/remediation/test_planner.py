"""What the planner reads from etcd after the scan, and the refusals that follow from it."""

from typing import Any

import pytest

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import CORRUPT, ClusterAlarm
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import (
    AlarmForbids,
    GuardedByQueue,
    KeyChangedHands,
    KeysUnseen,
    KeysUnseenNeedHow,
    TooManyKeys,
)
from lockdoctor.remediation.plan.model import RevokePlan, Selection
from lockdoctor.remediation.planner import plan_revocation
from tests.support.eventually import run
from tests.support.factories.remediation import RemediationFixture
from tests.support.factories.reports import a_session, with_alarms
from tests.support.remediation.lock_reports import (
    a_single_key_lock,
    hold_mutex,
    report_for,
    report_on,
)

KEY = b"/l/nightly"


@pytest.fixture
def fixture() -> RemediationFixture:
    return RemediationFixture()


def plan_for(fixture: RemediationFixture, report: Report, **flags: Any) -> RevokePlan:
    return run(plan_revocation(fixture.context, report, Selection(**flags)))


def list_reasons(plan: RevokePlan) -> list[type]:
    """Return why the only candidate was refused; empty if it is a target."""
    assert len(plan.targets + plan.refused) == 1
    return [type(reason) for refusal in plan.refused for reason in refusal.reasons]


@pytest.mark.parametrize(
    ("writes", "has_changed_hands"),
    [
        ("a1", False),
        ("a1 b1", False),
        ("a1 a2", False),
        ("a1 b2", True),
        ("a1 b2 b2", True),
        ("a1 b2 a1", True),
    ],
)
def test_key_is_refused_if_both_its_value_and_its_lease_changed(fixture, writes, has_changed_hands):
    """Each write is a value and a lease."""
    leases = {"1": fixture.session(), "2": fixture.session()}
    for value, lease in writes.split():
        key = fixture.cluster.put(KEY, value.encode(), leases[lease])

    plan = plan_for(fixture, report_for(fixture, report_on(a_single_key_lock(key))))

    assert list_reasons(plan) == [KeyChangedHands] * has_changed_hands


@pytest.mark.parametrize("seen_by", ["scan", "planner", None])
def test_key_is_refused_as_data_if_either_read_saw_a_lock_under_its_name(fixture, seen_by):
    data = report_on(a_single_key_lock(fixture.cluster.put(KEY, b"state", fixture.session())))
    queue = hold_mutex(fixture, KEY, VerdictKind.HEALTHY)
    if seen_by != "planner":
        fixture.cluster.delete(queue.lock.holder.key)

    plan = plan_for(fixture, report_for(fixture, data, *([queue] if seen_by == "scan" else [])))

    assert list_reasons(plan) == ([GuardedByQueue] if seen_by else [])


@pytest.mark.parametrize("max_keys", [2, 3])
def test_plan_lists_every_key_of_a_lease_or_refuses_it_for_max_keys(fixture, max_keys):
    leak = hold_mutex(fixture)
    for name in (b"/a", b"/b"):
        fixture.cluster.put(name, lease_id=leak.lock.holder.lease_id)

    plan = plan_for(
        fixture,
        report_for(fixture, leak),
        action=Action.REVOKE,
        outside_keys=True,
        max_keys=max_keys,
    )

    assert list_reasons(plan) == ([TooManyKeys] if max_keys < 3 else [])
    assert all(len(target.affected_keys) == 3 for target in plan.targets)


def test_corruption_alarm_is_shown_and_refuses_the_target(fixture):
    alarm = ClusterAlarm(CORRUPT, 1)

    plan = plan_for(fixture, with_alarms(report_for(fixture, hold_mutex(fixture)), alarm))

    assert (list_reasons(plan), plan.alarms) == ([AlarmForbids], (alarm,))


@pytest.mark.parametrize("is_keyless", [True, False])
@pytest.mark.parametrize("is_denied", [True, False])
def test_lease_is_refused_if_its_keys_cannot_be_listed(fixture, is_keyless, is_denied):
    report = report_for(fixture, hold_mutex(fixture), sessions=(a_session(fixture.session()),))
    fixture.cluster.attached_keys_denied = is_denied

    plan = plan_for(fixture, report, sessions=is_keyless, force=True)

    assert list_reasons(plan) == [KeysUnseen if is_keyless else KeysUnseenNeedHow] * is_denied
