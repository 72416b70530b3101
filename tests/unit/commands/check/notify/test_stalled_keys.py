"""A key of unknown kind that used to change hands is named once when it stays."""

import re

import pytest

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.check.notify import stalled_keys
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.notifications import AlertRecord
from tests.support.scan.cron_jobs import CRON_S, TTL_S, CronJob

KEY = b"/l/run/invoices"
LIMIT_S = Thresholds().suspect_after_s


@pytest.fixture
def cron(tmp_path):
    return CronJob(tmp_path)


def hold(cron, *lengths_s, key=KEY, value=b"worker-1"):
    """Check at the start and the end of each hold, and after it. Return the mails on the key."""
    mails = []
    for length_s in lengths_s:
        lease = cron.cluster.session(TTL_S)
        cron.cluster.put(key, value, lease)
        mails.append(cron.mail())
        cron.cluster.clock.advance(length_s)
        mails.append(cron.mail(check := cron.check()))
        assert check.health is Health.OK
        cron.cluster.revoke(lease)
        mails += cron.run_for(5).values()
    # The note on all skipped keys names it too, on that note's last line.
    return [mail for mail in mails if key.decode() in re.sub(r"Skipped: .*", "", mail)]


def test_key_that_stays_after_three_handovers_is_named_once_for_its_directory(cron):
    (mail,) = hold(cron, 1, 1, 1, LIMIT_S + 1)

    assert "lockdoctor show /l/run/invoices --kind lock" in mail
    assert hold(cron, 1, 1, 1, LIMIT_S + 1, key=b"/l/run/refunds") == []
    assert hold(cron, 1, 1, 1, LIMIT_S + 1, key=b"/l/mail/digest")


@pytest.mark.parametrize(
    "lengths_s",
    [(1, 1, LIMIT_S + 1), (1, 1, 1, LIMIT_S - 5), (*[LIMIT_S - CRON_S] * 3, LIMIT_S + 1)],
    ids=["two handovers", "still young", "always long"],
)
def test_other_holds_are_not_named(cron, lengths_s):
    assert hold(cron, *lengths_s) == []


@pytest.mark.parametrize(
    ("key", "value"),
    [
        (b"/l/instances/api-0", b"up"),
        (b"/l/api/0", b"192.0.2.7:80"),
        (b"/l/presence/alice", b""),
        (b"/l/scheduler/leader", b"web-1"),
    ],
)
def test_crash_loop_of_a_registration_or_leader_is_not_named(cron, key, value):
    assert hold(cron, 1, 1, 1, LIMIT_S + 1, key=key, value=value) == []


@pytest.mark.parametrize("form", [b"/l/requests/%d-%d", b"/l/requests/%d-%d/seen"])
def test_crowd_neither_grows_the_record_nor_displaces_a_lock_that_is_mostly_free(cron, form):
    record, cluster = AlertRecord(), cron.cluster
    for turn in range(13):
        lease = cluster.grant(60)
        for number in range(120):
            cluster.put(form % (turn, number), b"x", lease)
        if turn % 4 == 0:
            cluster.put(KEY, b"worker-1", lease)
        record, _ = stalled_keys.follow_unknown_keys(record, cron.check(), cluster.now)
        cluster.clock.advance(CRON_S)

    handovers = {entry.name: entry.handovers for entry in record.followed_keys}
    assert len(handovers) == stalled_keys.MAX_EARLIER_KEYS + stalled_keys.MAX_NEW_KEYS
    assert handovers[KEY] == 3
