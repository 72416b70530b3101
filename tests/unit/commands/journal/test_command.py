"""The `lockdoctor journal` command."""

import base64
import json
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.remediation.plan.journal_entry import Line
from tests.support.factories.reports import a_key, an_intent, an_outcome

VALUE = bytes(range(256))


@pytest.fixture(autouse=True)
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Write a journal to the XDG state directory, with two finished entries and one unfinished."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    path = tmp_path / "lockdoctor" / "journal.jsonl"
    journal = FileJournal(path)
    lines: list[Line] = [
        an_intent("aaaa1111", keys=(a_key(b"/\x1b[31m", value=VALUE),)),
        an_outcome("aaaa1111"),
        an_intent("aaaa2222"),
        an_outcome("aaaa2222"),
        an_intent("bbbb3333"),
    ]
    for line in lines:
        journal.write(line)
    return path


def test_default_subcommand_lists_newest_first(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["journal"]) == 0
    bare = capsys.readouterr().out
    assert main(["journal", "list"]) == 0

    assert capsys.readouterr().out == bare
    assert bare.endswith("  lockdoctor journal show bbbb3333\n")
    assert bare.index("bbbb3333  ") < bare.index("aaaa2222") < bare.index("aaaa1111")


def test_json_list_respects_limit_and_omits_values(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["journal", "--format", "json", "--limit", "2"]) == 0

    document = json.loads(capsys.readouterr().out)
    assert document["schema_version"] == 1
    assert document["notes"] == []
    assert [e["entry"] for e in document["entries"]] == ["bbbb3333", "aaaa2222"]
    begun, done = document["entries"]
    assert (begun["result"], begun["outcome"]) == ("unknown", None)
    assert done["outcome"]["detail"] == "The lease is gone."
    assert done["lease"] == done["keys"][0]["lease"] == "32698f1c0a1b2c3d"
    assert "value" not in done["keys"][0]


def test_csv_list_warns_only_if_it_skipped_a_damaged_line(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for journal in (path, path.with_name("not-yet.jsonl")):
        assert main(["journal", "-o", "csv", "--journal", str(journal)]) == 0
        assert capsys.readouterr().err == ""

    path.write_text(path.read_text() + "damaged\n")

    assert main(["journal", "-o", "csv"]) == 0
    assert str(path) in capsys.readouterr().err


def test_show_accepts_id_prefix_and_json_has_exact_values(
    capsys: pytest.CaptureFixture[str],
) -> None:
    for word in ("b", " BBBB33"):
        assert main(["journal", "show", word]) == 0
        assert "bbbb3333" in capsys.readouterr().out

    assert main(["journal", "show", "aaaa1", "--format", "json"]) == 0
    (entry,) = json.loads(capsys.readouterr().out)["entries"]
    (key,) = entry["keys"]
    assert key["key"] == r"/\x1b[31m"
    assert base64.b64decode(key["value_base64"]) == VALUE


@pytest.mark.parametrize(
    ("argv", "status", "sentence"),
    [
        (["show", "cccc"], 3, "has no entry 'cccc'. See `lockdoctor journal`"),
        (["show", "aaaa"], 2, "2 entries start with 'aaaa'"),
        (["shwo", "aaaa"], 2, "No such command 'shwo'"),
        (["--limit", "0"], 2, "is not a positive integer"),
        (["--journal", "/dev/null"], 2, "/dev/null is a device, not a lockdoctor journal"),
    ],
)
def test_errors_print_one_line_to_stderr(
    argv: list[str], status: int, sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["journal", *argv]) == status

    out, err = capsys.readouterr()
    assert out == ""
    assert sentence in err
    assert len(err.splitlines()) == 1


def test_journal_flag_overrides_environment_which_overrides_xdg(
    path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("LOCKDOCTOR_JOURNAL", str(path.parent / "other.jsonl"))

    assert main(["journal"]) == 0
    assert "no journal at" in capsys.readouterr().out
    assert main(["journal", "--journal", str(path)]) == 0
    assert f"journal show bbbb3333 --journal {path}" in capsys.readouterr().out


def test_help_describes_the_group_rather_than_list(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["journal", "--help"]) == 0

    text = capsys.readouterr().out
    assert "lockdoctor journal show 5f0c" in text
    assert max(map(len, text.splitlines())) <= 90
