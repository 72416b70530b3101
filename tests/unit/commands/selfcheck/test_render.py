"""Table and JSON output of `selfcheck`."""

import io
import json
from typing import Any

from jsonschema import Draft202012Validator
from msgspec.structs import replace

from lockdoctor.commands.selfcheck.render import (
    detail_text,
    selfcheck_parts,
    subject_text,
    write_json,
)
from lockdoctor.commands.selfcheck.rules import (
    MemberInfo,
    ScanStep,
    SelfCheck,
    SelfCheckData,
    StepResult,
    analyze,
)
from lockdoctor.output.json.schemas import schema_text
from lockdoctor.output.messages.suggested_commands import role_commands
from tests.support.factories.output import page
from tests.support.factories.reports import NOON

MEMBER = MemberInfo(
    endpoint="10.0.0.5:2379",
    cluster_id=1,
    member_id=7,
    leader_id=7,
    raft_term=2,
    version="3.6.16",
    response_time_s=0.002,
)
EVIL = "no \x1b[31m[red]\n| leases"


def a_check(*permissions: StepResult, **fields: Any) -> SelfCheck:
    return analyze(SelfCheckData(now=NOON, members=(MEMBER,), steps=permissions, **fields))


def table(result: SelfCheck, *prefixes: bytes) -> str:
    return page(selfcheck_parts(result, prefixes))


def test_last_line_is_ok_failed_or_incomplete() -> None:
    fine = StepResult(subject=ScanStep.READ_KEYS, prefix=b"/my-lock/")
    denied = StepResult(subject=ScanStep.READ_KEYS, prefix=b"/my-lock/", failure="not permitted")

    skipped = StepResult(subject=ScanStep.READ_KEYS, prefix=b"/my-lock/", stopped_by="SIGINT")

    assert table(a_check(fine)).split()[:3] == ["CHECK", "STATUS", "DETAIL"]
    outcomes = [table(a_check(step)).splitlines()[-1] for step in (fine, denied, skipped)]
    assert [line.split()[0] for line in outcomes] == ["OK", "FAILED", "INCOMPLETE"]
    assert table(a_check(denied)).count("/my-lock/: not permitted") == 1


def test_server_text_is_escaped_in_table_and_json() -> None:
    result = a_check(StepResult(subject=ScanStep.LIST_LEASES, failure=EVIL))
    out = io.StringIO()
    write_json(result, (b"/l/",), out)
    schema = json.loads(schema_text("selfcheck"))
    Draft202012Validator(schema).validate(json.loads(out.getvalue()))

    assert "\x1b" not in table(result)
    assert "[red]" in table(result)
    assert json.loads(out.getvalue())["remarks"][1]["text"] == r"no \x1b[31m[red]\n| leases"


def test_role_commands_flag_nul_and_quote_other_bytes() -> None:
    """A command line can carry every byte except NUL."""
    commands = role_commands([b"a\0b", b"c\xff"])

    assert commands[1].startswith(r"# a\x00b contains NUL")
    assert r"$'c\377'" in commands[2]


def test_empty_prefix_is_passed_to_etcdctl_as_empty_string() -> None:
    assert role_commands([b""])[1].endswith("read --prefix -- ''")


def test_every_subject_and_detail_is_printable() -> None:
    steps = [StepResult(subject=subject, failure=EVIL) for subject in (*ScanStep, EVIL)]
    stopped = StepResult(subject=ScanStep.READ_KEYS, stopped_by=EVIL)
    members = (replace(MEMBER, version=EVIL), replace(MEMBER, error=EVIL))

    result = analyze(SelfCheckData(now=NOON, members=members, steps=(*steps, stopped)))

    for item in result.items:
        assert (subject_text(item.subject) + detail_text(item)).isprintable()
    assert "not tried: stopped by" in detail_text(result.items[-1])
