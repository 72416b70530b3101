"""Several processes that share one history file."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.history.database.paths import find_foreign_sidecar
from lockdoctor.history.location import resolve_scan_history
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.options.run import HistoryFlags
from tests.support.factories.history import HOLD, a_clock, a_run, load_prior_runs_at
from tests.support.factories.reports import NOON
from tests.support.history.files import a_damaged_history, corrupt_files

RUNS = 15
WRITER = f"""
import sys
from pathlib import Path
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.factories.reports import a_lease_sample
from tests.support.factories.history import *

LEAK = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)
path, phase_s = Path(sys.argv[1]), float(sys.argv[2])
for number in range({RUNS}):
    at = NOON + number + phase_s
    with open_history(path, a_clock(at), wait_s=60) as history:
        query_prior_runs(history)
        reading = a_lease_sample(at=at)
        history.record(
            a_run(at, holds=[a_hold_seen(at)], samples=by_lease(reading), findings=[LEAK])
        )
        history.prune()
        assert history.notes == []
"""
ROUNDS, FINDERS = 8, 5
FINDER = """
import sys
from pathlib import Path
from tests.support.factories.history import *

for path in sys.argv[1:]:
    print("ready", flush=True)
    at = NOON + float(sys.stdin.readline())
    with open_history(Path(path), a_clock(at), wait_s=60) as history:
        history.record(a_run(at))
"""


@pytest.mark.parametrize("again", ["read", "write", "check"])
def test_second_open_in_same_process_keeps_wal_in_use(again: str, tmp_path: Path) -> None:
    """
    `serve` keeps the history open and opens it again to render pages.

    Another run that exits meanwhile must not think it is the last user and delete the -wal.
    """
    path = tmp_path / "history.sqlite3"
    other = f"from tests.support.factories.history import *; stored(Path({str(path)!r}), a_run())"
    with open_history(path, a_clock()) as history:
        history.record(a_run())
        if again == "read":
            open_reader(path, a_clock()).close()
        elif again == "write":
            open_history(path, a_clock()).close()
        else:
            resolve_scan_history(HistoryFlags(history=path, no_history=False), {})
        subprocess.run([sys.executable, "-c", f"from pathlib import Path; {other}"], check=True)

        assert Path(f"{path}-wal").exists()


def test_journal_that_another_run_deletes_meanwhile_is_no_conflict(tmp_path, monkeypatch) -> None:
    path, journal = tmp_path / "history.sqlite3", tmp_path / "history.sqlite3-journal"
    journal.touch()
    real_stat = os.stat

    def stat_then_delete(name, **options):
        status = real_stat(name, **options)
        journal.unlink(missing_ok=True)
        return status

    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", stat_then_delete)
        assert find_foreign_sidecar(path) is None
    assert not journal.exists()


@pytest.mark.slow
def test_concurrent_writers_lose_no_runs(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite3"
    writers = [
        subprocess.Popen([sys.executable, "-c", WRITER, path, str(phase_s)])
        for phase_s in (0.0, 0.3, 0.6)
    ]

    assert [writer.wait(timeout=100) for writer in writers] == [0, 0, 0]

    prior = load_prior_runs_at(path, NOON + RUNS + 10)
    assert prior.runs == 3 * RUNS
    assert [finding.runs for finding in prior.findings] == [3 * RUNS]
    assert NOON <= prior.holds[HOLD].first_answered_at < NOON + 2


@pytest.mark.slow
def test_concurrent_runs_rename_corrupt_history_once(tmp_path: Path) -> None:
    paths = [tmp_path / str(number) / "history.sqlite3" for number in range(ROUNDS)]
    for path in paths:
        path.parent.mkdir()
        a_damaged_history(path, b"x")
    finders = [
        subprocess.Popen(
            [sys.executable, "-c", FINDER, *paths],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )
        for _ in range(FINDERS)
    ]
    for _ in paths:
        for finder in finders:
            assert finder.stdout is not None
            assert finder.stdout.readline() == "ready\n"
        for number, finder in enumerate(finders):
            assert finder.stdin is not None
            finder.stdin.write(f"{number / 10}\n")

    for finder in finders:
        finder.communicate(timeout=100)
    assert [finder.returncode for finder in finders] == [0] * FINDERS
    assert [len(corrupt_files(path)) for path in paths] == [1] * ROUNDS
    assert [load_prior_runs_at(path, NOON + 300).runs for path in paths] == [FINDERS] * ROUNDS
