"""A check says once what it cannot see, and keeps the incidents that it can no longer follow."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.alarms import ClusterAlarm
from tests.support.scan.cron_jobs import CronJob

PREFIX = '[[prefix]]\nprefix = "/jobs/a/"\n'
DAY_S = 86_400


@pytest.fixture
def cron(tmp_path):
    job = CronJob(tmp_path)
    job.scans_sessions = True
    assert job.run_for(10) == {}
    return job


def test_denied_lease_list_sends_one_note_even_if_it_comes_and_goes(cron):
    mails = []
    for is_denied in (True, False, True):
        cron.cluster.lease_list_denied = is_denied
        mails += cron.run_for(10).values()
        cron.cluster.clock.advance(DAY_S)

    (mail,) = mails
    assert mail.startswith("NOTE on prod: This check cannot find session leaks")


def test_no_sessions_sends_no_note(cron):
    cron.scans_sessions, cron.cluster.lease_list_denied = False, True

    assert cron.run_for(10) == {}


def test_session_leak_stays_open_while_the_leases_are_hidden_and_then_resolves(cron):
    leases, mails = [], []
    for _ in range(4):
        leases += [cron.cluster.session(240) for _ in range(30)]
        mails += cron.run_for(5).values()
    assert mails
    cron.cluster.lease_list_denied = True

    (note,) = cron.run_for(70).values()
    cron.cluster.lease_list_denied = False
    cron.cluster.close_sessions(*leases)

    assert "Still open since" in note
    assert cron.run_for(5)[5].startswith("RESOLVED")


def test_alarm_stays_open_once_etcd_hides_its_alarms(cron):
    cron.cluster.alarms = (ClusterAlarm("NOSPACE", 1),)
    cron.run_for(5)
    cron.cluster.alarms = None

    (note,) = cron.run_for(70).values()

    assert note.startswith("NOTE on prod: This check can no longer report etcd's alarms")
    assert "Still open since" in note


def test_role_that_never_could_read_the_alarms_gets_no_note(tmp_path):
    cron = CronJob(tmp_path)
    cron.cluster.alarms = None

    assert cron.run_for(10) == {}


@pytest.mark.parametrize(
    ("table", "arguments", "notes"),
    [
        ('name = "rx/manifest"', "", 1),
        ('pattern = "rx/*"', "", 1),
        ('name = "/jobs"', "", 1),
        ('name = "/jobs/a"', "", 0),
        ('pattern = "/jobs/a/*"', "", 0),
        ('pattern = "/jobs/*/run"', "", 0),
        ('name = "rx/manifest"\nkind = "registration"', "", 0),
        ('name = "rx/manifest"', "/jobs/a/", 0),
    ],
)
def test_lock_outside_the_prefixes_of_the_config_sends_one_note(incident, table, arguments, notes):
    Path("lockdoctor.toml").write_text(f'{PREFIX}[[lock]]\n{table}\nmax_ttl = "5m"\n')
    mails = ""
    for _ in range(2):
        mails += incident.run(f"check {arguments} --changes")
        incident.cluster.clock.advance(DAY_S)

    assert (mails.count("This check skips"), incident.status) == (notes, 0)
