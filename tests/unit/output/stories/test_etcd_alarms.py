"""How each output format reports an etcd alarm."""

import io
import json

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.revoke.json_output import write_remediation
from lockdoctor.commands.revoke.render import render_revoke_plan
from lockdoctor.commands.selfcheck.render import selfcheck_parts
from lockdoctor.commands.selfcheck.rules import SelfCheckData, analyze
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import AlarmForbids
from lockdoctor.output.json.report import write_document
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.output.terminal.show import show_parts
from tests.support.commands.gauges import samples, value
from tests.support.factories.checks import a_check_result, a_healthy_lock, a_leak
from tests.support.factories.output import page
from tests.support.factories.plans import a_plan, a_refusal, a_target
from tests.support.factories.reports import NOON, a_report, a_session, with_alarms
from tests.support.output.screen import report_messages

FULL = ClusterAlarm("NOSPACE", 0xA1)
SENTENCE = (
    "etcd alarm NOSPACE (member a1): its database is full, so etcd refuses new leases and new keys"
)
TO_DO = "compact and defragment etcd, then run `etcdctl alarm disarm`"


def nagios_lines(checkup: CheckResult, *alarms: ClusterAlarm) -> list[str]:
    out = io.StringIO()
    write_nagios(replace(checkup, report=with_alarms(checkup.report, *alarms)), out)
    return out.getvalue().splitlines()


@pytest.mark.parametrize("locks", [(), (a_leak(),), (a_healthy_lock(),)])
def test_alarm_is_the_first_scan_message_and_suppresses_ok(locks: tuple[LockReport, ...]) -> None:
    first, *others = report_messages(with_alarms(a_report(*locks), FULL))

    assert (first.label, first.text) == ("CRITICAL", f"{SENTENCE}. To clear it, {TO_DO}.")
    assert "OK" not in [message.label for message in others]


def test_show_of_a_keyless_lease_starts_with_the_alarm() -> None:
    out = io.StringIO()
    report = with_alarms(a_report(sessions=(a_session(),), prefixes=()), FULL)
    write_renderables(show_parts(report, 200), out, width=200, color=False)

    assert out.getvalue().startswith(f"CRITICAL  {SENTENCE}. ")


@pytest.mark.parametrize("past_runs", [0, 3])
def test_nagios_status_line_starts_with_the_alarm(past_runs: int) -> None:
    for locks in ((), (a_leak(),), (a_healthy_lock(),)):
        first, second, third, *_ = nagios_lines(a_check_result(*locks, past_runs=past_runs), FULL)

        assert first.startswith(f"LOCKDOCTOR CRITICAL - {SENTENCE}; ")
        assert first.count("NOSPACE") == 1
        assert second == f"CRITICAL: {SENTENCE}"
        assert third == f"  What to do: {TO_DO}"


def test_alarm_gauge_is_one_or_zero_and_absent_if_unknown() -> None:
    checkup = a_check_result(a_healthy_lock())
    raised = samples(replace(checkup, report=with_alarms(checkup.report, FULL)))
    clear = samples(replace(checkup, report=with_alarms(checkup.report)))

    assert value(raised, "etcd_alarm", alarm="NOSPACE") == 1
    assert value(raised, "etcd_alarm", alarm="CORRUPT") == 0
    assert value(clear, "etcd_alarm", alarm="NOSPACE") == 0
    assert value(samples(checkup), "etcd_alarm", alarm="NOSPACE") is None


def test_json_report_lists_alarms_or_null_if_unknown() -> None:

    def document(report: Report) -> object:
        out = io.StringIO()
        write_document(report, out)
        return json.loads(out.getvalue())["cluster"]["alarms"]

    corrupt = ClusterAlarm("CORRUPT", 0)
    assert document(a_report()) is None
    assert document(with_alarms(a_report())) == []
    assert document(with_alarms(a_report(), corrupt, FULL)) == [
        {"alarm": "CORRUPT", "member": None},
        {"alarm": "NOSPACE", "member": "a1"},
    ]


def test_selfcheck_reports_the_alarm_as_a_cluster_problem() -> None:
    report = analyze(SelfCheckData(now=NOON, members=(), alarms=(FULL,)))
    text = page(selfcheck_parts(report, ()), 200)

    assert text.splitlines()[1] == f"cluster  problem  {SENTENCE}"


def test_plan_reports_the_alarm_in_text_and_json() -> None:
    refusal = a_refusal(reasons=(AlarmForbids("NOSPACE"),))
    plan = a_plan(a_target(), refused=(refusal,), alarms=(FULL,))
    text, document = page(render_revoke_plan(plan), 200), io.StringIO()
    write_remediation(plan, None, document)

    first, second, *_ = text.splitlines()
    assert (first, second.strip()) == (SENTENCE, f"What to do: {TO_DO}")
    assert "etcd rejects this write while the NOSPACE alarm is active." in text
    plan_json = json.loads(document.getvalue())["plan"]
    assert plan_json["alarms"] == [{"alarm": "NOSPACE", "member": "a1"}]
    (reason,) = plan_json["refused"][0]["reasons"]
    assert (reason["kind"], reason["alarm"]) == ("alarm-forbids", "NOSPACE")
