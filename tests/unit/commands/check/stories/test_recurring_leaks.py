"""How many mails cron sends about one family, and how late, with `suspect_after = "2m"`."""

import re

import pytest

from tests.support.commands.accounts import CHECK_EVERY_S, open_accounts
from tests.support.commands.incident import open_incident, revoke_steps

MINUTE_S, DAY_S = 60.0, 86_400.0


@pytest.fixture
def accounts(tmp_path, capfd):
    with open_accounts(tmp_path, capfd) as accounts:
        yield accounts


def test_leak_after_twelve_healthy_jobs_is_mailed_10m_late_at_most(accounts):
    for _ in range(12):
        accounts.hold(for_s=6 * MINUTE_S, after_s=CHECK_EVERY_S - 30)
        accounts.check()
        accounts.check()
    assert len(accounts.warned_at) == 12
    assert len(accounts.mails) <= 8

    assert accounts.check_until_mailed(accounts.hold()) <= 10 * MINUTE_S + CHECK_EVERY_S


def test_fifth_leak_after_four_restarts_is_mailed_30m_late_at_most(accounts):
    for number in range(4):
        name = accounts.hold()
        assert accounts.check_until_mailed(name) == 0
        # The first lasts an hour, so that the fifth gets no mail for being unusually long.
        for _ in range(0 if number else 12):
            accounts.check()
        accounts.cluster.stop_renewing(accounts.leases[name])

    assert 0 < accounts.check_until_mailed(accounts.hold()) <= 30 * MINUTE_S + CHECK_EVERY_S


@pytest.mark.slow
def test_endless_jobs_of_15m_three_at_a_time_cause_55_mails_a_day_at_most(accounts):
    for after_s in range(10, int(DAY_S), 300):
        accounts.hold(for_s=15 * MINUTE_S, after_s=after_s)

    for _ in range(int(DAY_S / CHECK_EVERY_S)):
        accounts.check()

    assert len(accounts.warned_at) > 280
    assert len(accounts.mails) <= 55


@pytest.mark.slow
def test_endless_leak_that_a_script_frees_causes_55_mails_a_day_at_most(accounts):
    for _ in range(int(DAY_S / (10 * MINUTE_S))):
        name = accounts.hold()
        accounts.check()
        accounts.check()
        accounts.run(f"revoke {name} --verdict suspect --yes")
        assert not accounts.cluster.key_names

    assert len(accounts.mails) <= 55


@pytest.mark.parametrize("has_waiters", [False, True])
def test_thirty_leaks_that_nobody_frees_cause_seven_mails_at_most(accounts, has_waiters):
    for _ in range(30):
        name = accounts.hold()
        if has_waiters:
            accounts.hold(name=name)
        accounts.check()
    accounts.check()

    assert len(accounts.mails) <= 7


@pytest.mark.parametrize("is_freed", [True, False])
def test_third_mail_counts_the_earlier_holds_that_were_force_released(accounts, is_freed):
    for _ in range(2):
        name = accounts.hold()
        accounts.check_until_mailed(name)
        if is_freed:
            accounts.run(f"revoke {name}", typed=f"{name}\n")
        else:
            accounts.cluster.revoke(accounts.leases[name])
        accounts.check()
    name = accounts.hold()
    accounts.hold(name=name)

    accounts.check_until_mailed(name)

    assert ("2 similar locks were force-released." in accounts.mails[-1]) is is_freed


def test_leak_is_not_doubted_after_one_restart_ended_several(accounts):
    names = [accounts.hold() for _ in range(3)]
    accounts.check_until_mailed(names[0])
    for name in names:
        accounts.cluster.revoke(accounts.leases[name])
    accounts.check()
    name = accounts.hold()
    accounts.hold(name=name)

    accounts.check_until_mailed(name)

    assert read_counts(accounts.mails[-1]) == (4, None)
    assert re.search(r"lockdoctor (\w+)", accounts.mails[-1])[1] == "show"


def test_two_open_leaks_after_an_ended_one_are_not_both_the_second_time(accounts):
    name = accounts.hold()
    accounts.check_until_mailed(name)
    accounts.cluster.revoke(accounts.leases[name])
    accounts.check()

    for _ in range(2):
        accounts.check_until_mailed(accounts.hold())

    assert ["2+ times in 7d for /accounts/*" in mail for mail in accounts.mails[-2:]] == [True] * 2


def revoke(accounts, name):
    accounts.run(f"revoke {name}", typed=f"{name}\n")


def read_counts(mail):
    """Return the recurrences of a mail's first finding, and how many holds were force-released."""
    nth = re.search(r"(\d+)\+ times in 7d", mail)
    freed = re.search(r"^(\d+) .* force-released\.$", mail, re.MULTILINE)
    return int(nth[1]) if nth else None, int(freed[1]) if freed else None


def test_overlapping_holds_are_counted_like_their_force_releases(accounts):
    names = [accounts.hold()]
    accounts.check_until_mailed(names[0])
    for _ in range(3):
        names.append(accounts.hold())
        accounts.check_until_mailed(names[-1])
        revoke(accounts, names[-2])
    revoke(accounts, names[-1])
    accounts.check()

    accounts.check_until_mailed(accounts.hold())

    assert read_counts(accounts.mails[-1]) == (5, 4)


def test_hold_that_was_freed_before_any_warning_counts_from_the_second_mail_on(accounts):
    name = accounts.hold()
    accounts.cluster.clock.advance(1)
    revoke(accounts, name)
    counts = []
    for _ in range(2):
        name = accounts.hold()
        accounts.check_until_mailed(name)
        counts.append(read_counts(accounts.mails[-1]))
        revoke(accounts, name)
        accounts.check()

    assert counts == [(None, 1), (3, 2)]


@pytest.mark.parametrize(
    ("freed", "sentence"),
    [
        ([2], "1 similar lock was force-released."),
        ([1, 1], "2 earlier holds were force-released."),
        ([2, 2], "2 holds of /accounts/* were force-released."),
        ([1, 2], "2 holds of /accounts/* were force-released."),
    ],
)
def test_mail_tells_a_locks_own_force_releases_from_those_of_similar_locks(
    accounts, freed, sentence
):
    for number in freed:
        name = accounts.hold(name=f"/accounts/{number}")
        accounts.check()
        revoke(accounts, name)
    accounts.check()
    accounts.hold(name="/accounts/1")

    mails = accounts.check() + accounts.check()

    assert sentence in mails.splitlines()


def test_reference_leak_runs_from_scan_through_revoke_and_init_to_its_next_mail(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        incident.lock("/my-lock/")
        (revoke,) = revoke_steps(incident.run("scan --prefix /my-lock/", typed=""))
        init = re.search(r"lockdoctor init .*", incident.run(revoke, typed="/my-lock/\n"))[0]
        check = re.search(r"check .*--changes.*", incident.run(init, typed="\ny\n"))[0]
        incident.lock("/my-lock/")
        assert incident.run(check) == ""
        incident.cluster.clock.advance(CHECK_EVERY_S)

        mail = incident.run(check)

    assert "/my-lock/ is suspect" in mail
    assert mail.count("force-released") == 1
