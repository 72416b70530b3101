"""A mutex that an older key under its name blocks stays an open incident while that key exists."""

import pytest

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.plain_keys import MAX_PLAIN_KEYS
from tests.support.scan.cron_jobs import CronJob

LOCK, CONFIG = b"/l/orders", b"/l/orders/settings"  # no scan drops Patroni's name, "config"


@pytest.fixture(params=["alone", "among data", "leased", "a leader"])
def cron(request, tmp_path):
    """A job that has mailed the blocked mutex, whose waiter has timed out since."""
    job = CronJob(tmp_path)
    cluster, job.key = job.cluster, CONFIG
    for number in range(2 * MAX_PLAIN_KEYS if request.param == "among data" else 0):
        cluster.put(b"/l/data/%d" % number, b"x")  # so that a scan drops further plain keys
    if request.param == "a leader":
        job.set_limits(CONFIG, kind=Kind.ELECTION)
        job.key += b"/%x" % cluster.join(CONFIG)
    else:
        cluster.put(CONFIG, b"x", cluster.session(240) if request.param == "leased" else 0)
    waiter = cluster.join(LOCK)
    assert LOCK.decode() in "".join(job.run_for(20).values())
    cluster.close_sessions(waiter)
    return job


def assert_resolves(cron):
    labels = [mail.split()[0] for mail in cron.run_for(10).values()]
    # Deleting a leader's key also leaves its election empty.
    assert labels == (["RESOLVED"] if cron.key == CONFIG else ["RESOLVED", "NOTE"])


def test_next_caller_continues_the_incident(cron):
    assert cron.run_for(70) == {}

    cron.cluster.join(LOCK)

    assert cron.run_for(15) == {}
    assert cron.check().effective_findings


def test_deleting_the_key_resolves_it(cron):
    assert cron.run_for(10) == {}

    cron.cluster.delete(cron.key)

    assert_resolves(cron)


@pytest.mark.parametrize("after_minutes", [0, 10])
def test_editing_the_config_resolves_nothing(cron, after_minutes):
    cron.run_for(after_minutes)
    cron.set_limits(b"/l/other", max_hold_s=600.0)

    assert cron.run_for(15) == {}

    cron.cluster.delete(cron.key)
    assert_resolves(cron)


def test_week_without_a_caller_closes_it_without_an_all_clear(cron):
    cron.run_for(5)
    cron.cluster.clock.advance(7 * 86_400)

    (mail,) = cron.run_for(10).values()

    assert "no longer reported" in mail.lower()
    assert "RESOLVED" not in mail
