"""The self-check as people and programs read it."""

from __future__ import annotations

import io
import json
from typing import Any

from jsonschema import Draft202012Validator

from lockdoctor.output.messages.suggested_commands import role_commands
from lockdoctor.output.schemas import schema_text
from lockdoctor.selfcheck.render import (
    STEP_NOTES,
    STEPS,
    fact_text,
    selfcheck_parts,
    subject_text,
    write_json,
)
from lockdoctor.selfcheck.rules import (
    ClusterDenied,
    LogIn,
    MemberFacts,
    NotTried,
    Permission,
    SelfCheck,
    SelfCheckFacts,
    Step,
    StepNote,
    analyze,
)
from tests.support.factories.output import page
from tests.support.factories.reports import NOON

MEMBER = MemberFacts(
    endpoint="10.0.0.5:2379",
    cluster_id=1,
    member_id=7,
    leader_id=7,
    raft_term=2,
    version="3.6.16",
    answered_in_s=0.002,
)
EVIL = "no \x1b[31m[red]\n| leases"


def a_check(*permissions: Permission, **fields: Any) -> SelfCheck:
    return analyze(SelfCheckFacts(now=NOON, members=(MEMBER,), permissions=permissions, **fields))


def table(found: SelfCheck, *prefixes: bytes) -> str:
    return page(selfcheck_parts(found, prefixes))


def test_the_outcome_follows_the_table() -> None:
    """An interrupted run is not OK."""
    fine = Permission(what=Step.READ_KEYS, prefix=b"/my-lock/")
    denied = Permission(what=Step.READ_KEYS, prefix=b"/my-lock/", refusal="not permitted")

    skipped = Permission(what=Step.READ_KEYS, prefix=b"/my-lock/", note=NotTried("SIGINT"))

    assert table(a_check(fine)).split()[:3] == ["CHECK", "STATUS", "DETAIL"]
    outcomes = [table(a_check(step)).splitlines()[-1] for step in (fine, denied, skipped)]
    assert [line.split()[0] for line in outcomes] == ["OK", "FAILED", "INCOMPLETE"]
    assert table(a_check(denied)).count("/my-lock/: not permitted") == 1


def test_what_a_server_says_is_escaped() -> None:
    """In both forms."""
    found = a_check(Permission(what=Step.LIST_LEASES, refusal=EVIL))
    out = io.StringIO()
    write_json(found, (b"/l/",), out)
    schema = json.loads(schema_text("selfcheck"))
    Draft202012Validator(schema).validate(json.loads(out.getvalue()))

    assert "\x1b" not in table(found)
    assert "[red]" in table(found)
    assert json.loads(out.getvalue())["remarks"][1]["text"] == r"no \x1b[31m[red]\n| leases"


def test_a_prefix_that_no_command_line_can_carry_is_said() -> None:
    """NUL cannot be typed; every other byte can."""
    commands = role_commands([b"a\0b", b"c\xff"])

    assert commands[1].startswith(r"# a\x00b contains NUL")
    assert r"$'c\377'" in commands[2]


def test_every_key_is_an_empty_prefix() -> None:
    """As etcdctl takes it."""
    assert role_commands([b""])[1].endswith("read --prefix -- ''")


def test_each_step_and_what_came_of_it_has_its_words() -> None:
    """No step and no reason is without a sentence, and none breaks out of its line."""
    assert set(STEPS) == set(Step)
    assert set(STEP_NOTES) == set(StepNote)
    steps: list[Step | LogIn] = [*STEPS, LogIn(EVIL)]
    reasons: list[StepNote | ClusterDenied] = [*STEP_NOTES, ClusterDenied((EVIL,))]
    for step in steps:
        assert subject_text(step).isprintable()
    for why in reasons:
        assert fact_text(Permission(what=Step.READ_KEYS, refusal=why)).isprintable()
    ended = Permission(what=Step.READ_KEYS, note=NotTried(EVIL))
    assert fact_text(ended).isprintable()
    assert "not tried: stopped by" in fact_text(ended)
