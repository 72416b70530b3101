"""Cluster alarms: their order, their effect on status and the actions they forbid."""

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.selfcheck.rules import CheckLevel, SelfCheckData, analyze
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import CORRUPT, NOSPACE, ClusterAlarm, has_alarm, sort_alarms
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.verdict import Severity
from lockdoctor.core.write_policy.reasons import AlarmForbids
from lockdoctor.output.messages.remedies import alarm_remedy, alarm_text
from lockdoctor.remediation.plan.approval import FreshSamples, approve_candidate
from lockdoctor.remediation.plan.model import Refusal, Selection, Target
from lockdoctor.remediation.plan.selection import select_candidates
from lockdoctor.runtime.exit_status import ExitStatus, scan_exit_status
from tests.support.factories.checks import a_check_result, a_healthy_lock
from tests.support.factories.reports import (
    HOLDER,
    NOON,
    a_lease_sample,
    a_lock_report,
    a_report,
    with_alarms,
)

FULL = ClusterAlarm(NOSPACE, 0xA1)
DAMAGED = ClusterAlarm(CORRUPT, 0)


def test_alarms_are_deduplicated_and_sorted_worst_first() -> None:
    new = ClusterAlarm("NEW", 1)

    assert sort_alarms([new, FULL, FULL, DAMAGED]) == (DAMAGED, FULL, new)
    assert has_alarm(NOSPACE, [FULL])
    assert not has_alarm(CORRUPT, [FULL])
    assert not has_alarm(NOSPACE, None)


def test_alarm_text_gives_member_and_effect() -> None:
    assert alarm_text(FULL) == (
        "etcd alarm NOSPACE (member a1): its database is full, so etcd refuses new leases and new"
        " keys"
    )
    assert alarm_text(DAMAGED).startswith("etcd alarm CORRUPT: its members disagree")
    assert alarm_text(ClusterAlarm("NEW", 1)) == "etcd alarm NEW (member 1)"
    assert "etcdctl alarm disarm" in alarm_remedy(FULL)


@pytest.mark.parametrize("past_runs", [None, 0, 3])
@pytest.mark.parametrize("alarm", [FULL, DAMAGED, ClusterAlarm("NEW", 1)])
def test_any_alarm_makes_check_critical(alarm: ClusterAlarm, past_runs: int | None) -> None:
    healthy = a_check_result(a_healthy_lock(), past_runs=past_runs)
    unhealthy = replace(healthy, report=with_alarms(healthy.report, alarm))

    assert healthy.health is Health.OK
    assert unhealthy.health is Health.CRITICAL
    assert unhealthy.report.severity is Severity.CRITICAL


def test_alarm_makes_scan_exit_with_findings() -> None:
    report = a_report()

    assert scan_exit_status(report, by_signal=False) is ExitStatus.NOTHING_FOUND
    assert scan_exit_status(with_alarms(report, FULL), by_signal=False) is ExitStatus.FINDINGS


@pytest.mark.parametrize(
    ("action", "alarm", "forbidden"),
    [
        (Action.REVOKE, FULL, None),
        (Action.RELEASE, FULL, None),
        (Action.QUARANTINE, FULL, NOSPACE),
        (Action.REVOKE, DAMAGED, CORRUPT),
        (Action.RELEASE, DAMAGED, CORRUPT),
        (Action.QUARANTINE, DAMAGED, CORRUPT),
        (Action.QUARANTINE, ClusterAlarm("NEW", 1), None),
    ],
)
def test_action_forbidden_by_alarm_is_refused(
    action: Action, alarm: ClusterAlarm, forbidden: str | None
) -> None:
    """NOSPACE blocks the grant and put that a quarantine needs. CORRUPT blocks everything."""
    selection = Selection(action=action)
    (candidate,) = select_candidates(a_report(a_lock_report()), selection).candidates
    keys = {contender.facts.key: contender.queued.key for contender in candidate.contenders}
    lease = a_lease_sample(lease_id=HOLDER, attached_keys=tuple(keys))
    samples = FreshSamples(lease=lease, keys=keys, alarms=(alarm,))
    planned = approve_candidate(
        candidate, samples, selection, (b"/my-lock/",), load_built_in_recipes()
    )

    if forbidden is None:
        assert isinstance(planned, Target)
    else:
        assert isinstance(planned, Refusal)
        assert planned.reasons == (AlarmForbids(forbidden),)


def test_alarm_is_first_selfcheck_problem() -> None:
    result = analyze(SelfCheckData(now=NOON, members=(), alarms=(FULL,)))

    assert result.has_problem
    assert (result.items[0].level, result.items[0].detail) == (CheckLevel.PROBLEM, FULL)
