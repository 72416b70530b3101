"""An incident is resolved when what it reported is gone, and not when its finding is absent."""

import re
from datetime import date

import pytest
from msgspec import json
from msgspec.structs import replace

from lockdoctor.commands.check.notify.deduplication import Claim, RecordStore, list_topics
from lockdoctor.commands.check.notify.payloads import alerts_json
from lockdoctor.core.analysis.accepted_findings import Acceptance
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.notifications import AlertRecord
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.commands.incident import open_incident
from tests.support.factories.checks import (
    FAILED,
    a_check_result,
    a_healthy_lock,
    a_leak,
    a_pile_up,
    a_suspect,
)
from tests.support.factories.notifications import PEOPLE, PROGRAM, REPEAT_S, Recipient
from tests.support.factories.reports import NOON, a_lock_report, a_verdict
from tests.support.scan.cron_jobs import CRON_S, TTL_S, CronJob

LEAKED, FREE = a_check_result(a_leak()), a_check_result()
SESSION_LEAK = replace(a_pile_up(), kind=VerdictKind.LEAKED_SESSION, reason=a_leak().verdict.reason)
ALERTMANAGER = replace(PROGRAM, wants_repeats=True)


@pytest.fixture(params=[VerdictKind.LEAKED_SESSION, VerdictKind.LOCK_PILE_UP])
def group(request, tmp_path):
    """A job that has mailed a growing group, whose verdict is gone while its `leases` live on."""
    cron = CronJob(tmp_path)
    cron.scans_sessions, cron.kind, cron.leases, mails = True, request.param, [], []
    cron.run_for(5)
    for number in range(12):
        if cron.kind is VerdictKind.LOCK_PILE_UP:
            cron.leases.append(cron.cluster.join(b"/l/%d" % number))
        else:
            cron.leases += [cron.cluster.session(TTL_S) for _ in range(2)]
        if number % 2:
            mails += cron.run_for(5).values()
    assert len([*mails, *cron.run_for(5).values()]) == 1
    cron.cluster.close_sessions(cron.leases.pop())
    assert cron.run_for(10 if cron.kind is VerdictKind.LOCK_PILE_UP else 90) == {}
    assert not cron.check().effective_findings
    return cron


def labels(mails):
    return [mail.partition(" on ")[0] for mail in mails.values()]


def test_group_that_stops_growing_is_reminded_of_until_its_leases_are_gone(group):
    group.cluster.clock.advance(REPEAT_S)
    assert f"still has {len(group.leases)} of " in group.mail()

    group.cluster.close_sessions(*group.leases)

    assert labels(group.run_for(10)) == ["RESOLVED"]


def test_group_with_half_of_its_leases_left_is_no_longer_reported_once(group):
    group.cluster.clock.advance(REPEAT_S)
    reported = int(re.search(r"still has \d+ of (\d+)", group.mail())[1])
    group.cluster.close_sessions(*group.leases[reported // 2 :])

    mails = group.run_for(15)

    assert labels(mails) == ["No longer reported"]
    assert f"still has {reported // 2} of {reported} " in mails[10]


def test_group_whose_leases_end_across_two_checks_is_resolved_despite_a_new_one(group):
    group.cluster.close_sessions(*group.leases[3:])
    assert group.run_for(5) == {}
    group.cluster.close_sessions(*group.leases[:3])
    group.cluster.session(TTL_S)
    group.cluster.join(b"/l/99")

    assert labels(group.run_for(5)) == ["RESOLVED"]


def test_valid_acceptance_closes_a_group_that_has_no_verdict(group):
    fields = {"verdict": group.kind, "reason": "a pool", "where": "", "prefix": b"/l/"}
    group.acceptances = (Acceptance(until=date(2001, 1, 1), **fields),)
    assert group.run_for(5) == {}
    group.acceptances = (Acceptance(until=date(2099, 1, 1), **fields),)

    assert labels(group.run_for(5)) == ["No longer reported"]


def test_setting_closes_a_group_that_has_no_verdict(group):
    group.tables[b""] = ConfigTable(b"", Limits(pile_up=500, max_hold_s=86_400.0))

    assert labels(group.run_for(5)) == ["No longer reported"]


@pytest.mark.parametrize("group", [VerdictKind.LEAKED_SESSION], indirect=True)
def test_session_leak_covers_the_leases_of_all_its_verdicts(group):
    check, hook = group.check(), Recipient(PROGRAM)
    for leases in (group.leases[:-3], group.leases[-3:]):
        verdicts = (replace(SESSION_LEAK, leases=tuple(leases)),)
        hook.events(replace(check, report=replace(check.report, session_verdicts=verdicts)))
    group.cluster.close_sessions(*group.leases[-3:])

    assert hook.events(group.check(), REPEAT_S) == ["still-open"]


def check_for(incident, minutes):
    mails = {}
    for minute in range(5, minutes + 1, 5):
        incident.cluster.clock.advance(CRON_S)
        mails[minute] = incident.run("check /l/ --changes")
    return {minute: mail for minute, mail in mails.items() if mail}


@pytest.fixture
def queue(tmp_path, capfd):
    """Six calls in one queue, which was mailed."""
    with open_incident(tmp_path, capfd) as incident:
        incident.run("list /other/")  # with an empty history, the first check would be UNKNOWN
        incident.leases = [incident.lock("/l/a", incident.cluster.session(60)) for _ in range(6)]
        assert labels(check_for(incident, 20)) == ["WARNING"]
        yield incident


def test_force_releases_resolve_nothing_while_the_same_waiters_wait(queue):
    for _ in range(2):
        queue.run("revoke /l/a --force --yes")
        assert "RESOLVED" not in labels(check_for(queue, 5))

    (mail,) = check_for(queue, 15).values()

    assert "the one in the last message was force-released" in mail


@pytest.mark.parametrize("leaving", [slice(1, 2), slice(2, 6)], ids=["next holder", "waiters"])
def test_force_release_resolves_once_the_queue_moves(queue, leaving):
    queue.run("revoke /l/a --force --yes")
    assert check_for(queue, 5) == {}
    for lease in queue.leases[leaving]:
        queue.cluster.revoke(lease)
    queue.lock("/l/a")

    assert labels(check_for(queue, 5)) == ["RESOLVED"]


def test_force_release_resolves_if_a_new_limit_excuses_the_next_holder(queue):
    queue.run("revoke /l/a --force --yes")
    queue.cluster.clock.advance(CRON_S)

    assert queue.run("check /l/ --changes --max-hold 90m").startswith("RESOLVED")


def test_failure_is_not_resolved_by_a_failing_check_without_notify_unknown():
    told, silent = Recipient(PROGRAM), Recipient(replace(PROGRAM, wants_failures=False))
    told.events(FAILED)
    silent.record = told.record

    assert [silent.events(check, 300) for check in (FAILED, FREE)] == [[], ["ended"]]


@pytest.mark.parametrize("fields", [{"interrupted": "timed out"}, {"past_runs": 0}])
def test_partial_or_first_check_ends_nothing(fields):
    hook = Recipient(replace(PROGRAM, wants_failures=False))
    hook.events(LEAKED)

    assert [hook.events(a_check_result(**fields), s) for s in (300, 7200)] == [[], []]
    assert hook.events(FREE, 7500) == ["ended"]


def test_session_leak_is_not_resolved_by_a_check_that_did_not_list_the_leases():
    gap = CoverageGap(what=Part.KEYLESS_LEASES, count=None, why=CoverageGapReason.NOT_REQUESTED)
    hook = Recipient(PROGRAM)
    hook.events(a_check_result(session_verdicts=(SESSION_LEAK,)))

    assert hook.events(a_check_result(coverage_gaps=(gap,)), 300) == []
    assert hook.events(FREE, 600) == ["ended"]


def test_alert_is_renewed_with_its_labels_while_etcd_is_down():
    manager = Recipient(replace(ALERTMANAGER, wants_failures=False))
    manager.receive(LEAKED)
    *_, before = alerts_json(
        manager.receive(a_check_result(a_suspect(b"/my-lock/orders", warns=True)))
    )

    (renewed,) = alerts_json(manager.receive(FAILED, NOON + REPEAT_S))

    assert renewed["labels"] == before["labels"]
    assert renewed["endsAt"] > before["endsAt"]


def claim(cron, check, audience, at, label="prod", *, is_killed=False):
    """Return the events that a run sends."""
    *_, topic = list_topics(cron.job, check, label, "url", audience, at)
    with RecordStore(cron.job) as store:
        claimed = Claim(store, cron.job, topic, at + 30)
        if not is_killed:
            claimed.release(claimed.message.alerts)
        return [alert.event.value for alert in claimed.message.alerts]


def test_run_that_does_not_know_the_cluster_label_renews_no_alert(tmp_path):
    cron, manager = CronJob(tmp_path), replace(ALERTMANAGER, wants_failures=False)
    claim(cron, LEAKED, manager, NOON)

    assert claim(cron, FAILED, manager, NOON + 300, label="") == []
    assert claim(cron, FAILED, manager, NOON + 600) == ["still-open"]


@pytest.mark.parametrize("audience", [PEOPLE, PROGRAM])
def test_end_follows_a_run_that_was_killed_after_delivery(tmp_path, audience):
    cron = CronJob(tmp_path)
    assert claim(cron, LEAKED, audience, NOON, is_killed=True) == ["opened"]

    assert claim(cron, FREE, audience, NOON + 300) == ["ended"]
    assert claim(cron, FREE, audience, NOON + 600) == []


@pytest.mark.parametrize("audience", [PEOPLE, PROGRAM])
def test_dead_destination_keeps_an_ended_finding_for_only_a_week(audience):
    recipient = Recipient(audience)
    for check, after_s in ((LEAKED, 0), (FREE, 300), (FREE, 8 * 86_400)):
        recipient.events(check, after_s, fails=True)

    assert recipient.record.findings == ()


def test_alarm_is_not_resolved_by_a_check_that_could_not_read_the_alarms():
    hook = Recipient(PROGRAM)
    clusters = [
        replace(FREE.report.cluster, alarms=alarms)
        for alarms in ((ClusterAlarm("NOSPACE", 1),), None, ())
    ]

    assert [hook.events(a_check_result(cluster=one)) for one in clusters] == [
        ["opened"],
        ["note"],
        ["ended"],
    ]


def test_record_does_not_store_a_progress_url():
    hook, limits = (
        Recipient(PROGRAM),
        Limits(progress_url="https://SECRET.invalid", max_hold_s=60.0),
    )

    hook.events(replace(LEAKED, policy=Policy(tables=(ConfigTable(b"/", limits),))))

    assert list(hook.record.findings[0].settings) == ["max_hold"]


def test_new_limit_does_not_explain_a_finding_whose_lease_is_running_out():
    hook, lock = Recipient(PROGRAM), a_leak().lock
    verdict = replace(a_verdict(VerdictKind.HEALTHY, lock=lock), kind=VerdictKind.EXPIRING)
    expiring = a_check_result(a_lock_report(lock, verdict), keys=lock.keys)
    hook.events(LEAKED)

    policy = Policy(tables=(ConfigTable(b"/", Limits(max_hold_s=60.0)),))
    assert hook.events(replace(expiring, policy=policy), 300) == []


def test_hold_without_a_finding_is_no_longer_reported_after_an_hour():
    hook, held = Recipient(PROGRAM), a_check_result(keys=a_leak().lock.keys)
    hook.events(LEAKED)

    assert [hook.events(held, s) for s in (300, 3800, 3900)] == [[], [], ["no-longer-reported"]]


def test_hold_that_turns_out_healthy_is_no_longer_reported_at_once():
    hook, lock = Recipient(PROGRAM), a_leak().lock
    hook.events(LEAKED)

    healthy = a_check_result(a_healthy_lock(lock.name), keys=lock.keys)

    assert hook.events(healthy, 300) == ["no-longer-reported"]


def test_clock_that_is_set_back_silences_neither_reminders_nor_a_claimed_warning(tmp_path):
    cron = CronJob(tmp_path)
    claim(cron, LEAKED, PEOPLE, NOON, is_killed=True)

    assert claim(cron, LEAKED, PEOPLE, NOON - 86_400) == ["opened"]
    assert claim(cron, LEAKED, PEOPLE, NOON - 2 * 86_400) == ["still-open"]


def test_restore_to_a_lower_revision_does_not_silence_the_job(tmp_path):
    cron, restored = CronJob(tmp_path), replace(FREE.report.cluster, revision=2)
    claim(cron, FREE, PEOPLE, NOON)

    assert claim(cron, a_check_result(a_leak(), cluster=restored), PEOPLE, NOON + 300) == ["opened"]


def test_run_that_outlasts_its_claim_does_not_release_that_of_the_next(tmp_path):
    cron = CronJob(tmp_path)
    *_, topic = list_topics(cron.job, LEAKED, "prod", "url", PEOPLE, NOON)
    with RecordStore(cron.job) as store:
        slow = Claim(store, cron.job, topic, NOON + 30)
        assert claim(cron, LEAKED, PEOPLE, NOON + 300, is_killed=True) == ["opened"]
        slow.release(())

    assert claim(cron, LEAKED, PEOPLE, NOON + 301) == []


RECORD_OF_0_6_0 = b"""{
  "findings": [
    {
      "subject": "e6395c1f901a0d607f9a",
      "incident": "88d571266c120fa759d4",
      "lock_name": "L215LWxvY2svb3JkZXJz",
      "text": "/my-lock/orders leaked: held 3h20m+, 4 waiters",
      "status": "leaked",
      "since_at": 1767268800.0,
      "cluster_id": 14841639068965178418,
      "hold": [
        "L215LWxvY2svb3JkZXJzLzMyNjk4ZjFjMGExYjJjM2Q=",
        10
      ],
      "held_s": 12000.0,
      "told": {
        "at": 1767268800.0,
        "severity": 2,
        "stage": 2,
        "last_severity": 2,
        "hold": [
          "L215LWxvY2svb3JkZXJzLzMyNjk4ZjFjMGExYjJjM2Q=",
          10
        ]
      }
    }
  ],
  "incidents": [
    {
      "id": "88d571266c120fa759d4",
      "since_at": 1767268800.0,
      "told_at": 1767268800.0,
      "rank": [
        2,
        2
      ],
      "worst_at": 1767268800.0,
      "urgent_count": 1,
      "named": [
        "L215LWxvY2svb3JkZXJz"
      ]
    }
  ]
}"""


def test_record_of_the_previous_release_keeps_its_open_incident():
    recipient = Recipient()
    recipient.record = json.decode(RECORD_OF_0_6_0, type=AlertRecord)

    assert recipient.events(LEAKED, 300) == []
    assert recipient.events(LEAKED, REPEAT_S) == ["still-open"]
    assert recipient.events(FREE, REPEAT_S + 300) == ["ended"]
