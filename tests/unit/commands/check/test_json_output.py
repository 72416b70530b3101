"""JSON and table output of `check`."""

import io
import json
from typing import Any

import pytest
from jsonschema import Draft202012Validator, FormatChecker

from lockdoctor.commands.check.health import CheckOutcome, FailedCheck
from lockdoctor.commands.check.json_output import write_check_json
from lockdoctor.commands.check.metrics import METRIC_NAMES
from lockdoctor.commands.check.nagios import status_line
from lockdoctor.commands.check.render import write_check
from lockdoctor.output.json.schemas import schema_text
from tests.support.factories.checks import (
    FAILED,
    LIMITS,
    a_check_result,
    a_healthy_lock,
    a_leak,
    some_clusters,
)
from tests.support.factories.reports import NOON

SCHEMA = json.loads(schema_text("report"))
FIRST = a_check_result(a_healthy_lock(), past_runs=0, problems=("Cannot write a.prom: x",))


def document(checked: CheckOutcome, schema: Any = SCHEMA) -> Any:
    """Render a check as JSON and validate it against the schema."""
    out = io.StringIO()
    write_check_json(checked, out)
    parsed = json.loads(out.getvalue())
    validate(parsed, schema)
    return parsed


def validate(instance: Any, schema: Any = SCHEMA) -> None:
    Draft202012Validator(schema, format_checker=FormatChecker()).validate(instance)


def table(checked: CheckOutcome) -> str:
    out = io.StringIO()
    write_check(checked, out, width=100, color=False)
    return out.getvalue()


def test_json_contains_report_and_check_result() -> None:
    output = document(a_check_result(a_leak(), limits=LIMITS))

    check = output["check"]
    assert (check["status"], check["is_first"], check["problems"]) == ("critical", False, [])
    assert check["summary"] == status_line(a_check_result(a_leak(), limits=LIMITS))
    assert tuple(check["metrics"]) == METRIC_NAMES
    assert check["alarms"] == [
        {"metric": "waiters", "severity": "warning", "value": 4, "range": "3"},
        {"metric": "oldest_hold", "severity": "warning", "value": 12_000, "range": "~:3600"},
    ]
    assert output["findings"][0]["verdict"] == "leaked-lock"


def test_first_run_json_counts_sessions_and_lists_problems() -> None:
    check = document(FIRST)["check"]

    assert (check["status"], check["is_first"]) == ("unknown", True)
    assert check["metrics"]["sessions"] == 0
    assert check["problems"] == ["Cannot write a.prom: x"]


def test_failed_check_json_contains_only_status_and_reason() -> None:
    assert document(FAILED) == {
        "schema_version": 1,
        "check": {
            "status": "unknown",
            "summary": f"LOCKDOCTOR UNKNOWN - {FAILED.reason}",
            "took_s": 2.0,
            "is_first": None,
            "metrics": None,
            "alarms": [],
            "problems": [FAILED.reason],
            "treatment": None,
        },
    }


def test_schema_rejects_partial_report() -> None:
    """Only a failed check may omit the findings."""
    half = document(a_check_result(a_leak()))
    del half["findings"]

    assert not Draft202012Validator(SCHEMA).is_valid(half)
    assert not Draft202012Validator(SCHEMA).is_valid({"schema_version": 1})


def test_table_shows_status_line_before_report() -> None:
    lines = table(a_check_result(a_leak())).splitlines()

    assert lines[0].startswith("LOCKDOCTOR CRITICAL - /my-lock/orders leaked: held 3h20m+")
    assert lines[2].split()[:2] == ["LOCK", "STATUS"]
    assert any("lockdoctor revoke /my-lock/orders" in line for line in lines[3:])


@pytest.mark.parametrize("why", [FAILED.reason, "two\nlines\x1b[31m"])
def test_failed_check_table_is_one_printable_line(why: str) -> None:
    (line,) = table(FailedCheck(at=NOON, took_s=2.0, reason=why)).splitlines()

    assert line.startswith("LOCKDOCTOR UNKNOWN - ")
    assert line.isprintable()


def test_multi_cluster_json_lists_worst_first_with_full_reports() -> None:
    output = document(some_clusters(), json.loads(schema_text("check-clusters")))

    names = [(cluster["cluster"], cluster["status"]) for cluster in output["clusters"]]
    assert names == [("fra1", "critical"), ("lon|1", "unknown"), ("ams1", "ok")]
    assert output["status"] == "critical"
    for cluster in output["clusters"]:
        validate(cluster["document"])
    assert output["clusters"][0]["document"] == document(a_check_result(a_leak()))


def test_multi_cluster_table_shows_each_status_and_leak_details() -> None:
    text = table(some_clusters())

    assert text.startswith("LOCKDOCTOR CRITICAL - 1 CRITICAL, 1 UNKNOWN of 3 clusters; fra1: ")
    assert "\nfra1: CRITICAL - /my-lock/orders leaked: held 3h20m+, 4 waiters" in text
    assert "lockdoctor revoke" in text
    assert "\nams1: OK - " in text
