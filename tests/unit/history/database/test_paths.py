"""The history file: its location, its permissions, and recovery from corruption."""

import contextlib
import os
import shutil
import sqlite3
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.errors import HistoryBusyError, HistoryError, HistoryTooNewError
from lockdoctor.history.database.paths import default_path
from lockdoctor.history.database.queries import STEPS
from lockdoctor.history.database.sqlite import HistoryDamagedError
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from tests.support.factories.history import (
    HOLD,
    a_clock,
    a_hold_seen,
    a_run,
    by_lease,
    load_prior_runs_at,
    query_prior_runs,
    stored,
)
from tests.support.factories.reports import NOON, a_lease_sample
from tests.support.history.files import (
    MARKED_BYTES,
    a_damaged_history,
    corrupt_files,
    fill,
    somebody_else,
    store_and_die,
)

FULL_DISK_BYTES = 400_000


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "history.sqlite3"


def a_busy_run(at: float = NOON, locks: int = 3) -> RunRecord:
    return a_run(
        at,
        holds=[a_hold_seen(at, HOLD._replace(create_revision=10 + n)) for n in range(locks)],
        samples=by_lease(*(a_lease_sample(at=at, lease_id=1 + n) for n in range(locks))),
    )


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize(
    ("environ", "directory"),
    [
        ({"XDG_STATE_HOME": "/var/lib/me", "HOME": "/home/me"}, "/var/lib/me"),
        ({"HOME": "/home/me"}, "/home/me/.local/state"),
        ({"XDG_STATE_HOME": "", "HOME": "/home/me"}, "/home/me/.local/state"),
        ({"XDG_STATE_HOME": "state", "HOME": "/home/me"}, "/home/me/.local/state"),
    ],
)
def test_default_path_follows_xdg_spec(environ: dict[str, str], directory: str) -> None:
    assert default_path(environ) == Path(directory) / "lockdoctor" / "history.sqlite3"


def test_default_path_is_absolute_without_home() -> None:
    """A cron job may start with an almost empty environment."""
    assert default_path({}).is_absolute()


def test_history_files_and_directories_are_owner_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    path = tmp_path / "state" / "lockdoctor" / "history.sqlite3"
    old_umask = os.umask(0)
    try:
        with open_history(path, a_clock()) as history:
            history.record(a_run())
            modes = {file.name: mode(file) for file in path.parent.iterdir()}
    finally:
        os.umask(old_umask)

    assert modes == dict.fromkeys((path.name, f"{path.name}-wal", f"{path.name}-shm"), 0o600)
    assert (mode(path.parent), mode(path.parent.parent)) == (0o700, 0o700)


def test_memory_path_is_treated_as_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

    stored(Path(":memory:"), a_run())

    assert load_prior_runs_at(Path(":memory:"), NOON + 300).runs == 1


def test_stored_run_survives_killed_process(path: Path) -> None:
    assert store_and_die(path) == 9
    assert load_prior_runs_at(path, NOON + 300).runs == 1


def test_corrupt_history_is_renamed_and_recreated(path: Path) -> None:
    content = a_damaged_history(path, b"first")

    with open_history(path, a_clock(NOON)) as history:
        prior, notes = query_prior_runs(history), history.notes
        history.record(a_run())

    (aside,) = corrupt_files(path)
    assert aside.name == "history.sqlite3.corrupt-20260101T120000Z"
    assert aside.read_bytes() == content
    assert notes == [
        f"the history {path} was damaged: it is now {aside}, and this run begins a new one"
    ]
    assert prior.runs == 0
    assert load_prior_runs_at(path, NOON + 300).runs == 1


def test_two_corrupt_files_in_one_second_are_both_kept(path: Path) -> None:
    contents = []
    for text in (b"first", b"second"):
        contents.append(a_damaged_history(path, text))
        open_history(path, a_clock(NOON)).close()

    assert [file.read_bytes() for file in corrupt_files(path)] == contents


@pytest.mark.parametrize("ending", ["-wal", "-journal"])
def test_wal_and_journal_move_with_corrupt_history(path: Path, ending: str) -> None:
    """SQLite would otherwise replay the old -wal or -journal into the new file."""
    content = a_damaged_history(path, b"x")[:300]
    path.write_bytes(content)
    sidecar = path.with_name(f"{path.name}{ending}")
    sidecar.write_bytes(b"of that one")

    open_history(path, a_clock(NOON)).close()

    assert sorted(file.read_bytes() for file in corrupt_files(path)) == [content, b"of that one"]


def test_corrupt_symlink_target_is_renamed_and_link_kept(path: Path) -> None:
    link = path.with_name("link")
    link.symlink_to(path)
    content = a_damaged_history(path, b"x")

    open_history(link, a_clock(NOON)).close()

    assert link.is_symlink()
    assert [file.read_bytes() for file in corrupt_files(path)] == [content]
    assert load_prior_runs_at(path, NOON).runs == 0


def truncations(size: int) -> list[int]:
    """Return offsets to truncate at: each header byte, page boundaries, and a sample between."""
    near_pages = {page + step for page in range(0, size, 4096) for step in (-1, 0, 1, 512)}
    chosen = {*range(100), *range(0, size, 1009), *near_pages}
    return sorted(cut for cut in chosen if 0 <= cut < size)


@pytest.mark.slow
def test_truncated_history_is_renamed_and_recreated(tmp_path: Path) -> None:
    """A file too short to hold the application ID may be another program's, so it is refused."""
    whole = tmp_path / "whole.sqlite3"
    stored(whole, a_busy_run())
    content = whole.read_bytes()

    for cut in truncations(len(content)):
        path = tmp_path / "cut" / "history.sqlite3"
        path.parent.mkdir()
        path.write_bytes(content[:cut])
        if 0 < cut < MARKED_BYTES:
            with pytest.raises(HistoryError, match="is not a lockdoctor history"):
                open_history(path, a_clock(NOON + 300))
            assert path.read_bytes() == content[:cut]
            shutil.rmtree(path.parent)
            continue
        with open_history(path, a_clock(NOON + 300)) as history:
            assert query_prior_runs(history).runs == 0, cut
            history.record(a_run(NOON + 300))
            kept = [file.read_bytes() for file in corrupt_files(path)]
        assert kept == ([content[:cut]] if cut else []), cut
        assert load_prior_runs_at(path, NOON + 600).runs == 1, cut
        shutil.rmtree(path.parent)


def test_corrupt_page_found_on_write_recreates_history(path: Path) -> None:
    stored(path, a_busy_run(locks=500))
    content = bytearray(path.read_bytes())
    content[4096 * 4 :] = b"\xff" * (len(content) - 4096 * 4)
    path.write_bytes(content)

    with open_history(path, a_clock(NOON + 300)) as history:
        history.record(a_busy_run(NOON + 300))
        notes = history.notes

    assert len(notes) == len(corrupt_files(path)) == 1
    assert load_prior_runs_at(path, NOON + 600).runs == 1


def test_slow_run_does_not_rename_history_recreated_by_another(path: Path) -> None:
    """Another run recreates the history after this one detects the corruption."""

    class Slow(SqliteHistory):
        """A history that another run recreates as soon as this one detects corruption."""

        def _connect(self) -> sqlite3.Connection:
            try:
                return super()._connect()
            except HistoryDamagedError:
                stored(path, a_run(NOON + 300))
                raise

    content = a_damaged_history(path, b"x")

    with Slow(path, a_clock(NOON + 300), 1.0) as slow:
        slow.record(a_run(NOON + 301))
        assert slow.notes == []

    assert [file.read_bytes() for file in corrupt_files(path)] == [content]
    assert load_prior_runs_at(path, NOON + 600).runs == 2


def test_two_runs_on_corrupt_page_recreate_history_once(path: Path) -> None:
    stored(path, a_busy_run(locks=500))
    content = bytearray(path.read_bytes())
    content[4096 * 4 :] = b"\xff" * (len(content) - 4096 * 4)
    path.write_bytes(content)
    with (
        open_history(path, a_clock(NOON + 300)) as slow,
        open_history(path, a_clock(NOON + 300)) as fast,
    ):
        fast.record(a_run(NOON + 300))
        slow.record(a_run(NOON + 300))

    assert len(corrupt_files(path)) == 1
    assert load_prior_runs_at(path, NOON + 600).runs == 2


def test_newer_schema_is_refused_and_unchanged(path: Path) -> None:
    stored(path, a_run())
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute(f"PRAGMA user_version = {len(STEPS) + 1}")
    before = path.read_bytes()

    with pytest.raises(HistoryTooNewError) as refused:
        open_history(path, a_clock())

    assert str(refused.value) == (
        f"The history {path} has format {len(STEPS) + 1} from a newer lockdoctor;"
        " this version reads up"
        f" to {len(STEPS)}. Update lockdoctor, or use another file with --history."
    )
    assert path.read_bytes() == before
    assert corrupt_files(path) == []


def test_foreign_database_is_refused_and_unchanged(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute("CREATE TABLE bookmarks (address TEXT)")
    before = path.read_bytes()

    with pytest.raises(HistoryError, match=r"is not a lockdoctor history\. It was not changed"):
        open_history(path, a_clock())

    assert path.read_bytes() == before


def test_empty_file_is_a_new_history(path: Path) -> None:
    """`mktemp` creates such a file."""
    path.touch()

    with open_history(path, a_clock()) as history:
        assert query_prior_runs(history).runs == 0
        assert history.notes == []


def test_read_only_history_is_refused_and_unchanged() -> None:
    with somebody_else() as directory:
        path = directory / "history.sqlite3"
        stored(path, a_run())
        before = path.read_bytes()
        path.chmod(0o400)

        with pytest.raises(HistoryError) as refused:
            open_history(path, a_clock())

        assert str(refused.value) == (
            f"The history {path} cannot be used: Permission denied. Fix that, or use"
            " another file with --history."
        )
        assert path.read_bytes() == before


def test_read_only_directory_is_refused() -> None:
    """SQLite creates its -wal and -shm files next to an existing history, too."""
    with somebody_else() as directory:
        path = directory / "history.sqlite3"
        stored(path, a_run())
        directory.chmod(0o500)
        try:
            for refused in (path, directory / "other.sqlite3"):
                with pytest.raises(HistoryError, match="cannot be used"):
                    open_history(refused, a_clock())
        finally:
            directory.chmod(0o700)
        assert load_prior_runs_at(path, NOON + 300).runs == 1


def test_corrupt_history_in_read_only_directory_is_refused() -> None:
    with somebody_else() as directory:
        path = directory / "history.sqlite3"
        content = a_damaged_history(path, b"x")
        directory.chmod(0o500)
        try:
            with pytest.raises(HistoryError, match="cannot be used"):
                open_history(path, a_clock())
        finally:
            directory.chmod(0o700)
        assert path.read_bytes() == content


@pytest.mark.parametrize(
    ("name", "why"),
    [
        (".", "is a directory, not a lockdoctor history. It was not changed"),
        ("file/history.sqlite3", "Cannot write .*: No such file or directory: .*/file. Create"),
        ("typo/history.sqlite3", "Cannot write .*: No such file or directory: .*/typo. Create"),
        ("n" * 300, "cannot be used: File name too long"),
    ],
)
def test_invalid_path_is_refused_and_nothing_created(tmp_path: Path, name: str, why: str) -> None:
    (tmp_path / "file").touch()

    with pytest.raises(HistoryError, match=why):
        open_history(tmp_path / name, a_clock())
    assert [entry.name for entry in tmp_path.iterdir()] == ["file"]


def test_write_to_locked_history_times_out_as_busy(path: Path) -> None:
    stored(path, a_run())
    with (
        contextlib.closing(sqlite3.connect(path, isolation_level=None)) as other,
        open_history(path, a_clock(NOON + 300), wait_s=0.1) as history,
    ):
        other.execute("BEGIN IMMEDIATE")
        assert query_prior_runs(history).runs == 1
        with pytest.raises(HistoryBusyError, match="is in use by another run"):
            history.record(a_run(NOON + 300))
        other.execute("ROLLBACK")
        history.record(a_run(NOON + 300))

    assert load_prior_runs_at(path, NOON + 600).runs == 2


def test_full_database_keeps_earlier_runs(path: Path) -> None:
    with open_history(path, a_clock(NOON + 2000)) as history:
        history._connection.execute("PRAGMA max_page_count = 100")
        runs = fill(history)
        assert query_prior_runs(history).runs == runs

    assert load_prior_runs_at(path, NOON + 2000).runs == runs > 1


def test_file_size_limit_keeps_earlier_runs(path: Path) -> None:
    """The kernel fails the write midway, unlike SQLite's own page limit."""
    code = (
        "import resource, sys; from pathlib import Path\n"
        "from tests.support.factories.history import *\n"
        "from tests.support.history.files import fill\n"
        "with open_history(Path(sys.argv[1]), a_clock(NOON + 2000)) as history:\n"
        f"    resource.setrlimit(resource.RLIMIT_FSIZE, ({FULL_DISK_BYTES},) * 2)\n"
        "    print(fill(history))"
    )
    command = [sys.executable, "-c", code, str(path)]
    done = subprocess.run(command, check=True, timeout=60, capture_output=True, text=True)

    assert load_prior_runs_at(path, NOON + 2000).runs == int(done.stdout) > 1


def test_full_disk_keeps_earlier_runs(small_disk: Path) -> None:
    path = small_disk / "history.sqlite3"
    for at in (NOON, NOON + 2000):
        stored(path, a_busy_run(at))
    filler = small_disk / "filler"
    with contextlib.suppress(OSError), filler.open("wb", buffering=0) as out:
        while True:
            out.write(b"x" * 4096)

    with pytest.raises(HistoryError, match="cannot be used"):
        stored(path, a_busy_run(NOON + 3000))
    with pytest.raises(HistoryError, match="cannot be used"):
        open_history(small_disk / "new.sqlite3", a_clock())
    filler.unlink()

    assert load_prior_runs_at(path, NOON + 4000).runs == 2
    assert corrupt_files(path) == []


def test_history_works_on_filesystem_without_shared_memory(
    path: Path, disk_without_shared_memory: Path
) -> None:
    new, moved = (disk_without_shared_memory / name for name in ("new.sqlite3", "moved.sqlite3"))
    stored(path, a_run())
    shutil.copy(path, moved)
    with open_reader(moved, a_clock(NOON + 60)) as reader:
        assert len(reader.runs()) == 1

    for place in (new, moved):
        stored(place, a_run(NOON + 60))
        with open_history(place, a_clock(NOON + 120)) as one:
            stored(place, a_run(NOON + 120))
            one.record(a_run(NOON + 120))

    assert [load_prior_runs_at(place, NOON + 300).runs for place in (new, moved)] == [3, 4]
    assert sorted(disk_without_shared_memory.iterdir()) == [moved, new]
