"""What webhooks and Alertmanager are told: every change of every finding."""

import json

from jsonschema import Draft202012Validator
from msgspec.structs import replace

from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.notify.payloads import alerts_json, webhook_json
from lockdoctor.commands.check.ranges import parse_range
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.output.json.schemas import schema_text
from tests.support.factories.checks import a_check_result, a_leak, a_suspect
from tests.support.factories.notifications import PROGRAM, REPEAT_S, Recipient
from tests.support.factories.reports import NOON, a_lock_report, a_verdict
from tests.support.scan.cron_jobs import CRON_S, CronJob

LOCK = b"/my-lock/orders"
SUSPECTED = a_check_result(a_suspect(LOCK, warns=True))
LEAKED = a_check_result(a_leak())
FREE = a_check_result()


def test_finding_notifies_once_when_new_escalated_and_resolved() -> None:
    hook = Recipient(PROGRAM)
    checks = (SUSPECTED, SUSPECTED, LEAKED, SUSPECTED, LEAKED, FREE, FREE)

    assert list(map(hook.events, checks)) == [["opened"], [], ["escalated"], [], [], ["ended"], []]
    assert hook.record.findings == ()


def test_open_finding_sends_reminder_after_repeat_interval() -> None:
    hook = Recipient(PROGRAM)
    hook.events(LEAKED)

    assert [hook.events(LEAKED, REPEAT_S + s) for s in (-1, 0, 1)] == [[], ["still-open"], []]


def test_failed_send_is_retried_by_next_run() -> None:
    """A message whose response was lost may have arrived, so its end is owed."""
    hook = Recipient(PROGRAM)
    for check, event in ((SUSPECTED, "opened"), (LEAKED, "escalated"), (FREE, "ended")):
        assert hook.events(check, fails=True) == hook.events(check) == [event]
    hook.events(LEAKED, fails=True)

    assert hook.events(FREE) == ["ended"]
    assert hook.record.findings == ()


def test_finding_outside_the_prefixes_is_not_resolved_but_dropped_after_an_hour() -> None:
    hook, elsewhere = Recipient(PROGRAM), a_check_result(prefixes=(b"/other/",))
    hook.events(LEAKED)

    assert hook.events(elsewhere, 300) == hook.events(elsewhere, 3800) == []
    assert hook.events(elsewhere, 3900) == ["no-longer-reported"]


def test_lost_lock_sends_no_resolved_notification() -> None:
    """The finding ages out after an hour, which does not mean that anything was fixed."""
    hook = Recipient(PROGRAM)

    assert hook.events(a_check_result(a_lock_report(None, a_verdict(VerdictKind.LOST_LOCK))))
    assert hook.events(FREE, 3600) == []
    assert hook.record.findings == ()


def test_raised_threshold_is_no_longer_reported_and_a_shorter_queue_is_resolved() -> None:
    def check(limit: str, waiters: int):
        limits = MetricLimits(warning={"waiters": parse_range(limit)}, critical={})
        lock = a_suspect(waiters=waiters)
        return a_check_result(replace(lock, verdicts=lock.verdicts[-1:]), limits=limits)

    hook = Recipient(PROGRAM)
    checks = (check("3", 4), check("5", 4), check("5", 6), check("5", 1))

    assert list(map(hook.events, checks)) == [
        ["opened"],
        ["no-longer-reported"],
        ["opened"],
        ["ended"],
    ]


def test_webhook_id_survives_a_retry_but_not_the_next_leak() -> None:
    hook = Recipient(PROGRAM)
    first, retry = hook.receive(LEAKED, fails=True), hook.receive(LEAKED, NOON + 300)
    hook.receive(FREE, NOON + 600)
    next_leak = hook.receive(LEAKED, NOON + 900)

    assert webhook_json(first)["id"] == webhook_json(retry)["id"] != webhook_json(next_leak)["id"]


def test_webhook_is_not_told_twice_that_a_lock_is_new_without_an_end_between(tmp_path) -> None:
    cron, hook, events = CronJob(tmp_path), Recipient(PROGRAM), []
    for _ in range(2):
        leases = cron.cluster.block(b"/l/export")
        cron.run_for(20)
        events.append(hook.events(check := cron.check()))
        assert check.effective_findings
        cron.cluster.close_sessions(*leases)

    assert events == [["opened"], []]


def test_alertmanager_resolves_the_severity_that_it_got_last() -> None:
    manager = Recipient(replace(PROGRAM, wants_repeats=True))
    manager.receive(LEAKED)
    manager.receive(SUSPECTED)

    ended = alerts_json(manager.receive(FREE, NOON + 300))

    assert "warning" in {alert["labels"]["severity"] for alert in ended}
    assert {alert["endsAt"][:19] for alert in ended} == {"2026-01-01T12:04:00"}


def test_webhook_gets_a_finding_that_a_limit_ended_as_gone_with_the_reason(tmp_path) -> None:
    cron, hook, changes = CronJob(tmp_path), Recipient(PROGRAM), []
    validator = Draft202012Validator(json.loads(schema_text("notification")))

    def run(checks: int) -> None:
        for _ in range(checks):
            cron.cluster.clock.advance(CRON_S)
            if (message := hook.receive(cron.check(), cron.cluster.clock.now())).alerts:
                validator.validate(document := webhook_json(message))
                changes.extend(document["changes"])

    run(1)
    leases = cron.cluster.block(b"/l/export")
    run(4)
    cron.cluster.close_sessions(*leases)
    cron.cluster.block(b"/l/export")
    run(4)
    cron.set_limits(b"/l/export", max_hold_s=5400.0)
    run(1)

    assert [(one["change"], one["event"], one["times"], one["ending"]) for one in changes] == [
        ("new", "opened", None, None),
        ("gone", "ended", None, "released"),
        ("new", "came-back", 2, None),
        ("gone", "no-longer-reported", None, None),
    ]
    assert "new limit of 90m" in changes[-1]["outcome"]
