"""Reading and pruning an existing history, including missing and corrupt files."""

import contextlib
import os
import random
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from lockdoctor.errors import HistoryBusyError, HistoryError, HistoryTooNewError
from lockdoctor.history.database.queries import APPLICATION_ID, STEPS
from lockdoctor.history.database.sqlite import HistoryDamagedError, connect, connect_read_only
from lockdoctor.history.reader import open_reader
from lockdoctor.history.retention import DEFAULT_KEEP_S, DEFAULT_MAX_BYTES, PruneResult, prune_file
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock, a_run, by_lease, query_prior_runs, stored
from tests.support.factories.reports import NOON, a_lease_sample
from tests.support.history.files import MARKED_BYTES, somebody_else, store_and_die

DAY = 86_400.0


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "lockdoctor" / "history.sqlite3"


def runs(path: Path, *, wait_s: float = 1.0) -> int:
    """Read the whole history, and return its number of runs."""
    with open_reader(path, a_clock(NOON + DAY), wait_s=wait_s) as reader:
        assert list(reader.export())
        return len(reader.runs())


def prune(
    path: Path, *, keep_s: float = DEFAULT_KEEP_S, max_bytes: int = DEFAULT_MAX_BYTES
) -> PruneResult:
    clock = a_clock(NOON + 2 * DAY)
    return prune_file(path, clock, keep_s=keep_s, max_bytes=max_bytes, wait_s=0.1)


def set_pragma(path: Path, pragma: str) -> None:
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute(f"PRAGMA {pragma}")


def small_history(path: Path) -> bytes:
    """Store two runs in a file with 512-byte pages, to keep fuzzing cheap; return its bytes."""
    for at in (NOON, NOON + 300):
        stored(path, a_run(at, samples=by_lease(a_lease_sample(at=at)), sessions=2))
    smaller = path.with_name("smaller")
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA page_size = 512")
        connection.execute("VACUUM INTO ?", (str(smaller),))
    set_pragma(smaller, "journal_mode = WAL")
    smaller.replace(path)
    return path.read_bytes()


def test_reading_does_not_modify_file(path: Path) -> None:
    stored(path, a_run())
    before = path.read_bytes(), path.stat().st_mtime_ns

    assert runs(path) == 1
    assert (path.read_bytes(), path.stat().st_mtime_ns) == before


@pytest.mark.parametrize("use", [runs, prune])
def test_missing_history_is_an_error_and_not_created(
    path: Path, use: Callable[[Path], object]
) -> None:
    with pytest.raises(HistoryError) as missing:
        use(path)

    assert str(missing.value) == (
        f"There is no history at {path}. `lockdoctor scan` or `check` creates it."
    )
    assert not path.parent.exists()


@pytest.mark.parametrize("use", [runs, prune])
@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"", "is empty. `lockdoctor scan` or `check` adds a run."),
        (b"SQLite format 3\0", "is not a lockdoctor history. It was not changed."),
        (b"these are my notes\n" * 100, "is not a lockdoctor history"),
        (b"SQLite format 3\0" + b"\xff" * 4080, "is not a lockdoctor history"),
        (
            b"SQLite format 3\0" + b"\0" * 52 + b"lkdr",
            "is damaged: a part is missing. The next run",
        ),
    ],
)
def test_invalid_file_is_refused_and_unchanged(
    path: Path, use: Callable[[Path], object], content: bytes, why: str
) -> None:
    path.parent.mkdir()
    path.write_bytes(content)

    with pytest.raises(HistoryError, match=why):
        use(path)

    assert path.read_bytes() == content
    assert not list(path.parent.glob("*.corrupt-*"))


@pytest.mark.parametrize("use", [runs, prune])
def test_corrupt_page_is_reported_without_renaming_file(
    path: Path, use: Callable[[Path], object]
) -> None:
    stored(path, a_run(samples=by_lease(*(a_lease_sample(lease_id=n) for n in range(1, 2000)))))
    content = bytearray(path.read_bytes())
    content[4096 * 4 :] = b"\xff" * (len(content) - 4096 * 4)
    path.write_bytes(content)

    with pytest.raises(HistoryDamagedError, match="is damaged"):
        use(path)

    assert not list(path.parent.glob("*.corrupt-*"))


@pytest.mark.parametrize("use", [runs, prune])
def test_newer_or_foreign_database_is_refused(path: Path, use: Callable[[Path], object]) -> None:
    stored(path, a_run())
    set_pragma(path, f"user_version = {len(STEPS) + 1}")
    with pytest.raises(HistoryTooNewError, match="from a newer lockdoctor"):
        use(path)

    set_pragma(path, "application_id = 7")
    with pytest.raises(HistoryError, match="is not a lockdoctor history"):
        use(path)


def test_unmigratable_database_is_refused_and_unchanged(path: Path) -> None:
    path.parent.mkdir()
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute("CREATE TABLE run (id INTEGER PRIMARY KEY)")
    set_pragma(path, f"application_id = {APPLICATION_ID}")
    before = path.read_bytes()

    with pytest.raises(HistoryError, match="cannot be used"):
        runs(path)

    assert path.read_bytes() == before


def test_non_regular_file_is_refused(tmp_path: Path) -> None:
    """Opening a pipe would block forever."""
    os.mkfifo(tmp_path / "pipe")

    for other, why in (
        (tmp_path, "is a directory, not a lockdoctor history"),
        (tmp_path / "pipe", "is a pipe, not a lockdoctor history"),
        (Path(os.devnull), "is a device, not a lockdoctor history"),
        (tmp_path / ("n" * 300), "cannot be used"),
    ):
        with pytest.raises(HistoryError, match=why):
            runs(other)


def test_invalid_column_value_is_history_error_for_reader(path: Path) -> None:
    stored(path, a_run())
    for column, value in (("prefixes", "x"), ("severity", 9), ("started_at", 1e300)):
        with contextlib.closing(sqlite3.connect(path)) as connection, connection:
            (old,) = connection.execute(f"SELECT {column} FROM run").fetchone()  # noqa: S608
            connection.execute(f"UPDATE run SET {column} = ?", (value,))  # noqa: S608
        with pytest.raises(HistoryError, match="contains data that lockdoctor did not write"):
            runs(path)
        with contextlib.closing(sqlite3.connect(path)) as connection, connection:
            connection.execute(f"UPDATE run SET {column} = ?", (old,))  # noqa: S608


def test_invalid_column_value_is_history_error_for_run(path: Path) -> None:
    stored(path, a_run())
    with contextlib.closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("UPDATE probe SET leader_id = 'x'")
    with open_history(path, a_clock(NOON + 300)) as history:
        with pytest.raises(HistoryError, match=r"lockdoctor did not write\. Move it"):
            query_prior_runs(history)
        assert history.notes == []


def test_history_in_read_only_directory_is_readable() -> None:
    """SQLite normally needs to create -wal and -shm files next to it."""
    with somebody_else() as directory:
        path = directory / "history.sqlite3"
        stored(path, a_run())
        directory.chmod(0o500)
        try:
            assert runs(path) == 1
            assert [file.name for file in directory.iterdir()] == [path.name]
        finally:
            directory.chmod(0o700)


def test_reader_sees_snapshot_during_concurrent_write(path: Path) -> None:
    stored(path, a_run())
    with (
        open_history(path, a_clock(NOON + 300)) as history,
        open_reader(path, a_clock(NOON + 300)) as reader,
    ):
        history.record(a_run(NOON + 300))
        assert len(reader.runs()) == 1

    assert runs(path) == 2


def test_locked_history_times_out_as_busy(path: Path) -> None:
    stored(path, a_run())
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        with pytest.raises(HistoryBusyError, match="is in use by another run"):
            prune(path)
        other.execute("ROLLBACK")
        other.execute("PRAGMA locking_mode = EXCLUSIVE")
        other.execute("BEGIN IMMEDIATE")
        with pytest.raises(HistoryBusyError, match="is in use by another run"):
            runs(path, wait_s=0.1)

    assert runs(path) == 1


def test_killed_run_is_read_from_wal(path: Path) -> None:
    assert store_and_die(path) == 9
    assert path.with_name(f"{path.name}-wal").stat().st_size
    assert runs(path) == 1


def test_truncated_wal_loses_only_the_killed_run(path: Path) -> None:
    stored(path, a_run())
    assert store_and_die(path) == 9
    sidecar = path.with_name(f"{path.name}-wal")
    content, whole = path.read_bytes(), sidecar.read_bytes()
    run_counts = []
    for cut in range(0, len(whole) + 1, 499):
        for file in path.parent.iterdir():
            file.unlink()
        path.write_bytes(content)
        sidecar.write_bytes(whole[:cut])
        run_counts.append(runs(path))

    assert run_counts == sorted(run_counts)
    assert set(run_counts) <= {1, 2}


def test_prune_deletes_all_old_runs_and_shrinks_file(path: Path) -> None:
    with open_history(path, a_clock(NOON + DAY)) as history:
        for number in range(450):
            history.record(a_run(NOON + number, holds=()))
        history.record(a_run(NOON + DAY))
    before = path.stat().st_size

    pruned = prune(path, keep_s=1.5 * DAY)

    assert pruned == PruneResult(
        deleted_runs=450, remaining_runs=1, bytes_before=before, bytes_after=path.stat().st_size
    )
    assert pruned.bytes_after < before
    assert runs(path) == 1


def test_prune_by_size_keeps_latest_run(path: Path) -> None:
    for number in range(3):
        stored(path, a_run(NOON + number))

    assert prune(path, max_bytes=10**9).deleted_runs == 0
    assert prune(path, max_bytes=0).remaining_runs == 1
    assert runs(path) == 1


@pytest.mark.slow
def test_truncation_at_any_offset_raises_history_error(path: Path) -> None:
    content = small_history(path)
    assert len(content) < 64_000
    assert runs(path) == 2
    for sidecar in path.parent.glob("*-*"):
        sidecar.unlink()

    for cut in range(len(content) - 1, 0, -23):
        os.truncate(path, cut)
        for open_file in (connect, connect_read_only):
            with pytest.raises(HistoryError) as refused:
                open_file(path, 1.0)
            assert isinstance(refused.value, HistoryDamagedError) == (cut >= MARKED_BYTES)
        for sidecar in path.parent.glob("*-*"):  # with these, the size check is skipped
            sidecar.unlink()
        assert path.stat().st_size == cut


@pytest.mark.slow
def test_bit_flip_raises_nothing_but_history_error(path: Path) -> None:
    content = small_history(path)
    rng = random.Random(20261125)  # noqa: S311
    for position in rng.sample(range(len(content)), 600):
        changed = bytearray(content)
        changed[position] ^= 1 << rng.randrange(8)
        path.write_bytes(changed)
        with contextlib.suppress(HistoryError), open_reader(path, a_clock(NOON + 600)) as reader:
            reader.runs()
            reader.find_records(b"/my-lock/orders")
            list(reader.export())
