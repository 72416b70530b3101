"""History files in unusual states."""

import codecs
import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.errors import HistoryError
from lockdoctor.history.database.queries import load_queries
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from tests.support.factories.history import (
    HOLD,
    a_clock,
    a_hold_seen,
    a_run,
)
from tests.support.factories.reports import NOON

NOBODY = 65534

MARKED_BYTES = 72
"""Length of the header through application_id. See sqlite.org/fileformat2.html."""


def a_damaged_history(file: Path, text: bytes) -> bytes:
    """Create a history with a valid header and corrupt pages, and return its bytes."""
    file.unlink(missing_ok=True)
    open_history(file, a_clock()).close()
    content = file.read_bytes()[:100] + text * 1000
    file.write_bytes(content)
    return content


def corrupt_files(file: Path) -> list[Path]:
    return sorted(file.parent.glob(f"{file.name}.corrupt-*"))


@contextlib.contextmanager
def somebody_else() -> Iterator[Path]:
    """Yield a temporary directory, and run as `nobody` if root, so that permissions apply."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o777)
        if os.geteuid():
            yield Path(directory)
            return
        # Load these first: `nobody` may be unable to read the source tree, or Python's library.
        load_queries()
        codecs.lookup("ascii")
        os.chown(directory, NOBODY, -1)
        os.seteuid(NOBODY)
        try:
            yield Path(directory)
        finally:
            os.seteuid(0)


def store_and_die(file: Path) -> int:
    """Store a run in a subprocess that exits without closing the file; return its status."""
    code = (
        "import os, sys; from pathlib import Path\n"
        "from tests.support.factories.history import *\n"
        "history = open_history(Path(sys.argv[1]), a_clock())\n"
        "history.record(a_run()); os._exit(9)"
    )
    return subprocess.run([sys.executable, "-c", code, file], check=False, timeout=60).returncode


def fill(history: SqliteHistory) -> int:
    """Store runs until the history is full, and return how many fit."""
    for number in range(1000):
        at = NOON + number
        sights = [a_hold_seen(at, HOLD._replace(create_revision=n)) for n in range(number * 50)]
        try:
            history.record(a_run(at, holds=sights))
        except HistoryError as full:
            assert "cannot be used" in str(full)  # noqa: PT017 - any run may be the one
            return number
    pytest.fail("there was room for everything")
