"""The first check after an upgrade takes over what 0.5.0 has told, under its digests."""

import contextlib
import dataclasses
import sqlite3

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.job import build_job
from lockdoctor.commands.check.notify.delivery import parse_destination
from lockdoctor.commands.check.notify.notifier import Notifier
from lockdoctor.commands.check.notify.payloads import webhook_json
from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.runtime.clock import SystemClock
from tests.support.fakes.cluster import FakeClock
from tests.support.scan.cron_jobs import CRON_S, CronJob, Locks

LOCK = b"/l/reserve"
CHANGES_SCOPE = "85d4cbab92600410a8f1"
"""Of `check /l/ --endpoints ams1:2379 --changes`."""
HOOK, HOOK_SCOPE = "webhook+https://hooks.example.org/locks", "700809d44c3fd9812a38"
LEAK, BLOCKED, FAILURE = "f75566741fd868372139", "be2b89ee8599671f5a8d", "4a27c6af31eb5f8be93a"


@pytest.fixture
def cron(tmp_path):
    """A job whose checks have seen a lock block others for half an hour, up to the present."""
    job = CronJob(tmp_path, Locks(FakeClock(SystemClock().now() - 6 * CRON_S)))
    flags = CheckFlags(positional=["/l/"], endpoints="ams1:2379")
    job.job = replace(job.job, old_id=build_job(flags, {}).old_id)
    job.leases = job.cluster.block(LOCK)
    for _ in range(6):
        job.cluster.clock.advance(CRON_S)
        job.check()
    return job


def store(
    cron, scope=CHANGES_SCOPE, subject=LEAK, name=LOCK, *, ago_s=600.0, severity=1, is_sent=True
):
    at = cron.cluster.clock.now() - ago_s
    row = (scope, subject, name, "text", severity, at, at if is_sent else None)
    with contextlib.closing(sqlite3.connect(cron.job.history)) as history, history:
        history.execute("INSERT INTO notice VALUES (?, ?, ?, ?, ?, ?, ?, 0)", row)


def test_open_finding_is_not_announced_again_and_resolves_once(cron):
    store(cron)
    assert cron.run_for(15) == {}
    cron.cluster.close_sessions(*cron.leases)

    (mail,) = cron.run_for(15).values()

    assert mail.startswith("RESOLVED on prod: /l/reserve\nThe hold ended after")


def test_reminder_keeps_its_time(cron):
    store(cron)
    assert cron.mail() == ""
    cron.cluster.clock.advance(4 * 3600 - 900)

    assert "still open since" in cron.run_for(5)[5]


@pytest.mark.parametrize(
    "fields", [{"is_sent": False}, {"ago_s": 7200.0}], ids=["never sent", "of an earlier hold"]
)
def test_finding_that_was_not_told_is_announced(cron, fields):
    store(cron, **fields)

    assert "(new)" in cron.mail()


def test_hold_that_ended_during_the_upgrade_is_resolved(cron):
    store(cron)
    cron.cluster.close_sessions(*cron.leases)

    assert cron.run_for(10)[5].startswith("RESOLVED on prod: /l/reserve\n")


def test_finding_of_another_cluster_in_the_shared_record_is_not_resolved(cron):
    store(cron)
    cron.cluster = Locks(cron.cluster.clock)
    cron.cluster.cluster_id += 1

    assert cron.run_for(15) == {}


def test_finding_under_another_jobs_prefix_is_left_to_that_job(cron):
    store(cron)
    cron.prefix = b"/m/"

    assert cron.run_for(80) == {}


def test_failure_is_not_announced_again_and_recovers(cron):
    store(cron)
    store(cron, subject=FAILURE, name=None, severity=3)
    cron.cluster.unreachable = ClusterUnreachableError("Cannot reach etcd")
    assert cron.run_for(5) == {}
    cron.cluster.unreachable = None

    mail = cron.run_for(5)[5]

    assert mail.startswith("RESOLVED on prod: the check works again")
    assert "(new)" not in mail


def test_failure_that_returns_is_not_taken_for_the_old_one(cron):
    store(cron, subject=FAILURE, name=None, severity=3)
    outage = ClusterUnreachableError("Cannot reach etcd")
    for error in (outage, None, outage):
        cron.cluster.unreachable = error
        mails = cron.run_for(5)

    assert "the check is failing (new)" in mails[5]


def test_webhook_gets_the_end_of_a_finding_under_the_id_that_it_knows(cron):
    store(cron, HOOK_SCOPE, BLOCKED)
    documents = []

    def send(message, _):
        documents.append(webhook_json(message))
        return message.alerts

    hook = dataclasses.replace(parse_destination(HOOK), send=send)
    notifier = Notifier(destinations=[hook], with_unknown=False, deadline=0.0)
    assert notifier.send(cron.job, cron.check(), "ams1:2379") == documents == []
    cron.cluster.close_sessions(*cron.leases)
    notifier.send(cron.job, cron.check(), "ams1:2379")

    ((change,),) = (document["changes"] for document in documents)
    assert (change["change"], change["finding"]) == ("gone", BLOCKED)
