"""People get one alert per incident: one bug must not flood them, nor hide an outage."""

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.notify.messages import MAX_FULL_ALERTS, format_chat, format_mail
from lockdoctor.commands.check.notify.paragraphs import MAX_LISTED_NAMES
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.model.verdict import Severity, VerdictKind
from tests.support.factories.checks import (
    a_check_result,
    a_healthy_lock,
    a_leak,
    a_pile_up,
    a_suspect,
)
from tests.support.factories.evidence import EVIDENCE
from tests.support.factories.notifications import REPEAT_S, Recipient
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict

CRON_S, HOUR_S = 300.0, 3600.0


def suspect(number):
    return a_suspect(b"/my-lock/%d/billing" % number, warns=True)


def blocking(number):
    return a_suspect(b"/my-lock/%d/billing" % number, waiters=1)


def play(rounds, recipient=None, every_s=CRON_S):
    """Check once per list of locks, and return the events by the number of their check."""
    recipient = recipient or Recipient()
    events = (
        recipient.events(a_check_result(*locks), number * every_s)
        for number, locks in enumerate(rounds)
    )
    return {number: told for number, told in enumerate(events) if told}


def leaked(number):
    lock = a_lock(b"/my-lock/%d/billing" % number)
    return a_lock_report(lock, a_verdict(lock=lock, severity=Severity.CRITICAL))


def cap_suspects(recipient):
    """Mail four suspects in turn, which reaches the family's limit. Return them."""
    locks = list(map(suspect, range(4)))
    assert len(play([locks[:count] for count in (1, 2, 3, 4)], recipient, every_s=1.0)) == 4
    return locks


@pytest.mark.parametrize("first", [suspect, blocking, leaked])
@pytest.mark.parametrize("second", [suspect, blocking, leaked])
@pytest.mark.parametrize("is_first_freed", [False, True])
def test_next_check_mails_another_lock_once(first, second, is_first_freed) -> None:
    recipient = Recipient()
    recipient.receive(a_check_result(first(1)))
    check = a_check_result(*([] if is_first_freed else [first(1)]), second(2))

    assert "/my-lock/2/billing" in format_mail(recipient.receive(check, NOON + 60)).title
    assert recipient.events(check, 120) == []


def test_suspects_do_not_use_up_the_messages_about_blocking_locks() -> None:
    recipient = Recipient()
    recipient.receive(a_check_result(blocking(99)))
    rounds = [*([suspect(n)] for n in range(5)), *([blocking(n)] for n in range(10, 15))]

    assert list(play(rounds, recipient)) == [0, 1, 2, 5, 6, 7, 8]  # 5 is an escalation


def test_family_that_alternates_between_suspects_and_a_blocking_lock_is_capped() -> None:
    pairs = (([blocking(n)], [suspect(n + 1), suspect(n + 2)]) for n in range(0, 60, 3))

    told = play([locks for pair in pairs for locks in pair])

    assert max(told) < 20  # of 40 checks


@pytest.mark.parametrize(("make", "locks"), [(suspect, "suspect locks"), (blocking, "locks")])
def test_last_message_before_the_cap_says_which_locks_must_wait(make, locks) -> None:
    recipient = Recipient()

    bodies = [format_mail(recipient.receive(a_check_result(make(n)))).body for n in range(4)]

    assert [f"More {locks} of" in body for body in bodies] == [False, False, False, True]


def test_mail_names_every_new_lock_of_many_families() -> None:
    families = [b"/my-lock/%c" % letter for letter in b"ghijklmn"]
    names = [b"%s/%d/x" % (family, number) for family in families for number in range(9)]
    locks, recipient = [a_suspect(name, warns=True) for name in names], Recipient()
    recipient.receive(a_check_result(*locks[::9]))

    title, body, _ = format_mail(recipient.receive(a_check_result(*locks), NOON + CRON_S))

    assert [name for name in names if name.decode() not in title + body] == names[::9]


def test_short_entry_leads_to_the_locks_that_it_has_no_step_for() -> None:
    families = range(2 * MAX_FULL_ALERTS)
    names = [
        b"/%c/job-%d" % (ord("a") + family, number) for family in families for number in (1, 2)
    ]
    locks = [a_suspect(name, warns=True) for name in names]

    title, body, _ = format_mail(Recipient().receive(a_check_result(*locks)))

    entries = f"{title}\n{body}".split("\n\n")
    short = [entry for entry in entries if "Also new" in entry]
    assert short
    assert all("List them: lockdoctor scan" in entry for entry in short)


def test_mail_lists_a_limited_number_of_new_locks() -> None:
    body = format_mail(Recipient().receive(a_check_result(*map(blocking, range(500))))).body

    (line,) = (line for line in body.splitlines() if "Also new" in line)
    assert line.count("/billing") == MAX_LISTED_NAMES
    assert "495 more" in body


@pytest.mark.parametrize(("make", "events"), [(suspect, ["spread"]), (blocking, [])])
def test_record_of_0_14_0_repeats_nothing_and_keeps_its_cap(make, events) -> None:
    """0.14.0 stored no count of suspects, and sent no message about them."""
    recipient, locks = Recipient(), list(map(make, range(5)))
    play([locks[:count] for count in (1, 2, 3, 4)], recipient)
    (incident,) = recipient.record.incidents
    old = replace(incident, lock_count=0, suspect_messages=0)
    recipient.record = replace(recipient.record, incidents=(old,))

    assert recipient.events(a_check_result(*locks[:4]), 1200) == []
    assert recipient.events(a_check_result(*locks), 1500) == events


def test_lock_that_was_mailed_as_suspect_is_not_another_lock_when_it_blocks() -> None:
    recipient = Recipient()
    play([[blocking(1)], [blocking(1), suspect(2)]], recipient)

    message = recipient.receive(a_check_result(blocking(1), blocking(2)), NOON + 600)

    assert format_mail(message).title.endswith("(escalated)")


def test_open_lock_has_its_own_time_and_the_resolved_family_has_the_first() -> None:
    recipient = Recipient()
    play([[blocking(1)], [blocking(2)]], recipient)
    check = a_check_result(blocking(2), a_leak())

    later = format_mail(recipient.receive(check, NOON + 600))
    reminder = format_mail(recipient.receive(check, NOON + 600 + REPEAT_S))
    end = format_mail(recipient.receive(a_check_result(a_leak()), NOON + 900 + REPEAT_S))

    assert "Still open since 12:05:00 UTC: /my-lock/2/billing" in later.body
    assert "/my-lock/2/billing is blocking (still open since 12:05" in reminder.body
    assert "2 findings since 12:00" in end.body


def test_suspect_to_blocking_to_leaked_escalates_twice_at_one_severity() -> None:
    leak = a_lock_report(a_lock(b"/my-lock/1/billing"))
    rounds = [[suspect(1)], [blocking(1)], [suspect(1)], [blocking(1)], [leak]]

    assert play(rounds) == {0: ["opened"], 1: ["escalated"], 4: ["escalated"]}


@pytest.mark.parametrize("make", [suspect, blocking])
def test_further_locks_are_told_three_times_and_then_when_they_double(make) -> None:
    rounds = [list(map(make, range(count))) for count in range(1, 31)]

    told = play(rounds)

    assert {number + 1: events for number, events in told.items()} == {
        1: ["opened"],
        **{count: ["spread"] for count in (2, 3, 4, 8, 16)},
    }


def test_message_names_the_new_lock_first_and_counts_the_family() -> None:
    recipient = Recipient()
    recipient.receive(a_check_result(*map(blocking, range(8))))

    message = recipient.receive(a_check_result(*map(blocking, range(9))), NOON + 600)

    title, body, _ = format_mail(message)
    assert "/my-lock/8/billing" in title
    assert "/my-lock/*/billing has 9 blocking" in body
    assert body.count("billing blocking") == 4


def test_5000_tenants_that_leak_in_turn_send_a_mail_per_doubling() -> None:
    locks = list(map(blocking, range(5000)))
    counts = [*range(1, 20), *range(20, 500, 60), *range(500, 5001, 750)]

    told = play([*(locks[:count] for count in counts), []])

    assert len(told) <= 15
    assert told[len(counts)] == ["ended"]


@pytest.mark.parametrize("make", [suspect, blocking])
@pytest.mark.parametrize("has_pauses", [False, True])
@pytest.mark.parametrize("tenants", [200, pytest.param(5000, marks=pytest.mark.slow)])
def test_tenants_that_leak_and_recover_in_turn_send_only_reminders(
    tenants, has_pauses, make
) -> None:
    rounds = [locks for n in range(tenants) for locks in ([make(n)], *[[]] * has_pauses)]

    told = play([*rounds, *[[]] * 14])

    assert len(told) <= 8 + len(rounds) * CRON_S / REPEAT_S
    assert told[max(told)] == ["ended"]


def test_incident_after_a_resolved_one_has_all_its_messages_about_further_locks() -> None:
    growing = [list(map(blocking, range(10 + count))) for count in range(4)]

    told = play([[blocking(99)], [], *growing], every_s=600)

    assert list(told.values())[2:] == [["opened"], *[["spread"]] * 3]


def test_one_lock_that_keeps_leaking_is_told_every_time() -> None:
    assert list(play([[blocking(1)], []] * 7).values()) == [["opened"], ["ended"]] * 7


def test_blocking_lock_is_told_at_once_when_only_suspects_were_left_for_an_hour() -> None:
    growing = [[suspect(99), *map(blocking, range(count))] for count in range(1, 9)]
    rounds = [*growing, *[[suspect(99)]] * 13, [suspect(99), blocking(50)]]

    assert play(rounds)[len(rounds) - 1] == ["escalated"]


def test_family_resolves_with_its_last_lock_and_names_no_lock_that_it_only_counted() -> None:
    recipient = Recipient()
    locks = cap_suspects(recipient)
    assert play([[*locks, suspect(9)], [suspect(9)]], recipient) == {}

    title, body, _ = format_mail(recipient.receive(a_check_result(), NOON + HOUR_S / 2))

    assert title == "RESOLVED on prod_eu: /my-lock/*/billing"
    assert "/my-lock/9/" not in body
    assert recipient.record.findings == ()


def test_lock_that_no_message_counted_turns_healthy_without_a_word() -> None:
    recipient, fifth = Recipient(), suspect(9).lock
    locks = cap_suspects(recipient)
    assert play([[*locks, suspect(9)]], recipient) == {}

    check = a_check_result(*locks, a_healthy_lock(fifth.name), keys=fifth.keys)

    assert recipient.events(check, 600) == []


def test_names_that_differ_in_an_uppercase_uuid_are_one_incident() -> None:
    ids = (b"9F1C0A1B-ABCD-4EEF-8AAB-32698F1C0A1B", b"ABCDEF01-FEDC-4BBA-9CCD-FFEE00AABBCC", b"eu")
    locks = [a_suspect(b"/my-lock/" + name, warns=True) for name in ids]

    assert play([locks[:1], locks[:2], locks]) == {0: ["opened"], 1: ["spread"], 2: ["opened"]}


def test_long_ttl_does_not_keep_the_incident_of_a_leak_open() -> None:
    lock = a_lock(b"/my-lock/2/billing")
    long_ttl = a_lock_report(lock, a_verdict(VerdictKind.LONG_TTL, lock=lock))

    assert play([[long_ttl], [long_ttl, blocking(1)], [long_ttl]])[2] == ["ended"]


def test_all_incidents_share_one_reminder() -> None:
    rounds = [[blocking(1)], *[[blocking(1), a_leak()]] * 8]

    assert play(rounds, every_s=HOUR_S) == {
        0: ["opened"],
        1: ["opened"],
        4: ["still-open"] * 2,
        8: ["still-open"] * 2,
    }


def test_incidents_that_do_not_fit_into_a_message_are_told_by_the_next() -> None:
    names = [b"/my-lock/%c%c" % (a, b) for a in b"ghijk" for b in b"mnopqr"]
    check, recipient, texts = (
        a_check_result(*(a_suspect(n, waiters=1) for n in names)),
        Recipient(),
        [],
    )
    while (message := recipient.receive(check, fails=True)).alerts:
        title, body, told = format_chat(message, 1000)
        recipient.confirm(told)
        texts.append(title + body)

    assert len(texts) > 1
    assert all(f"{name.decode()} " in "".join(texts) for name in names)


def test_reminder_that_does_not_fit_promises_no_further_changes() -> None:
    names = [b"/my-lock/%c%c" % (a, b) for a in b"ghijk" for b in b"mnopqr"]
    locks, recipient = [a_suspect(name, waiters=1) for name in names], Recipient()
    news = format_chat(recipient.receive(a_check_result(*locks), fails=True), 1000)
    assert "will follow" in news.body
    recipient.events(a_check_result(locks[0]), 0)
    recipient.events(a_check_result(*locks), REPEAT_S - CRON_S)

    reminder = format_chat(recipient.receive(a_check_result(*locks), REPEAT_S), 1000)

    assert f"and {len(locks) - len(reminder.included)} more open incidents" in reminder.body
    assert "will follow" not in reminder.body


@pytest.mark.parametrize("verdicts", [slice(None), slice(1)], ids=["suspect", "only blocking"])
def test_mail_gives_no_number_for_a_sample_of_give_ups(verdicts) -> None:
    lock = a_suspect(waiters=2, gave_up=41)
    check = a_check_result(replace(lock, verdicts=lock.verdicts[verdicts]))

    title, body, _ = format_mail(Recipient().receive(check))

    assert "2 waiters" in title + body
    assert "41" not in title + body


def test_hold_is_not_resolved_after_a_check_that_reported_only_its_waiters() -> None:
    lock, recipient = blocking(1), Recipient()
    only_waiters = replace(lock.verdict, evidence=lock.verdict.evidence[1:])
    for report in (lock, replace(lock, verdicts=(only_waiters,))):
        recipient.events(a_check_result(report))

    assert recipient.events(a_check_result(keys=(lock.lock.holder,))) == []
    assert recipient.events(a_check_result()) == ["ended"]


def a_session_leak(*locks, severity=Severity.WARNING):
    leak = replace(next(fact for fact in EVIDENCE if isinstance(fact, SessionLeak)), locks=locks)
    verdict = replace(a_pile_up(), kind=VerdictKind.LEAKED_SESSION, key=None, severity=severity)
    return {"session_verdicts": (replace(verdict, reason=leak, evidence=(leak,)),)}


@pytest.mark.parametrize(
    "effect",
    [
        a_session_leak(b"/my-lock/1/billing"),
        {"group_verdicts": (a_pile_up(b"/my-lock/*/billing"),)},
    ],
    ids=["session leak", "pile-up"],
)
def test_effect_of_a_told_lock_is_no_news_until_it_outlasts_the_lock(effect) -> None:
    recipient = Recipient()
    recipient.events(a_check_result(blocking(1)))

    assert recipient.events(a_check_result(blocking(1), **effect), 900) == []
    assert recipient.events(a_check_result(**effect), 1200) == ["opened", "ended"]


def test_pile_up_that_replaces_a_told_lock_is_told_at_once_and_alone() -> None:
    lock, recipient = blocking(1), Recipient()
    recipient.events(a_check_result(lock))

    piled = a_check_result(keys=lock.lock.keys, group_verdicts=(a_pile_up(b"/my-lock/*/billing"),))

    assert recipient.events(piled, 300) == ["opened"]


def test_told_session_leak_escalates_although_its_lock_was_told_as_critical() -> None:
    lock, recipient = a_leak(), Recipient()
    recipient.events(a_check_result(lock, **a_session_leak(lock.lock.name)))

    critical = a_session_leak(lock.lock.name, severity=Severity.CRITICAL)

    assert recipient.events(a_check_result(lock, **critical), 300) == ["escalated"]


@pytest.mark.parametrize(
    "leak",
    [
        a_session_leak(),
        a_session_leak(b"/other"),
        a_session_leak(b"/my-lock/1/billing", severity=Severity.CRITICAL),
    ],
)
def test_session_leak_from_elsewhere_or_more_severe_is_news(leak) -> None:
    recipient = Recipient()
    recipient.events(a_check_result(blocking(1)))

    assert recipient.events(a_check_result(blocking(1), **leak), 300) == ["opened"]


@pytest.mark.parametrize(("number", "tag"), [(1, "(new)"), (2, "(another lock)")])
def test_second_finding_is_another_lock_only_if_it_has_another_name(number, tag) -> None:
    recipient = Recipient()
    recipient.receive(a_check_result(blocking(1)))
    lock = a_lock(b"/my-lock/%d/billing" % number)
    second = a_verdict(VerdictKind.SELF_DEADLOCK, lock=lock, severity=Severity.WARNING)

    message = recipient.receive(a_check_result(a_lock_report(lock, second)), NOON + 600)

    assert format_mail(message).title.endswith(tag)
