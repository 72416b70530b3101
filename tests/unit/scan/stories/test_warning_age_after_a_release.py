"""A recent release never excuses a new hold that is old enough for `check` to warn."""

from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import HandedOver
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.scan.request import ScanMode
from tests.support.scan.scenario import CHECK, Scenario

FIRST, TTL_S = b"/l/accounts/1", 6
BEGINS_AT_S, WARNING_AGE_S = 100.0, 10.0


def serve(directory, name, limits, *, released_at_s=40.0, held_s=25.0):
    """Release a hold of FIRST, and leak `name`. Return the leak's verdicts, by its age."""
    scenario = Scenario(directory)
    leaked_at, cluster = scenario.clock.now() + BEGINS_AT_S, scenario.cluster

    def hold_and_release():
        scenario.later(held_s, partial(cluster.revoke, scenario.lock(FIRST, TTL_S).lease_id))

    scenario.later(released_at_s - held_s, hold_and_release)
    scenario.later(BEGINS_AT_S, partial(scenario.lock, name, TTL_S))
    request = replace(CHECK, policy=Policy(overrides=limits, is_alerting=True))
    return {
        report.ended_at - leaked_at: lock.verdict
        for report in scenario.serve(BEGINS_AT_S + 60.0, request, mode=ScanMode.SERVE)
        for lock in report.all_locks
        if lock.lock.name == name and report.ended_at > leaked_at
    }


@pytest.mark.parametrize("name", [FIRST, b"/l/accounts/2"], ids=["same lock", "same family"])
def test_new_hold_is_healthy_until_its_warning_age_and_then_warns(tmp_path, name):
    verdicts = serve(tmp_path, name, Limits(suspect_after_s=WARNING_AGE_S))

    young = {verdict.kind for age_s, verdict in verdicts.items() if age_s < WARNING_AGE_S - 1}
    old = {verdict.is_finding for age_s, verdict in verdicts.items() if age_s > WARNING_AGE_S + 3}
    assert young == {VerdictKind.HEALTHY}
    assert old == {True}


def test_release_in_the_family_does_not_withdraw_an_open_finding(tmp_path):
    limits = Limits(suspect_after_s=WARNING_AGE_S)

    verdicts = serve(tmp_path, b"/l/accounts/2", limits, released_at_s=BEGINS_AT_S + 20.0)

    are_findings = [verdict.is_finding for verdict in verdicts.values()]
    assert are_findings == sorted(are_findings)
    assert are_findings[-1]


@pytest.mark.parametrize(
    "limits",
    [Limits(), Limits(suspect_after_s=WARNING_AGE_S, max_hold_s=3600.0)],
    ids=["default warning age", "limit"],
)
def test_release_still_explains_a_hold_that_is_not_due_a_warning(tmp_path, limits):
    verdicts = serve(tmp_path, FIRST, limits)

    assert {type(verdict.reason) for verdict in verdicts.values()} == {HandedOver}
