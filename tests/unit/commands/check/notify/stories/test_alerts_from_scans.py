"""What cron mails about holds that end, return or are excused, from real scans."""

from datetime import date

import pytest

from lockdoctor.core.analysis.accepted_findings import Acceptance
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.scan.cron_jobs import CRON_S, CronJob

LOCK = b"/l/reserve"


@pytest.fixture
def cron(tmp_path):
    """A job that has mailed a blocking lock, with its `holder` and `waiter`."""
    job = CronJob(tmp_path)
    job.run_for(5)
    job.holder, job.waiter = job.cluster.block(LOCK)
    assert list(job.run_for(30)) == [15]
    return job


def only(mails):
    (mail,) = mails.values()
    return mail


@pytest.mark.parametrize(
    ("limits", "reason"),
    [
        ({"max_hold_s": 5400.0}, "is within its new limit of 90m"),
        ({"kind": Kind.ELECTION}, 'now has kind = "election"'),
        ({"kind": Kind.IGNORE}, 'now has kind = "ignore"'),
        ({"max_wait_s": 7200.0}, "now has max_wait = 2h"),
    ],
)
def test_finding_that_a_setting_ends_is_no_longer_reported(cron, limits, reason):
    cron.set_limits(LOCK, **limits)

    assert cron.run_for(10) == {5: f"No longer reported on prod: /l/reserve {reason}.\n"}


@pytest.mark.parametrize("is_released", [False, True])
def test_hold_with_a_cached_verdict_is_resolved_only_if_it_has_ended(tmp_path, is_released):
    cron = CronJob(tmp_path)
    holder = cron.cluster.join(LOCK)
    cron.set_limits(LOCK, max_hold_s=60.0)
    assert cron.run_for(20)
    cron.set_limits(LOCK, max_hold_s=21_600.0)
    cron.cluster.clock.advance(CRON_S)
    cron.mail(is_lost=True)
    assert cron.check().report.cached
    if is_released:
        cron.cluster.close_sessions(holder)

    mail = only(cron.run_for(10))

    assert mail.startswith("RESOLVED" if is_released else "No longer reported")


def test_accepted_finding_is_no_longer_reported(cron):
    fields = {"until": date(2099, 1, 1), "reason": "OPS-1", "where": "", "lock": LOCK}
    cron.acceptances = (Acceptance(verdict=VerdictKind.BLOCKED_QUEUE, **fields),)

    assert only(cron.run_for(10)) == (
        "No longer reported on prod: /l/reserve is accepted until 2099-01-01 (OPS-1).\n"
    )


def test_destination_that_cannot_be_notified_does_not_hold_back_the_resolution(cron):
    cron.cluster.close_sessions(cron.holder, cron.waiter)
    cron.cluster.clock.advance(CRON_S)

    mail = cron.mail(cron.check().with_problem("cannot notify chat"))

    assert "RESOLVED" in mail
    assert "Cannot notify chat" in mail


def test_hold_that_ends_while_a_limit_is_set_is_resolved(cron):
    cron.set_limits(LOCK, max_hold_s=5400.0)
    cron.cluster.close_sessions(cron.holder, cron.waiter)

    assert only(cron.run_for(10)) == (
        "RESOLVED on prod: /l/reserve\nThe hold ended after 25m+. The lock is free.\n"
    )


def test_family_is_not_resolved_over_a_lock_that_a_limit_excuses(tmp_path):
    cron = CronJob(tmp_path)
    cron.run_for(5)
    cron.cluster.block(b"/l/1")
    second = cron.cluster.block(b"/l/2")
    cron.run_for(20)
    cron.set_limits(b"/l/1", max_hold_s=5400.0)
    assert only(cron.run_for(5)).startswith("No longer reported on prod: /l/1 ")
    cron.cluster.close_sessions(*second)

    assert only(cron.run_for(5)).startswith("RESOLVED on prod: /l/2\n")


def test_last_finding_that_a_limit_excuses_tells_that_the_others_have_ended(tmp_path):
    cron = CronJob(tmp_path)
    cron.run_for(5)
    cron.cluster.block(b"/l/1")
    second = cron.cluster.block(b"/l/2")
    cron.run_for(20)
    cron.cluster.close_sessions(*second)
    assert cron.run_for(5) == {}
    cron.set_limits(b"/l/1", max_hold_s=5400.0)

    assert only(cron.run_for(5)).endswith("\n1 other finding on /l/* has ended: /l/2.\n")


def test_leak_that_returns_is_resolved_with_its_new_holder_and_then_counted(cron):
    cron.cluster.join(LOCK)
    cron.cluster.close_sessions(cron.holder)

    resolved, again = cron.run_for(20).values()

    assert "after 25m+. A new holder has it now, and 1 waiter is queued." in resolved
    assert again.startswith("WARNING on prod: /l/reserve is blocking (2nd time in 7d)\n")


def test_leak_that_returns_while_mails_are_lost_is_told_as_a_new_hold(cron):
    cron.cluster.join(LOCK)
    cron.cluster.close_sessions(cron.holder)
    for _ in range(4):
        cron.cluster.clock.advance(CRON_S)
        cron.mail(is_lost=True)

    mail = only(cron.run_for(10))

    assert "the one in the last message ended after 25m+" in mail
    assert "RESOLVED" not in mail


def test_holder_without_keepalives_is_resolved_only_once_its_key_is_gone(cron):
    cron.cluster.close_sessions(cron.waiter)
    cron.cluster.stop_renewing(cron.holder)
    cron.cluster.clock.advance(150)
    assert cron.mail() == ""

    assert "The hold ended after" in only(cron.run_for(10))


def test_new_etcd_leader_resolves_nothing(cron):
    for _ in range(3):
        cron.cluster.change_leader()
        assert cron.run_for(5) == {}


def test_new_cluster_id_ends_the_incident_without_resolving_it(cron):
    cron.cluster.cluster_id += 1

    mails = cron.run_for(20)

    assert mails[5].startswith("No longer reported on prod: /l/reserve was on another cluster")
    assert "(new)" in mails[15]


def test_finding_on_a_new_cluster_is_new_although_the_old_one_had_it_on_that_lock(cron):
    cron.set_limits(LOCK, max_hold_s=60.0)
    cron.run_for(15)
    cron.cluster.cluster_id += 1
    for _ in range(3):  # the new cluster is first seen by checks whose mail is lost
        cron.cluster.clock.advance(CRON_S)
        cron.mail(is_lost=True)

    assert "(another lock)" not in only(cron.run_for(10))
