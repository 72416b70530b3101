"""A long TTL is mailed once. A hold that sits it out is an incident."""

import re

import pytest

from tests.support.commands.incident import revoke_steps
from tests.support.factories.notifications import PROGRAM, Recipient
from tests.support.scan.cron_jobs import CronJob


@pytest.fixture
def cron(tmp_path):
    return CronJob(tmp_path)


def acquire(cron, name=b"/l/report", ttl_s=3600, *, is_renewed=False):
    lease = cron.cluster.session(ttl_s) if is_renewed else cron.cluster.grant(ttl_s)
    cron.cluster.put(b"%s/%x" % (name, lease), lease_id=lease)
    return lease


def labels(mails):
    return {minute: mail.partition(" on ")[0] for minute, mail in mails.items()}


def test_healthy_holds_of_all_tenants_get_one_note(cron):
    mails = []
    for tenant, ttl_s in ((b"acme", 3600), (b"globex", 3590), (b"acme", 3600)):
        lease = acquire(cron, b"/l/report-" + tenant, ttl_s)
        mails.append(cron.mail())
        cron.cluster.revoke(lease)
        cron.cluster.clock.advance(86_400)
        mails.append(cron.mail())

    (mail,) = filter(None, mails)
    assert mail.startswith("NOTE")
    assert 'max_ttl = "1h"' in mail


@pytest.mark.parametrize(("name", "ttl_s"), [(b"/l/other/a", 3600), (b"/l/export", 86_400)])
def test_other_directory_or_much_longer_ttl_gets_its_own_note(cron, name, ttl_s):
    acquire(cron)
    cron.mail()
    acquire(cron, name, ttl_s)

    assert name.decode() in cron.mail()


def test_unrenewed_hold_is_an_incident_from_ten_minutes_until_it_ends(cron):
    lease = acquire(cron)

    mails = cron.run_for(30)
    cron.cluster.revoke(lease)

    assert labels(mails) == {5: "NOTE", 15: "WARNING"}
    assert all(part in mails[15] for part in ("10m+", "expires by", "lockdoctor show /l/report"))
    assert labels(cron.run_for(10)) == {5: "RESOLVED"}


def test_hold_within_its_limit_is_no_incident(cron):
    cron.set_limits(b"/l/report", max_hold_s=3000.0)
    acquire(cron)

    assert labels(cron.run_for(30)) == {5: "NOTE"}


def test_hold_that_is_kept_alive_is_no_incident(cron):
    acquire(cron, ttl_s=1500, is_renewed=True)

    assert labels(cron.run_for(30)) == {5: "NOTE"}


def test_incident_still_resolves_after_a_first_keepalive(cron):
    lease = acquire(cron, is_renewed=True)
    assert labels(cron.run_for(35)) == {5: "NOTE", 15: "WARNING"}
    cron.cluster.revoke(lease)

    assert labels(cron.run_for(5)) == {5: "RESOLVED"}


def test_hold_that_begins_to_block_is_mailed_as_that_and_resolves_once(cron):
    lease = acquire(cron)
    cron.run_for(15)
    waiter = cron.cluster.join(b"/l/report")

    (blocking,) = cron.run_for(20).values()
    cron.cluster.close_sessions(waiter, lease)

    assert "blocking" in blocking.splitlines()[0]
    assert "".join(cron.run_for(10).values()).count("RESOLVED") == 1


def test_program_still_gets_the_finding(cron):
    acquire(cron)

    assert Recipient(PROGRAM).events(cron.check()) == ["opened"]


@pytest.mark.parametrize(("name", "is_freed"), [("/l/report", True), ("/l/leader", False)])
def test_steps_of_the_mail_free_an_unrenewed_hold_but_no_leader(incident, name, is_freed):
    incident.lock(name, incident.cluster.grant(3600))
    incident.run("check /l/ --changes")
    incident.cluster.clock.advance(610)

    (show,) = re.findall("lockdoctor show .*", incident.run("check /l/ --changes"))
    for step in revoke_steps(incident.run(show)):
        incident.run(step, f"{name}\n")

    assert (not incident.cluster.key_names) is is_freed
