"""An election that has lost all its keys gets one message."""

import pytest

from lockdoctor.commands.check.health import Health
from lockdoctor.core.locks.locks import Kind
from tests.support.scan.cron_jobs import TTL_S, CronJob

NAME = b"/l/scheduler"


def declared(cron):
    cron.set_limits(NAME, kind=Kind.ELECTION)
    return cron.cluster.join(NAME)


def undeclared(cron):
    lease = cron.cluster.session(TTL_S)
    cron.cluster.put(b"%s/%x" % (NAME, lease), b"web-1", lease)
    return lease


def patroni(cron):
    lease = cron.cluster.session(TTL_S)
    member = b'{"conn_url":"postgres://a/db","api_url":"http://a:8008/patroni","state":"running"}'
    cron.cluster.put(b"/l/pg/members/a", member, lease)
    cron.cluster.put(b"/l/pg/leader", b"a", lease)
    return lease


@pytest.mark.parametrize(
    ("elect", "minutes"), [(declared, [10]), (patroni, [10]), (undeclared, [])]
)
def test_second_check_without_a_key_sends_one_note(tmp_path, elect, minutes):
    cron = CronJob(tmp_path)
    lease = elect(cron)
    cron.run_for(15)
    cron.cluster.revoke(lease)

    mails = cron.run_for(80)

    assert list(mails) == minutes
    assert all("has no leader" in mail for mail in mails.values())
    assert cron.check().health is Health.OK


def test_restart_that_one_check_sees_sends_nothing(tmp_path):
    cron = CronJob(tmp_path)
    lease = declared(cron)
    cron.run_for(15)
    cron.cluster.revoke(lease)
    mails = cron.run_for(5)
    declared(cron)

    assert mails | cron.run_for(20) == {}


def test_election_with_a_live_candidate_gets_only_its_finding(tmp_path):
    cron = CronJob(tmp_path)
    patroni(cron)
    cron.run_for(15)
    cron.cluster.delete(b"/l/pg/leader")

    (mail,) = cron.run_for(20).values()

    assert mail.startswith("WARNING")
