"""JSON output of the history."""

import io
import json
from collections.abc import Iterator
from typing import Any

from lockdoctor.commands.history.json_output import write_json_lines, write_runs
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import Severity
from tests.support.factories.reports import NOON
from tests.support.factories.stored import a_stored_run


def lines(*records: dict[str, Any]) -> list[dict[str, Any]]:
    out = io.StringIO()
    write_json_lines(records, out)
    return [json.loads(line) for line in out.getvalue().splitlines()]


def test_runs_are_written_as_one_json_document() -> None:
    out = io.StringIO()
    write_runs([a_stored_run(2, severity=Severity.WARNING), a_stored_run(1)], out)
    document = json.loads(out.getvalue())

    assert document["schema_version"] == 1
    assert document["runs"][0] == {
        "number": 2,
        "cluster_id": "abc",
        "lineage": 1,
        "command": "check",
        "prefixes": [{"prefix": "/my-lock/", "prefix_base64": "L215LWxvY2sv"}],
        "started_at": "2026-01-01T12:10:00.000+00:00",
        "ended_at": "2026-01-01T12:10:01.200+00:00",
        "revision": 100,
        "raft_term": 2,
        "severity": "warning",
        "holds": 1234,
        "findings": 0,
        "sessions": None,
    }
    assert [run["number"] for run in document["runs"]] == [2, 1]


def test_no_runs_gives_empty_list() -> None:
    out = io.StringIO()
    write_runs([], out)

    assert json.loads(out.getvalue())["runs"] == []


def test_binary_values_are_exported_escaped_and_as_base64() -> None:
    (line,) = lines(
        {
            "record": "hold",
            "lease_id": LeaseId(0x77),
            "key": b"\xff\n",
            "lock_name": b"a\x1b|",
            "recipe": "\x1b[31m",
            "first_answered_at": NOON + 0.5,
            "held_first_answered_at": None,
            "runs": 3,
        }
    )

    assert line == {
        "record": "hold",
        "lease": "0000000000000077",
        "key": "\\xff\\n",
        "key_base64": "/wo=",
        "lock": "a\\x1b|",
        "lock_base64": "YRt8",
        "recipe": "\\x1b[31m",
        "first_answered_at": "2026-01-01T12:00:00.500+00:00",
        "held_first_answered_at": None,
        "runs": 3,
    }
    assert lines({"lease_id": LeaseId(0)}) == [{"lease": None}]


def test_export_streams_records() -> None:
    out = io.StringIO()

    def records() -> Iterator[dict[str, Any]]:
        yield {"record": "run"}
        assert out.getvalue() == '{"record": "run"}\n'
        yield {"record": "hold"}

    write_json_lines(records(), out)

    assert out.getvalue().count("\n") == 2
