"""A rebuilt cluster uses its revisions again, so one key and create revision can recur."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.cluster_changes import RegistrationsEnded
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from tests.support.commands.incident import open_incident
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.scenario import CHECK, Scenario

REQUEST = replace(CHECK, policy=Policy(overrides=Limits(kind=Kind.REGISTRATION), is_alerting=True))


def register(scenario):
    scenario.cluster.put(b"/l/worker", lease_id=scenario.cluster.session(60))


@pytest.mark.parametrize("returns", [True, False])
def test_registration_that_returns_at_its_old_revision_has_not_ended(
    tmp_path, history_place, returns
):
    scenario = Scenario(tmp_path)
    scenario.history = history_place
    register(scenario)
    scenario.run(REQUEST)
    scenario.cluster = FakeCluster(scenario.clock)
    reports = [scenario.run(REQUEST, 60.0)]
    if returns:
        register(scenario)
    reports += [scenario.run(REQUEST, 60.0) for _ in range(2)]

    ended = [
        [change.after_at for change in report.changes if isinstance(change, RegistrationsEnded)]
        for report in reports
    ]
    assert ended[0]
    assert ended[1:] == [[] if returns else ended[0]] * 2
    assert [period.ended_at is None for period in reports[-1].ownerships] == [returns]


def test_revision_that_a_check_saw_before_a_restore_dates_no_later_hold(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as before:
        before.cluster.clock.advance(-600)
        for _ in range(5):
            before.cluster.put(b"/other/counter")
        before.run("check /a/")
    with open_incident(tmp_path, capfd) as restored:
        holder = restored.lock("/b/job")
        for _ in range(9):  # the revision passes the check's, which hides the restore
            restored.cluster.put(b"/other/counter")

        restored.run("scan /b/")
        restored.run("revoke /b/job --max-hold 100s --yes")

        assert holder in restored.cluster.lease_ids
