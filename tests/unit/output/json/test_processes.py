"""Process data and etcd's server metrics in reports."""

import io
import json

from jsonschema import Draft202012Validator

from lockdoctor.core.evidence.process_data import CallSite, Frame, MemberCounterChanges
from lockdoctor.output.json.report import write_document
from lockdoctor.output.json.schemas import schema_text
from lockdoctor.output.messages.process_details import describe_counters
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.support.factories.processes import (
    a_member,
    a_process,
    a_server,
    goroutine_counts,
)
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report

HOSTILE = Frame("main.\x1b[31m\nred", "a\u202e.go:1")
SCHEMA = json.loads(schema_text("report"))


def test_details_show_server_metrics_and_escaped_callers() -> None:
    process = a_process(counts=goroutine_counts(callers=(CallSite("Lock", HOSTILE, 2),)))
    out = io.StringIO()
    report = a_report(a_leak(), processes=(process,), server_counters=a_server())
    write_renderables(scan_parts(report, View(details=True)), out, width=200, color=False)

    assert describe_counters(a_server()) in out.getvalue()
    assert r"2 goroutines in Lock, called from main.\x1b[31m\nred (a\u202e.go:1)" in out.getvalue()


def test_json_has_process_and_server_sections() -> None:
    process = a_process(counts=goroutine_counts(callers=(CallSite("Lock", HOSTILE, 2),)))
    out = io.StringIO()
    write_document(a_report(processes=(process,), server_counters=a_server()), out)
    document = json.loads(out.getvalue())

    Draft202012Validator(SCHEMA).validate(document)
    (process_json,) = document["processes"]
    assert (process_json["name"], process_json["sessions"], process_json["keyless_kept"]) == (
        "orders-7f",
        5_812,
        5_801,
    )
    assert process_json["callers"][0]["function"] == r"main.\x1b[31m\nred"
    assert (document["server"]["granted"], document["server"]["revoked"]) == (112, 0)
    assert document["server"]["members"][0]["member"] == "http://10.0.0.1:2379/metrics"


def test_grants_are_not_summed_across_members_but_streams_are() -> None:
    """Every member counts every grant, but only its own keepalive streams."""
    both = a_server(a_member(), _follower())

    assert (both.granted, both.renewed, both.keepalive_streams) == (112, 12_500, 8)


def _follower() -> MemberCounterChanges:
    return a_member(granted=111, expired=None, renewed=None, keepalive_streams=5)
