"""A check warns of a key that is rewritten on a new long lease each time."""

import pytest

from lockdoctor.commands.check.health import Health
from tests.support.scan.cron_jobs import CronJob


def play(directory, key=b"/l/services/web", *, ttl_s=3600, writes=60, strays=0, moves=True):
    """Rewrite a key before each of four checks. Return the job and its mails, without notes."""
    cron, mails = CronJob(directory), []
    cron.scans_sessions, cluster = True, cron.cluster
    cron.check()  # with an empty history, a check that finds a lock is UNKNOWN
    own = cluster.session(ttl_s)
    for _ in range(4):
        cluster.clock.advance(300)
        for _ in range(strays):
            cluster.grant(ttl_s)
        for _ in range(writes):
            cluster.put(key, b"up", cluster.grant(ttl_s) if moves else own)
        mails.append(cron.mail())
    return cron, [mail for mail in mails if mail and not mail.startswith("NOTE")]


@pytest.mark.parametrize("key", [b"/l/services/web", b"/l/locks/job"])
def test_pile_is_mailed_once_and_resolves_when_it_has_expired(tmp_path, key):
    cron, (mail,) = play(tmp_path, key)

    assert "leaving 119" in mail
    assert cron.check().health is Health.WARNING
    cron.cluster.clock.advance(3700)
    assert cron.mail().startswith("RESOLVED")


@pytest.mark.parametrize(
    "client",
    [
        {"writes": 10},
        {"writes": 1, "strays": 60},
        {"moves": False, "strays": 60},
        {"ttl_s": 60, "strays": 60},
    ],
    ids=["few leases", "another client's pile", "one lease", "usual TTL"],
)
def test_key_is_not_blamed_without_a_pile_of_its_own(tmp_path, client):
    cron, mails = play(tmp_path, **client)

    assert (mails, cron.check().health) == ([], Health.OK)
