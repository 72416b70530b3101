"""Hosts that share a history in PostgreSQL are not upgraded together."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import sqlite3
import subprocess
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.history.copying import copy_history
from tests.support.commands.check import Checker
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.factories.history import a_run, stored
from tests.support.factories.past_holds import a_past_hold
from tests.support.paths import ROOT
from tests.support.postgres_server import PostgresServer
from tests.support.releases import NoCommitError, unpack_release

pytestmark = pytest.mark.slow

RELEASE = "0.4.0"


def test_schema_of_the_previous_release_only_gains_tables(
    postgres: PostgresServer, tmp_path: Path
) -> None:
    files = ROOT / "tests" / "project" / "release" / "files" / RELEASE
    old_file = Path(shutil.copy(files / "history.sqlite3", tmp_path))  # a read leaves a -wal file
    place = postgres.new_database()
    copy_history(old_file, place)
    stored(place, a_run(ended=[a_past_hold()], expiries_before="0"))

    def ask(query: str) -> list[tuple[object, ...]]:
        return postgres.ask(query, str(place).rpartition("/")[2].partition("?")[0])

    columns = "SELECT column_name FROM information_schema.columns WHERE table_name = '{}'"
    with contextlib.closing(sqlite3.connect(f"file:{old_file}?immutable=1", uri=True)) as old:
        assert ask("SELECT max(step) FROM lockdoctor.layout") == list(
            old.execute("PRAGMA user_version")
        )
        tables = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'"
        for (table,) in old.execute(tables).fetchall():
            names = {(column[1],) for column in old.execute(f"PRAGMA table_info({table})")}
            assert set(ask(columns.format(table))) - {("stored_at",)} == names


@pytest.fixture
def previous_release(tmp_path: Path) -> Path:
    """A directory with the package of the previous release, from the repository's history."""
    try:
        return unpack_release(RELEASE, tmp_path)
    except NoCommitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))


@pytest.mark.etcd
def test_previous_release_works_on_a_history_that_this_one_writes_to(
    previous_release: Path, postgres: PostgresServer, etcd: EtcdServer, prefix: bytes
) -> None:
    url = postgres.new_database().full_url
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=url)

    def run_old(*args: str) -> str:
        environ = {**os.environ, "PYTHONPATH": str(previous_release)}
        command = [*PROGRAM, *args, "--history", url]
        return subprocess.check_output(command, cwd=previous_release, env=environ, text=True)

    def check_old() -> None:
        run_old(
            "check", "--endpoints", etcd.endpoint, "--prefix-hex", prefix.hex(), "--no-sessions"
        )

    def check_new() -> None:
        assert checker.here("--no-sessions").status == 0

    check_old()
    with contextlib.closing(LockClient(etcd.address)) as client:
        for check in (check_new, check_old, check_new):
            session = client.open_session(60)
            Mutex(session, prefix + b"orders").enqueue()
            check_new()
            session.close()
            check()
    exported = [json.loads(line) for line in run_old("history", "export").splitlines()]
    run_old("history", "prune", "--older-than", "1ms")
    check_new()

    assert sum(record["record"] == "run" for record in exported) == 7
    assert [record.get("ending") for record in exported if record["record"] == "hold"] == [None] * 3
