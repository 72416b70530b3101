"""Journal durability with killed writers, concurrent writers and a full disk."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.core.locks.actions import Result
from lockdoctor.errors import JournalError
from lockdoctor.remediation.journal_file import FileJournal
from tests.support.factories.reports import a_key, an_intent, an_outcome

KILLED_WRITER = """
import os, random, signal, sys, time
from pathlib import Path
from tests.support.factories.reports import a_key, an_intent, an_outcome
from lockdoctor.remediation.journal_file import FileJournal

def append(journal, write_fd):
    while True:
        entry_id = journal.new_entry_id()
        size = random.choice((10, 10_000, 1_000_000))
        journal.write(an_intent(entry_id, keys=(a_key(value=bytes(size)),) * 3))
        os.write(write_fd, entry_id.encode() + b"\\n")
        journal.write(an_outcome(entry_id))

for _ in range(20):
    read_fd, write_fd = os.pipe()
    child = os.fork()
    if not child:
        append(FileJournal(Path(sys.argv[1])), write_fd)
    os.close(write_fd)
    with open(read_fd) as ids:
        print(*(ids.readline() for _ in range(random.randrange(1, 4))), end="")
        time.sleep(random.uniform(0, 0.02))
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
        print(ids.read(), end="")
"""

CONCURRENT_WRITER = """
import sys
from pathlib import Path
from tests.support.factories.reports import an_intent, an_outcome
from lockdoctor.remediation.journal_file import FileJournal

journal = FileJournal(Path(sys.argv[1]))
for number in range(100):
    journal.write(an_intent(f"{sys.argv[2]}-{number}", locks=(b"x" * 10_000,)))
    journal.write(an_outcome(f"{sys.argv[2]}-{number}"))
"""


def test_killed_writer_loses_no_acknowledged_intent(tmp_path: Path) -> None:
    path = tmp_path / "journal.jsonl"
    command = [sys.executable, "-c", KILLED_WRITER, str(path)]
    process = subprocess.run(command, check=True, timeout=100, capture_output=True, text=True)
    acknowledged = process.stdout.split()

    entries = {entry.intent.entry_id: entry for entry in FileJournal(path).entries()}

    assert len(acknowledged) >= 20
    assert set(acknowledged) <= set(entries)
    unknown = [entry for entry in entries.values() if entry.result is Result.UNKNOWN]
    assert len(unknown) <= 20
    assert {entry.result for entry in entries.values()} <= {Result.DONE, Result.UNKNOWN}


def test_concurrent_writers_do_not_corrupt_lines(tmp_path: Path) -> None:
    path = tmp_path / "journal.jsonl"
    writers = [
        subprocess.Popen([sys.executable, "-c", CONCURRENT_WRITER, str(path), name])
        for name in ("a", "b")
    ]
    assert [writer.wait(timeout=100) for writer in writers] == [0, 0]
    journal = FileJournal(path)

    results = {entry.intent.entry_id: entry.result for entry in journal.entries()}

    assert results == {f"{name}-{number}": Result.DONE for name in "ab" for number in range(100)}
    assert journal.notes == []


def test_full_disk_raises_and_keeps_other_entries_readable(small_disk: Path) -> None:
    journal = FileJournal(small_disk / "journal.jsonl")
    journal.write(an_intent("first"))
    filler = small_disk / "filler"
    with contextlib.suppress(OSError), filler.open("wb", buffering=0) as out:
        while True:
            out.write(b"x" * 4096)

    with pytest.raises(JournalError, match=r"Cannot write the journal .*: No space left on device"):
        journal.write(an_intent("none", keys=(a_key(value=bytes(100_000)),)))
    with pytest.raises(JournalError, match=r"Cannot write the journal .*: No space left on device"):
        FileJournal(small_disk / "new.jsonl").write(an_intent())
    filler.unlink()
    journal.write(an_outcome("first"))

    (entry,) = journal.entries()
    assert entry.result is Result.DONE
    assert "skipped line 2: damaged" in journal.notes[0]


SIZE_LIMITED_WRITER = """
import resource, sys
from pathlib import Path
from tests.support.factories.reports import a_key, an_intent, an_outcome
from lockdoctor.errors import JournalError
from lockdoctor.remediation.journal_file import FileJournal

journal = FileJournal(Path(sys.argv[1]))
journal.write(an_intent("first"))
resource.setrlimit(resource.RLIMIT_FSIZE, (20_000, resource.RLIM_INFINITY))
for number in range(2):
    try:
        journal.write(an_intent("none", keys=(a_key(value=bytes(100_000)),)))
    except JournalError as full:
        print(full)
resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
journal.write(an_outcome("first"))
"""


def test_file_size_limit_raises_and_keeps_other_entries_readable(tmp_path: Path) -> None:
    path = tmp_path / "journal.jsonl"
    command = [sys.executable, "-c", SIZE_LIMITED_WRITER, str(path)]
    process = subprocess.run(command, check=True, timeout=60, capture_output=True, text=True)
    journal = FileJournal(path)

    (entry,) = journal.entries()

    assert entry.result is Result.DONE
    assert process.stdout.count(": File too large") == 2
    assert "skipped line 2: damaged" in journal.notes[0]
    assert path.stat().st_size > 20_000
