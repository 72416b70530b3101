"""Compatibility with a journal file that an earlier release wrote."""

import json
import shutil
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.remediation.journal_codec import encode_journal_line
from lockdoctor.remediation.journal_file import FileJournal
from tests.support.factories.reports import an_intent, an_outcome
from tests.support.history.released import FILES

FILE = FILES / "c3bff93" / "journal.jsonl"
KEY = "/my-lock/orders/6b93a228bbd8b505"
LEASE, OWN_LEASE = 0x6B93A228BBD8B505, 0x6B93A228BBD8B516


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Return a temporary copy of the old journal."""
    return Path(shutil.copy(FILE, tmp_path / "journal.jsonl"))


def test_old_entries_are_read(path: Path) -> None:
    journal = FileJournal(path)
    quarantine, undo = journal.entries()

    assert journal.notes == []
    assert (quarantine.intent.action, undo.intent.action) == (Action.QUARANTINE, Action.UNDO)
    assert undo.intent.of == quarantine.intent.entry_id
    assert (quarantine.intent.lease_id, quarantine.intent.new_lease_id) == (LEASE, OWN_LEASE)
    assert (undo.intent.lease_id, undo.intent.new_lease_id) == (OWN_LEASE, LEASE)
    for entry in (quarantine, undo):
        assert entry.outcome is not None
        assert entry.outcome.result is Result.DONE
        assert entry.intent.why.verdict == VerdictKind.LEAKED_LOCK.value
        assert [key.key for key in entry.intent.keys] == [KEY.encode()]


def test_reencoding_old_lines_preserves_every_field(path: Path) -> None:
    lines = [
        line for entry in FileJournal(path).entries() for line in (entry.intent, entry.outcome)
    ]

    for line, text in zip(lines, path.read_text().splitlines(), strict=True):
        assert line is not None
        earlier, today = json.loads(text), json.loads(encode_journal_line(line))
        assert {name: today.get(name) for name in earlier} == earlier


def test_new_entries_are_appended_to_an_old_journal(path: Path) -> None:
    FileJournal(path).write(an_intent("aaaa1111"))
    FileJournal(path).write(an_outcome("aaaa1111"))

    assert path.read_bytes().startswith(FILE.read_bytes())
    assert [entry.intent.entry_id for entry in FileJournal(path).entries()] == [
        "90d6741cccf8",
        "23277eb7ec88",
        "aaaa1111",
    ]


def test_list_and_show_work_on_an_old_journal(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["journal", "list", "--journal", str(path), "--format", "json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert [entry["entry"] for entry in document["entries"]] == ["23277eb7ec88", "90d6741cccf8"]
    assert {entry["result"] for entry in document["entries"]} == {"done"}

    assert main(["journal", "show", "90d", "--journal", str(path)]) == 0
    out = capsys.readouterr().out
    assert "Action:    quarantine\nLock:      /my-lock/orders\n" in out
    assert KEY in out
