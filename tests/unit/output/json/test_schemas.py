"""Validation of each JSON document against its schema."""

import io
import json
from collections.abc import Callable
from functools import partial
from typing import TextIO

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator

from lockdoctor.cli.main import main
from lockdoctor.commands.history.json_output import write_runs, write_stored
from lockdoctor.commands.journal.query import write_entries
from lockdoctor.commands.revoke.json_output import (
    write_plan_file,
    write_remediation,
    write_restore,
    write_undo_result,
)
from lockdoctor.commands.watch.runner import write_events
from lockdoctor.core.locks.actions import Result
from lockdoctor.core.model.history_rows import Stored
from lockdoctor.output.json.schemas import schema_names, schema_text
from lockdoctor.remediation.plan.journal_entry import Entry, Intent, OutcomeLine
from lockdoctor.remediation.plan.model import (
    ActionResult,
    RestorePlan,
    RestoreSkipReason,
    SkippedKey,
)
from tests.support.factories.journal import INTENTS, OUTCOMES
from tests.support.factories.live_states import every_event
from tests.support.factories.plans import (
    a_plan,
    an_undo_result,
    full_plan,
    full_remediation_report,
    hostile_plan,
)
from tests.support.factories.reports import a_key, an_intent
from tests.support.factories.stored import a_stored_lock, some_runs
from tests.support.output.schemas import validate

KEY = a_key(b"/my-lock/\xff\n")
RESTORE = RestorePlan(
    entry=Entry(an_intent(), None),
    keys=(KEY,),
    left=(SkippedKey(KEY, RestoreSkipReason.EXISTS),),
    ttl_s=60,
)
RESTORED = ActionResult(target=RESTORE, result=Result.PARTLY, skipped=RESTORE.left)

DOCUMENTS: dict[str, list[Callable[[TextIO], None]]] = {
    "history-runs": [lambda out: write_runs(some_runs(), out)],
    "history-show": [
        lambda out: write_stored(b"/my-lock/orders", a_stored_lock(), out),
        lambda out: write_stored(b"\xff", Stored(), out),
    ],
    "plan": [
        lambda out: write_plan_file(full_plan(), out),
        lambda out: write_plan_file(hostile_plan(), out),
    ],
    "revoke": [
        lambda out: write_remediation(a_plan(), None, out),
        lambda out: write_remediation(full_plan(), full_remediation_report(), out),
    ],
    "event": [partial(write_events, [event], as_json=True) for event in every_event()],
    "undo": [lambda out: write_undo_result(an_undo_result(), out)],
    "restore": [
        lambda out: write_restore(RESTORE, None, out),
        lambda out: write_restore(RESTORE, RESTORED, out),
    ],
}


@pytest.mark.parametrize(
    ("name", "write"), [(name, write) for name, writers in DOCUMENTS.items() for write in writers]
)
def test_documents_match_their_schemas(name: str, write: Callable[[TextIO], None]) -> None:
    out = io.StringIO()
    write(out)

    validate(name, out.getvalue())


@given(intent=INTENTS, outcome=st.none() | OUTCOMES, with_values=st.booleans())
def test_any_journal_entry_matches_the_schema(
    intent: Intent, outcome: OutcomeLine | None, *, with_values: bool
) -> None:
    out = io.StringIO()
    write_entries([Entry(intent, outcome)], ["a note"], out, with_values=with_values)

    validate("journal", out.getvalue())


@pytest.mark.parametrize("name", schema_names())
def test_schema_command_prints_a_valid_schema(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["schema", name]) == 0

    text = capsys.readouterr().out
    Draft202012Validator.check_schema(json.loads(text))
    assert text == schema_text(name)
    assert json.loads(text)["$id"] == f"urn:lockdoctor:{name}:1"


def test_schema_command_lists_names_and_suggests_one_for_a_typo(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["schema"]) == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == schema_names()
    assert main(["schema", "reprot"]) == 2
    assert "Unknown schema 'reprot'. Did you mean report?" in capsys.readouterr().err


@pytest.mark.parametrize(
    "words",
    [["version"], ["explain"], ["explain", "leaked-lock"], ["show", "/a", "--explain-kind"]],
)
def test_offline_commands_match_their_schemas(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*words, "-o", "json"]) == 0

    name = "explain-kind" if "--explain-kind" in words else words[0]
    assert validate(name, capsys.readouterr().out)["schema_version"] == 1
