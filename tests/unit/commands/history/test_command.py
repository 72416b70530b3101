"""The `lockdoctor history` command."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.runtime.clock import SystemClock
from tests.support.factories.history import HOLD, ORDERS, a_hold_seen, a_run, by_lease
from tests.support.factories.reports import HOLDER, a_lease_sample
from tests.support.history.files import MARKED_BYTES
from tests.support.output.schemas import validate
from tests.support.paths import ROOT

HOSTILE = LockId(b"/my-lock/\xff\x1b[31m|[bold]", Recipe.SINGLE_KEY)
DAY = 86_400.0


MARK_BYTES = 72
"""A shorter file has no application ID to identify it as a history."""


@pytest.fixture(autouse=True)
def _isolated_state_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate the tests from the developer's own history."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("LOCKDOCTOR_HISTORY", raising=False)
    monkeypatch.setenv("COLUMNS", "120")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A history with a leak and a hostile lock name, seen ten days and ten minutes ago."""
    path = tmp_path / "state" / "lockdoctor" / "history.sqlite3"
    now = time.time()
    with open_history(path, SystemClock().read_anchor()) as history:
        for at in (now - 10 * DAY, now - 600):
            history.record(
                a_run(
                    at,
                    holds=[
                        a_hold_seen(at),
                        a_hold_seen(at, Hold(b"\xff", 11), lock=HOSTILE, lease_id=7),
                    ],
                    samples=by_lease(a_lease_sample(at=at)),
                    findings=[FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)],
                    severity=Severity.CRITICAL,
                )
            )
    return path


def run_history(*argv: str | bytes) -> int:
    return main(["history", *map(os.fsdecode, argv)])


@pytest.mark.usefixtures("path")
def test_runs_lists_history_in_xdg_state_directory(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("runs") == 0

    out, err = capsys.readouterr()
    assert "\n2 runs since " in out
    assert out.splitlines()[2].split()[2:4] == ["check", "CRITICAL"]
    assert err == ""


@pytest.mark.usefixtures("path")
def test_runs_as_json_lists_newest_first(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("runs", "--format", "json") == 0

    runs = json.loads(capsys.readouterr().out)["runs"]
    assert [record["number"] for record in runs] == [2, 1]


@pytest.mark.parametrize("name", [ORDERS.name, HOLD.key, f"{HOLDER:x}", f"0x{HOLDER:016x}"])
@pytest.mark.usefixtures("path")
def test_show_accepts_lock_name_key_or_lease(
    name: str | bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_history("show", name) == 0

    out = " ".join(capsys.readouterr().out.split())  # whatever the width
    assert ": 1 hold, 2 samples, 1 finding, last seen " in out
    assert " 9d23h+ " in out
    assert " leaked " in out


@pytest.mark.usefixtures("path")
def test_show_finds_binary_name_and_escapes_it(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("show", HOSTILE.name) == 0

    assert capsys.readouterr().out.startswith("/my-lock/\\xff\\x1b[31m|[bold]: 1 hold, ")


@pytest.mark.usefixtures("path")
def test_show_of_unknown_name_exits_3(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("show", b"/nobody\x1b") == 3
    assert "/nobody\\x1b is not in the history." in capsys.readouterr().err


@pytest.mark.usefixtures("path")
def test_export_writes_one_json_line_per_record(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("export") == 0

    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    kinds = [line["record"] for line in lines]
    assert kinds == ["run", "run", "hold", "hold", "lease", "finding"]


def test_prune_as_json_matches_its_schema(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("prune", "--history", str(path), "--older-than", "36500d", "-o", "json") == 0

    text = capsys.readouterr().out
    validate("history-prune", text)
    document = json.loads(text)
    assert (document["deleted"], document["runs"]) == (0, 2)


def test_prune_reports_deleted_and_remaining_runs(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_history("prune", "--older-than", "7d") == 0
    assert capsys.readouterr().out.startswith("Deleted 1 run; 1 run left (")

    assert run_history("prune", "--history", str(path)) == 0
    assert capsys.readouterr().out.startswith("Deleted nothing; 1 run left (")

    assert run_history("prune", "--max-size", "0B") == 0
    assert capsys.readouterr().out.startswith("Deleted nothing; 1 run left (")

    assert run_history("prune", "--older-than", "0") == 0
    assert capsys.readouterr().out.startswith("Deleted 1 run; 0 runs left (")

    assert run_history("runs") == 0
    assert capsys.readouterr().out == "No runs are stored.\n"


def test_path_precedence_is_flag_then_environment_then_default(
    path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("LOCKDOCTOR_HISTORY", str(tmp_path / "variable"))

    assert run_history("runs") == 3
    assert capsys.readouterr().err.startswith(
        f"lockdoctor: There is no history at {tmp_path / 'variable'}. "
    )
    assert run_history("export", "--history", str(tmp_path / "flag")) == 3
    assert f"There is no history at {tmp_path / 'flag'}." in capsys.readouterr().err
    assert run_history("runs", "--history", str(path)) == 0
    assert sorted(entry.name for entry in tmp_path.iterdir()) == ["state"]


@pytest.mark.parametrize(
    "words", ["runs", "runs --format json", "show /a", "prune --max-size 1MB", "export"]
)
def test_truncated_history_gives_one_line_error_and_is_unchanged(
    words: str, path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    content = path.read_bytes()
    for cut in {1, 99, 100, 511, 512, 4095, 4096, len(content) // 2, len(content) - 1}:
        path.write_bytes(content[:cut])

        assert run_history(*words.split()) == (3 if cut >= MARK_BYTES else 2)

        out, err = capsys.readouterr()
        assert (out, err.count("\n")) == ("", 1)
        is_marked = cut >= MARKED_BYTES
        expected_start = (
            f"The history {path} is damaged" if is_marked else f"{path} is not a lockdoctor"
        )
        assert err.startswith(f"lockdoctor: {expected_start}")
        assert path.read_bytes() == content[:cut]
        assert not list(path.parent.glob("*.corrupt-*"))


@pytest.mark.usefixtures("path")
def test_no_subcommand_lists_the_runs(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_history("runs", "-o", "csv") == 0
    runs = capsys.readouterr().out

    assert run_history("-o", "csv") == 0
    assert capsys.readouterr().out == runs
    assert run_history() == 0


@pytest.mark.parametrize(
    ("argv", "sentence"),
    [
        ("show", "Missing argument"),
        ("show a b", "Got unexpected extra argument"),
        (
            "runs --format xml",
            "Invalid value for '-o' / '--format': 'xml' is not one of:",
        ),
        ("prune --older-than 7", "Invalid value for '--older-than': '7' has no unit;"),
        ("prune --max-size 50", "Invalid value for '--max-size': '50' is not a size; write"),
        ("prune --max-size -5MB", "Invalid value for '--max-size': '-5MB' is not a size"),
        ("forget", "No such command 'forget'"),
    ],
)
def test_usage_error_prints_one_line_and_exits_2(
    argv: str, sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_history(*argv.split()) == 2

    err = capsys.readouterr().err
    assert err.startswith(f"lockdoctor: {sentence}")
    assert "See `lockdoctor history" in err
    assert err.count("\n") == 1


@pytest.mark.usefixtures("path")
def test_history_command_does_not_import_grpc() -> None:
    code = (
        "import sys; from lockdoctor.cli.main import main; assert main(['history', 'runs']) == 0;"
        "print('LOADED', *sys.modules)"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
        cwd=ROOT,
    )
    loaded = set(done.stdout.rpartition("LOADED")[2].split())

    assert "lockdoctor.history.reader" in loaded
    assert not {"grpc", "google.protobuf", "etcd3"} & loaded
