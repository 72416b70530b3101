"""How each output format of `check` reports unattended remediation."""

import io
import json
from collections.abc import Callable
from functools import partial
from typing import Any, TextIO

import pytest
from jsonschema import Draft202012Validator
from msgspec.structs import replace

from lockdoctor.commands.check.health import AnyCheckResult, CheckResult, Health
from lockdoctor.commands.check.json_output import write_check_json
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.check.prometheus import write_prometheus
from lockdoctor.commands.check.render import write_check
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.write_policy.reasons import TreatSkip
from lockdoctor.remediation.messages import summarize_unattended
from lockdoctor.remediation.plan.unattended import SkippedLock, UnattendedResult
from tests.support.factories.checks import a_check_result, a_leak
from tests.support.factories.plans import a_refusal, a_target, an_action_result, an_approved_hold
from tests.support.factories.report_examples import HOSTILE
from tests.support.factories.reports import a_lock, a_lock_report
from tests.support.output.schemas import SCHEMA

MAIL = a_lock_report(a_lock(b"/my-lock/mail"))
DONE = UnattendedResult(
    results=(an_action_result(target=a_target(Action.RELEASE)),),
    refused=(a_refusal(),),
    skipped=(SkippedLock(MAIL, TreatSkip.HELD_TOO_BRIEFLY),),
)


def render(
    write: Callable[[AnyCheckResult, TextIO], None], unattended: UnattendedResult | None
) -> str:
    out = io.StringIO()
    write(checkup(unattended), out)
    return out.getvalue()


def checkup(unattended: UnattendedResult | None) -> CheckResult:
    return replace(a_check_result(a_leak()), remediation=unattended)


def document(unattended: UnattendedResult | None) -> Any:
    parsed = json.loads(render(write_check_json, unattended))
    Draft202012Validator(SCHEMA).validate(parsed)
    return parsed["check"]["treatment"]


def test_remediation_does_not_change_the_check_status() -> None:
    failed = UnattendedResult(failure="the disk is full")

    assert {checkup(result).health for result in (None, DONE, failed)} == {Health.CRITICAL}


@pytest.mark.parametrize(
    ("unattended", "count"), [(DONE, 1), (UnattendedResult(failure="the disk is full"), 0)]
)
def test_nagios_summary_and_perfdata_count_remediations(
    unattended: UnattendedResult, count: int
) -> None:
    line, *_ = render(write_nagios, unattended).splitlines()

    assert f" treated={count};;;0 " in line
    assert next(summarize_unattended(unattended)) in line


def test_table_mentions_remediation_only_with_treat() -> None:
    output = partial(write_check, width=100, color=False)

    assert "--treat /my-lock/orders: " in render(output, DONE)
    assert "--treat" not in render(output, None)


def test_json_lists_remediated_and_skipped_locks() -> None:
    section = document(DONE)

    assert document(None) is None
    assert document(UnattendedResult()) == {
        "count": 0,
        "treated": [],
        "spared": [],
        "failure": None,
    }
    assert (section["count"], section["failure"]) == (1, None)
    (treated,) = section["treated"]
    assert (treated["action"], treated["result"]) == ("release", "done")
    assert (treated["lease"], treated["entry"]) == ("32698f1c0a1b2c3d", "5f0c1a2b3c4d")
    assert [lock["lock"] for lock in treated["locks"]] == ["/my-lock/orders"]
    assert [skipped["lock"] for skipped in section["spared"]] == [
        "/my-lock/reports",
        "/my-lock/mail",
    ]


def test_gauges_cover_every_result_and_are_absent_without_treat() -> None:
    """Zero values are exported so that an alert on a result can resolve."""
    page = render(partial(write_prometheus, labels={}), DONE)

    assert 'lockdoctor_treated{result="done"} 1.0\n' in page
    assert 'lockdoctor_treated{result="unknown"} 0.0\n' in page
    assert "lockdoctor_treatment_failed 0.0\n" in page
    assert "treat" not in render(partial(write_prometheus, labels={}), None)


@pytest.mark.parametrize("raw", [raw for raw in HOSTILE if raw])
def test_hostile_names_cannot_inject_perfdata_or_control_characters(raw: bytes) -> None:
    target = a_target(approved_holds=(an_approved_hold(raw),))
    result = UnattendedResult(
        results=(an_action_result(Result.FAILED, target, failure="no \x1b|"),),
        refused=(a_refusal(lock=raw),),
        failure="a\n|b",
    )

    for line in render(write_nagios, result).splitlines()[1:]:
        assert "|" not in line
        assert line.isprintable()
    assert document(result)["count"] == 0
