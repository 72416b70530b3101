"""The journal file: durability, permissions, locking and recovery from damage."""

import fcntl
import os
import stat
import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Result
from lockdoctor.errors import FileRefusedError, JournalError
from lockdoctor.remediation import journal_file as file
from lockdoctor.remediation.journal_codec import encode_journal_line
from lockdoctor.remediation.journal_file import FileJournal, journal_path
from lockdoctor.remediation.plan.journal_entry import Entry, Line, join_entries
from lockdoctor.runtime import system
from tests.support.factories.journal import LINES
from tests.support.factories.reports import a_key, an_intent, an_outcome


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "journal.jsonl"


def a_journal(path: Path, *lines: Line) -> FileJournal:
    journal = FileJournal(path)
    for line in lines:
        journal.write(line)
    return journal


def test_written_entries_are_read_back_in_order_and_by_id(path: Path) -> None:
    a_journal(path, an_intent("e1"), an_intent("e2"), an_outcome("e1"))

    journal = FileJournal(path)

    assert journal.entries() == (
        Entry(an_intent("e1"), an_outcome("e1")),
        Entry(an_intent("e2"), None),
    )
    assert journal.find_by_prefix("e2") == Entry(an_intent("e2"), None)
    assert journal.notes == []


def test_new_file_and_directories_are_private(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The journal stores the values of keys, which may be secrets."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    path = tmp_path / "state" / "lockdoctor" / "journal.jsonl"
    before = os.umask(0)
    try:
        a_journal(path, an_intent())
    finally:
        os.umask(before)

    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    assert stat.S_IMODE(path.parent.parent.stat().st_mode) == 0o700


def test_default_path_is_in_the_xdg_state_directory() -> None:
    environ = {"XDG_STATE_HOME": "/var/state"}

    assert journal_path(None, environ) == Path("/var/state/lockdoctor/journal.jsonl")


def test_missing_file_reads_as_empty_and_is_not_created(path: Path) -> None:
    journal = FileJournal(path)

    assert journal.entries() == ()
    assert journal.notes == [f"no journal at {path} yet"]
    assert not path.exists()


def test_entry_ids_are_unique() -> None:
    ids = {FileJournal(Path("x")).new_entry_id() for _ in range(1000)}

    assert len(ids) == 1000


def test_file_is_fsynced_per_line_and_directory_once(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushed: list[str] = []
    real = os.fsync

    def fsync(fd: int) -> None:
        is_directory = stat.S_ISDIR(os.fstat(fd).st_mode)
        flushed.append("folder" if is_directory else f"file of {path.read_bytes().count(b'}')}")
        real(fd)

    monkeypatch.setattr(os, "fsync", fsync)
    line = an_outcome()
    a_journal(path, line, line)

    assert flushed == ["file of 1", "folder", "file of 2"]


@given(st.lists(LINES, max_size=4), st.data())
def test_truncated_journal_keeps_complete_lines_and_accepts_new_ones(
    tmp_path_factory: pytest.TempPathFactory, lines: list[Line], data: st.DataObject
) -> None:
    path = tmp_path_factory.mktemp("cut") / "journal.jsonl"
    raws = [encode_journal_line(line) for line in lines]
    whole = b"".join(raws)
    end = data.draw(st.integers(0, len(whole)))
    path.write_bytes(whole[:end])
    kept = [line for line, until in zip(lines, _ends(raws), strict=True) if end >= until - 1]
    is_cut = whole[:end].rstrip(b"\n") != b"\n".join(
        encode_journal_line(line)[:-1] for line in kept
    )
    journal = FileJournal(path)

    entries_read, notes = journal.entries(), list(journal.notes)
    journal.write(an_intent("next"))

    assert entries_read == join_entries(kept)
    assert any(": damaged" in note for note in notes) == is_cut
    assert journal.entries() == (*join_entries(kept), Entry(an_intent("next"), None))
    assert path.read_bytes().startswith(whole[:end])


def _ends(raws: list[bytes]) -> Iterator[int]:
    end = 0
    for raw in raws:
        end += len(raw)
        yield end


def test_damaged_lines_are_skipped_and_reported_by_number(path: Path) -> None:
    journal = a_journal(path, an_intent("e1"))
    with path.open("ab") as out:
        out.write(b"\x00\x1b[31m\xff\n{}\n")
    journal.write(an_outcome("e1"))

    (entry,) = journal.entries()

    assert entry.result is Result.DONE
    (note,) = journal.notes
    assert note.startswith(f"{path}: skipped line 2 and 1 more: damaged")


def test_lines_from_a_newer_version_are_skipped_and_reported(path: Path) -> None:
    journal = a_journal(path, an_intent("e1"))
    with path.open("ab") as out:
        out.write(encode_journal_line(an_outcome("e1")).replace(b'journal":1', b'journal":2'))
    before = path.read_bytes()

    (entry,) = journal.entries()

    assert entry.result is Result.UNKNOWN
    (note,) = journal.notes
    assert "skipped line 2: written by a newer lockdoctor" in note
    assert journal.newer == 1
    assert path.read_bytes() == before


def test_outcome_without_intent_is_reported(path: Path) -> None:
    journal = a_journal(path, an_outcome("e7"))

    assert journal.entries() == ()
    assert journal.notes == [f"{path} has outcomes without an intent: e7"]


def test_large_binary_value_round_trips(path: Path) -> None:
    value = bytes(range(256)) * 6000  # 1.5 MB, the most that etcd accepts by default
    key = a_key(b"/\x1b]0;owned\x07\n\xff\x00[red]|", value=value)

    (entry,) = a_journal(path, an_intent(keys=(key,))).entries()

    assert entry.intent.keys == (key,)


def test_entry_that_could_not_be_read_back_is_refused(path: Path, monkeypatch) -> None:
    monkeypatch.setattr(file, "JOURNAL_INPUT", replace(file.JOURNAL_INPUT, max_bytes=5000))

    with pytest.raises(JournalError, match="too large"):
        a_journal(path, an_intent(), an_intent(keys=(a_key(value=bytes(5000)),)))

    assert len(FileJournal(path).entries()) == 1


@pytest.mark.parametrize(
    "content",
    [b"SQLite format 3\0", b'{\n "schema_version": 1', b"\nx", b"\n\nmy notes\n", b"{\n}\n", b"\0"],
)
def test_unrelated_file_is_refused_and_left_unchanged(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    journal = FileJournal(path)

    with pytest.raises(JournalError, match=r"is not a lockdoctor journal\. It was not"):
        journal.write(an_intent())
    with pytest.raises(JournalError, match=r"is not a lockdoctor journal\. It was not"):
        journal.entries()
    assert path.read_bytes() == content


def test_pipe_or_device_is_refused(path: Path) -> None:
    os.mkfifo(path)

    for place, what in ((path, "pipe"), (Path(os.devnull), "device")):
        with pytest.raises(JournalError, match=f"is a {what}, not a lockdoctor journal"):
            FileJournal(place).write(an_intent())
        with pytest.raises(JournalError, match=f"is a {what}, not a lockdoctor journal"):
            FileJournal(place).entries()


def test_unwritable_path_error_gives_reason_and_suggests_journal_flag(tmp_path: Path) -> None:
    (tmp_path / "file").touch()

    for place, why in (
        (tmp_path, "is a directory, not a lockdoctor journal"),
        (tmp_path / "file" / "x", "No such file or directory"),
        (tmp_path / "typo" / "x", "No such file or directory"),
        (tmp_path / ("n" * 300), r"Cannot write the journal .*: File name too long"),
    ):
        journal = FileJournal(place)
        for use in (lambda file: file.write(an_intent()), FileJournal.require_writable):
            with pytest.raises((JournalError, FileRefusedError), match=rf"{why}.* with --journal"):
                use(journal)
    assert [child.name for child in tmp_path.iterdir()] == ["file"]


def test_file_locked_by_another_process_times_out(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system, "LOCK_PAUSE_S", 0.001)
    journal = a_journal(path, an_intent())

    with path.open("r+b") as other:
        fcntl.flock(other, fcntl.LOCK_EX)
        with pytest.raises(JournalError, match=r"is locked by another process\. Try again"):
            journal.write(an_outcome())
        with pytest.raises(JournalError, match=r"is locked by another process\. Try again"):
            journal.entries()


def test_exclusive_mode_admits_one_process_and_allows_writes(path: Path) -> None:
    """Two unattended runs must not both spend the same daily budget."""
    journal = FileJournal(path)

    with journal.lock_exclusively():
        with pytest.raises(JournalError, match="Another lockdoctor is acting with the journal"):
            FileJournal(path).lock_exclusively().__enter__()
        journal.write(an_intent())
    with FileJournal(path).lock_exclusively():
        assert len(journal.entries()) == 1


def test_listing_a_large_journal_keeps_only_the_last_entries_in_memory(path):
    key = a_key(value=bytes(100_000))
    path.write_bytes(
        b"".join(encode_journal_line(an_intent(f"e{n}", keys=(key,))) for n in range(100))
    )
    journal = FileJournal(path)

    tracemalloc.start()
    latest, total = journal.read_latest(2)
    named = journal.find_by_prefix("e42")
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert ([entry.intent.entry_id for entry in latest], total) == (["e98", "e99"], 100)
    assert named.intent.keys == (key,)
    assert peak_bytes < path.stat().st_size / 5


def test_a_line_over_the_size_limit_is_skipped(path, monkeypatch):
    huge = an_intent("huge", keys=(a_key(value=bytes(50_000)),))
    journal = a_journal(path, an_intent("e1"), huge, an_intent("e2"))
    monkeypatch.setattr(file, "JOURNAL_INPUT", replace(file.JOURNAL_INPUT, max_bytes=10_000))

    assert [entry.intent.entry_id for entry in journal.entries()] == ["e1", "e2"]
    assert "skipped line 2: damaged" in journal.notes[0]


def test_a_slow_reader_neither_blocks_a_writer_nor_sees_its_lines(path, monkeypatch):
    monkeypatch.setattr(system, "LOCK_PAUSE_S", 0.001)
    lines = a_journal(path, an_intent("e1"), an_intent("e2"))._decode_lines()
    next(lines)

    FileJournal(path).write(an_intent("e3"))

    assert [line.entry_id for line in lines] == ["e2"]
