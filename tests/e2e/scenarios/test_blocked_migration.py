"""A check keeps to its timeout while another program keeps it from migrating the history."""

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.database.queries import STEPS
from tests.support.commands.check import Checker
from tests.support.etcd.servers import EtcdServer
from tests.support.history.released import (
    LAST_OF_FORMAT_11,
    copy_released_history,
    move_to_postgres,
    read_tables,
)
from tests.support.postgres_server import PASSWORD, PostgresServer

pytestmark = [pytest.mark.slow, pytest.mark.etcd]

TIMEOUT_S = 9
"""Shorter than two of the usual waits for a locked history."""

HOLD_FILE = """
import sqlite3, sys
file = sqlite3.connect(sys.argv[1], isolation_level=None)
file.executescript(sys.argv[2])
print(flush=True)
sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def held_lock(etcd: EtcdServer, prefix: bytes) -> Iterator[None]:
    with contextlib.closing(LockClient(etcd.address)) as client:
        Mutex(client.open_session(60), prefix + b"orders").enqueue()
        yield


def assert_check_samples_in_time(checker: Checker, directory: Path, cause: str) -> None:
    """With --changes, the check opens the history again, for its record of sent mails."""
    result, began_at = directory / "result.json", time.monotonic()

    checked = checker.here("--changes", f"--timeout={TIMEOUT_S}s", f"--output=json={result}")

    assert time.monotonic() - began_at < TIMEOUT_S
    assert checked.status == 3
    assert cause in json.loads(result.read_text())["check"]["summary"]
    (lock,) = json.loads(result.read_text())["locks"]
    assert lock["holder"]["granted_ttl_s"] == 60


def read_format(history: HistoryLocation) -> int:
    return max(row["step"] for row in read_tables(history)["layout"])


def test_reader_of_a_database_is_named_and_a_later_check_migrates(
    postgres: PostgresServer,
    etcd: EtcdServer,
    prefix: bytes,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    history = move_to_postgres(copy_released_history(LAST_OF_FORMAT_11, tmp_path), postgres)
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)

    with postgres.connection(history.full_url.rpartition("/")[2]) as dump, dump.transaction():
        dump.execute("LOCK TABLE lockdoctor.finding IN ACCESS SHARE MODE")  # as pg_dump does
        assert_check_samples_in_time(checker, tmp_path, "such as pg_dump")
    assert read_format(history) == 11

    checker.by_cron()
    assert read_format(history) == len(STEPS)


@pytest.mark.parametrize(
    "script",
    ["BEGIN IMMEDIATE", "PRAGMA journal_mode = DELETE; BEGIN; SELECT * FROM run"],
    ids=["writer", "reader without WAL"],
)
def test_locked_file_is_named_and_a_later_check_migrates(
    script: str, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    history = copy_released_history(LAST_OF_FORMAT_11, tmp_path)
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)

    with locked_by_another_process(history, script):
        assert_check_samples_in_time(checker, tmp_path, "is in use by another")
    assert read_format(history) == 11

    checker.by_cron()
    assert read_format(history) == len(STEPS)


@contextlib.contextmanager
def locked_by_another_process(path: Path, script: str) -> Iterator[None]:
    """In this process, closing any descriptor of the file would drop the lock."""
    with subprocess.Popen(
        [sys.executable, "-c", HOLD_FILE, str(path), script],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as holder:
        assert holder.stdout.readline()
        yield
