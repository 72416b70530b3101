"""The cap on a family's messages delays a finding, and a person's revoke lifts it."""

import re

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.notify.messages import format_mail
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.factories.checks import a_check_result, a_suspect
from tests.support.factories.notifications import PROGRAM, REPEAT_S, Recipient
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict

MINUTE_S = 60.0


def suspect(number):
    return a_suspect(b"/my-lock/%d/billing" % number, warns=True)


def blocking(number):
    return a_suspect(b"/my-lock/%d/billing" % number, waiters=1)


def capped(make=suspect, *, still_open=1):
    """Return a recipient that got a family's four messages at noon, and the locks still open."""
    recipient, locks = Recipient(), list(map(make, range(4)))
    for count in (1, 2, 3, 4):
        assert recipient.events(a_check_result(*locks[:count]))
    return recipient, locks[:still_open]


def events(recipient, minute, *locks):
    return recipient.events(a_check_result(*locks), minute * MINUTE_S)


def mail(recipient, minute, *locks):
    return format_mail(recipient.receive(a_check_result(*locks), NOON + minute * MINUTE_S))


@pytest.mark.parametrize("make", [suspect, blocking])
@pytest.mark.parametrize(("appears", "due"), [(1, 30), (20, 30), (25, 35), (50, 60)])
def test_hold_is_due_once_it_is_10m_old_and_the_last_message_is_30m_old(make, appears, due):
    recipient, locks = capped(make)
    locks.append(make(9))

    told = [minute for minute in range(appears, 70) if events(recipient, minute, *locks)]

    assert told == [due]


@pytest.mark.parametrize(
    ("others", "new", "still_open", "expected"),
    [
        (suspect, suspect, 3, ["spread"]),
        (suspect, suspect, 4, []),
        (blocking, blocking, 3, ["spread"]),
        (blocking, blocking, 4, []),
        (blocking, suspect, 4, []),
    ],
)
def test_hold_waits_in_a_pile_of_four_that_are_as_severe(others, new, still_open, expected):
    recipient, locks = capped(others, still_open=still_open)
    assert events(recipient, 1, *locks, new(9)) == []

    assert events(recipient, 30, *locks, new(9)) == expected


def test_suspects_are_no_pile_for_a_blocking_lock():
    recipient, _ = capped(blocking)
    locks = [blocking(0), *map(suspect, range(4, 9))]
    events(recipient, 1, *locks)
    assert events(recipient, 30, *locks) == ["spread"]
    assert events(recipient, 35, *locks, blocking(9)) == []

    assert "/my-lock/9/" in mail(recipient, 60, *locks, blocking(9)).title


def test_locks_that_no_message_has_named_are_no_pile():
    recipient, _ = capped()
    burst = list(map(suspect, range(10, 16)))
    assert events(recipient, 1, *burst) == []

    assert events(recipient, 30, *burst) == ["spread"]


def test_overdue_hold_stands_before_a_younger_one_unless_that_is_worse():
    for young, first in ((suspect(8), "/my-lock/9/"), (blocking(8), "/my-lock/8/")):
        recipient, locks = capped(blocking)
        events(recipient, 1, *locks, suspect(9))

        assert first in mail(recipient, 30, young, *locks, suspect(9)).title


def test_overdue_message_postpones_neither_the_doubling_nor_the_reminder():
    recipient, locks = capped(still_open=3)
    locks += map(suspect, range(10, 14))
    events(recipient, 1, *locks)
    assert events(recipient, 30, *locks) == ["spread"]

    assert recipient.events(a_check_result(*locks), REPEAT_S - 1, fails=True) == []
    assert recipient.events(a_check_result(*locks), REPEAT_S, fails=True) == ["still-open"]
    assert events(recipient, 35, *locks, suspect(14)) == ["spread"]


def test_overdue_message_that_was_lost_is_sent_by_the_next_check():
    recipient, locks = capped()
    events(recipient, 1, *locks, suspect(9))
    assert recipient.events(a_check_result(*locks, suspect(9)), 30 * MINUTE_S, fails=True)

    assert events(recipient, 35, *locks, suspect(9)) == ["spread"]


def test_record_that_1_0_0_rewrote_keeps_the_time_between_overdue_messages():
    """1.0.0 drops `reminds_from`, which it does not know."""
    recipient, locks = capped()
    events(recipient, 1, *locks, suspect(8))
    assert events(recipient, 30, *locks, suspect(8))
    (incident,) = recipient.record.incidents
    recipient.record = replace(recipient.record, incidents=(replace(incident, reminds_from=None),))

    told = [minute for minute in range(31, 70) if events(recipient, minute, *locks, suspect(9))]

    assert told == [60]


def test_endless_jobs_of_15m_cause_55_messages_a_day_at_most_with_a_check_every_minute():
    recipient, jobs = Recipient(), {begins: suspect(begins) for begins in range(0, 1440, 5)}

    def running(minute):
        return (job for begins, job in jobs.items() if 2 <= minute - begins < 15)

    assert 40 < sum(bool(events(recipient, at, *running(at))) for at in range(1440)) <= 55


def test_further_long_ttl_waits_for_the_reminder():
    locks = [a_lock(b"/my-lock/%d/billing" % number) for number in (1, 2)]
    first, second = (a_lock_report(one, a_verdict(VerdictKind.LONG_TTL, lock=one)) for one in locks)
    recipient = Recipient()
    assert events(recipient, 0, first) == ["opened"]

    assert [events(recipient, minute, first, second) for minute in (5, 40)] == [[], []]


def test_revoked_lock_is_resolved_alone_and_the_next_is_told_at_once():
    recipient, (first, second) = capped(still_open=2)
    recipient.revoke_at_prompt(first, MINUTE_S)

    title, body, _ = mail(recipient, 5, second, suspect(9))

    assert "/my-lock/9/billing" in title
    assert "RESOLVED: /my-lock/0/billing" in body
    assert "may not have arrived" not in body


def test_several_revoked_locks_do_not_resolve_a_family_that_has_another_open():
    recipient, (*revoked, last) = capped(still_open=3)
    for lock in revoked:
        recipient.revoke_at_prompt(lock, MINUTE_S)

    title = mail(recipient, 5, last).title

    assert title == "RESOLVED on prod_eu: /my-lock/0/billing and /my-lock/1/billing"
    assert events(recipient, 10, last) == []


def test_one_revoke_resets_the_cap_once():
    recipient, (first, second) = capped(still_open=2)
    recipient.revoke_at_prompt(first, MINUTE_S)

    told = [minute for minute in range(5, 15) if events(recipient, minute, second, suspect(minute))]

    assert told == [5, 6, 7]


@pytest.mark.parametrize(
    ("revoked", "minute", "is_lifted"),
    [
        (suspect(7), 2, True),
        (suspect(1), -60, True),
        (suspect(7), -1, False),
        (suspect(7), 600, False),
        (a_suspect(b"/my-lock/7/export"), 2, False),
    ],
    ids=["never a finding", "slow clock", "before the message", "fast clock", "other family"],
)
def test_only_a_revoke_in_the_family_since_its_last_message_counts(revoked, minute, is_lifted):
    recipient, locks = capped()
    recipient.revoke_at_prompt(revoked, minute * MINUTE_S)

    assert ("spread" in events(recipient, 5, *locks, suspect(9))) is is_lifted


def test_family_that_kept_returning_starts_afresh_after_a_revoke():
    recipient = Recipient()

    def leak_and_end_four(first_minute):
        minutes = range(first_minute, first_minute + 8, 2)
        return [events(recipient, at, suspect(at)) + events(recipient, at + 1) for at in minutes]

    before = leak_and_end_four(0)
    assert before == [["opened", "ended"]] * 3 + [["opened"]]
    recipient.revoke_at_prompt(suspect(6), 7 * MINUTE_S)

    assert events(recipient, 9) == ["ended"]
    assert leak_and_end_four(10) == before


def test_revoke_changes_nothing_for_a_webhook():
    told = []
    for has_revoke in (False, True):
        recipient = Recipient(PROGRAM)
        events(recipient, 0, suspect(1), suspect(2))
        if has_revoke:
            recipient.revoke_at_prompt(suspect(1), MINUTE_S)
        told.append([events(recipient, minute, suspect(2)) for minute in (5, 45)])

    assert told == [[["ended"], []]] * 2


def reminder(recipient, *locks):
    return format_mail(recipient.receive(a_check_result(*locks), NOON + 2 * REPEAT_S)).body


def name_ended(body):
    """Return how many findings a mail says have ended, and the numbers of those that it names."""
    found = re.search(r"(\d+) other findings? on \S+ ha\w+ ended(.*)", body)
    return int(found[1]), [int(number) for number in re.findall(r"/(\d+)/", found[2])]


def test_mail_names_the_last_three_reported_locks_that_ended_beside_an_open_one():
    recipient, locks = Recipient(), list(map(suspect, range(5)))
    for minute in range(5):
        events(recipient, minute, *locks[: 5 - minute])

    assert name_ended(reminder(recipient, locks[0])) == (4, [1, 2, 3])


def test_ended_lock_is_only_counted_if_no_mail_reported_it_or_it_is_open_again():
    recipient, (first, second) = capped(still_open=2)
    assert events(recipient, 1, first, suspect(9)) == []

    assert name_ended(reminder(recipient, first, second)) == (4, [2, 3])


def test_findings_that_ended_under_1_1_0_are_only_counted():
    """1.1.0 drops `ended_names`, which it does not know."""
    recipient, (first,) = capped()
    events(recipient, 1, first)
    (incident,) = recipient.record.incidents
    recipient.record = replace(recipient.record, incidents=(replace(incident, ended_names=()),))

    assert name_ended(reminder(recipient, first)) == (3, [])


def test_familys_resolution_names_a_reported_lock_that_ended_earlier():
    recipient = Recipient()
    events(recipient, 0, suspect(1), suspect(2))
    assert events(recipient, 5, suspect(1)) == []

    assert re.findall(r"/(\d+)/", mail(recipient, 10).body) == ["1", "2"]
