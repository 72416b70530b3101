"""The first run of this version migrates the history of any earlier release, or changes nothing."""

import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from operator import itemgetter
from pathlib import Path

import pytest

from lockdoctor.core.model.prior_runs import BlockedHold, WaitKind
from lockdoctor.errors import HistoryError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.copying import copy_history
from lockdoctor.history.database.paths import has_our_schema
from lockdoctor.history.database.queries import STEPS
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock, a_run, stored
from tests.support.history.files import somebody_else
from tests.support.history.released import (
    FORMATS,
    LAST_OF_FORMAT_11,
    copy_released_history,
    move_to_postgres,
    read_tables,
)
from tests.support.postgres_server import PASSWORD, PostgresServer

NOW = a_clock(time.time(), boot_id="later")

DROPPED_TABLES = {"hold_record", "released_hold", "hold_process_id"}
"""No release since 0.4.0 has read the first two. The third is merged into hold_process."""

OPEN_HISTORY = """
import os, signal, sys
from lockdoctor.files.history_location import parse_history_location
from lockdoctor.history.database import queries
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock, a_run
{prepare}
with open_history(parse_history_location(sys.argv[1]), a_clock(), wait_s=60) as history:
    history.record(a_run())
"""
DIE_BEFORE_COMMIT = """
def die():
    yield os.kill(os.getpid(), signal.SIGKILL)
queries.STEPS = (*queries.STEPS, die())
queries.migrate.__defaults__ = (queries.STEPS,)
"""
WAIT_FOR_START = "print(flush=True); sys.stdin.read()"

Released = Callable[..., HistoryLocation]


@pytest.fixture(params=["sqlite", "postgres"])
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Released:
    """A function that returns a release's history, after an optional SQL script has run on it."""

    def build(release: str, script: str = "") -> HistoryLocation:
        path = copy_released_history(release, tmp_path, script)
        if request.param == "sqlite":
            return path
        return move_to_postgres(path, request.getfixturevalue("postgres"))

    return build


def start_run(place: HistoryLocation, prepare: str) -> subprocess.Popen[bytes]:
    address = str(place) if isinstance(place, Path) else place.full_url
    command = [sys.executable, "-c", OPEN_HISTORY.format(prepare=prepare), address]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def exported(place: HistoryLocation) -> list[dict[str, object]]:
    with open_reader(place, NOW) as reader:
        return list(reader.export())


def count_runs(place: HistoryLocation) -> int:
    return len(read_tables(place)["run"])


@pytest.mark.parametrize("release", FORMATS)
def test_migration_keeps_every_row(released: Released, release: str, tmp_path: Path) -> None:
    place = released(release)
    before = read_tables(place)

    open_history(place, NOW).close()

    after = read_tables(place)
    assert max(row["step"] for row in after.pop("layout")) == len(STEPS)
    for table in before.keys() - DROPPED_TABLES - {"layout"}:
        assert len(after.get(table, ())) == len(before[table]), table
    (tmp_path / "original").mkdir()
    original = exported(copy_released_history(release, tmp_path / "original"))
    assert sorted(exported(place), key=repr) == sorted(original, key=repr)
    stored(place, a_run())
    assert count_runs(place) == len(before["run"]) + 1


@pytest.mark.parametrize("release", FORMATS)
def test_migrated_file_has_the_schema_of_a_new_one(release: str, tmp_path: Path) -> None:
    def describe(path: Path) -> dict[str, list[object]]:
        open_history(path, NOW).close()
        with closing(sqlite3.connect(path)) as file:
            assert has_our_schema(file)  # or it would be refused without its application_id
            names = [name for (name,) in file.execute("SELECT name FROM sqlite_master").fetchall()]
            return {name: file.execute(f"PRAGMA table_info({name})").fetchall() for name in names}

    assert describe(copy_released_history(release, tmp_path)) == describe(tmp_path / "new")


def test_process_keeps_its_id_only_if_one_run_stored_both(released: Released) -> None:
    """0.5.0 stored no ID, so it could replace a process and leave the ID of the one before."""
    place = released(
        LAST_OF_FORMAT_11,
        """
        INSERT INTO hold_process VALUES
            (1, x'61', 5, 7, 'local', 'web-1', 1, 10.0, 2),
            (1, x'61', 6, 7, 'replaced', 'web-1', 1, 10.0, 2),
            (1, x'62', 5, 7, 'remote', 'web-2', 1, 10.0, 2);
        INSERT INTO hold_process_id VALUES
            (1, x'61', 5, 'boot', 812, 99, 20.0, 2), (1, x'61', 6, 'boot', 813, 99, NULL, 1);
        """,
    )

    open_history(place, NOW).close()

    read_id = itemgetter("scope", "pid", "start_ticks", "exited_at")
    assert {row["process"]: read_id(row) for row in read_tables(place)["hold_process"]} == {
        "local": ("boot", 812, 99, 20.0),
        "replaced": (None,) * 4,
        "remote": (None,) * 4,
    }


@pytest.mark.parametrize(
    ("column", "length_s", "was_reported"),
    [(0, 600, False), (1, 599, False), (1, 600, True), (2, 40, True)],
)
def test_hold_that_0_5_0_flagged_is_reported_only_if_a_check_would_have_warned(
    released: Released, column: int, length_s: int, *, was_reported: bool
) -> None:
    script = f"UPDATE ended_hold SET was_reported = {column}, at_least_s = {length_s}"  # noqa: S608
    place = released(LAST_OF_FORMAT_11, script)

    open_history(place, NOW).close()

    with open_reader(place, NOW) as reader:
        records = reader.hold_records(reader.runs()[0].cluster_id).values()
    assert {past.was_reported for record in records for past in record.holds} == {was_reported}


def test_only_the_sharing_that_the_source_showed_is_kept(released: Released) -> None:
    place = released(
        LAST_OF_FORMAT_11,
        "INSERT INTO shared_hold VALUES (1, x'61', 5, 'source', 2), (-1, x'61', 5, 'etcd', 2)",
    )

    open_history(place, NOW).close()

    assert [row["evidence"] for row in read_tables(place)["shared_hold"]] == ["source"]


@pytest.mark.parametrize(("leases", "last_cycle_run"), [("NULL", 0), ("x'0000000000000007'", 4)])
def test_leak_that_was_stored_with_leases_was_in_a_cycle(
    released: Released, leases: str, last_cycle_run: int
) -> None:
    script = f"UPDATE finding SET runs = 4, leases = {leases} WHERE recipe IS NOT NULL"  # noqa: S608
    place = released(LAST_OF_FORMAT_11, script)

    open_history(place, NOW).close()

    on_locks = (row for row in read_tables(place)["finding"] if row["recipe"])
    assert {row["last_cycle_run"] for row in on_locks} == {last_cycle_run}


def test_each_kind_of_wait_keeps_its_grace_period(released: Released) -> None:
    place = released(
        LAST_OF_FORMAT_11,
        """
        INSERT INTO blocked_hold VALUES
            (1, x'61', 1, 7, 1, NULL, 2), (1, x'61', 2, 0, 1, 10.0, 2),
            (1, x'61', 3, -1, 1, 20.0, 2), (1, x'61', 4, -2, 1, 30.0, 2)
        """,
    )

    open_history(place, NOW).close()

    assert [
        BlockedHold(WaitKind(row["wait_kind"]), row["blocker_revision"], row["unblocked_at"])
        for row in read_tables(place)["blocked_hold"]
    ] == [
        BlockedHold(WaitKind.STUCK_HOLD, 7),
        BlockedHold(WaitKind.STUCK_HOLD, 0, 10.0),
        BlockedHold(WaitKind.MOVING_QUEUE, 0, 20.0),
        BlockedHold(WaitKind.ENDED_IN_RUN, 0, 30.0),
    ]


def test_runs_that_start_at_once_are_all_stored(released: Released) -> None:
    place = released(LAST_OF_FORMAT_11)
    before = count_runs(place)

    with start_run(place, WAIT_FOR_START) as one, start_run(place, WAIT_FOR_START) as other:
        for run in (one, other):
            run.stdout.readline()
        for run in (one, other):
            run.stdin.close()

    assert (one.returncode, other.returncode, count_runs(place)) == (0, 0, before + 2)


@pytest.mark.parametrize("release", ["0.1.0", LAST_OF_FORMAT_11])
def test_killed_migration_changes_nothing(released: Released, release: str) -> None:
    place = released(release)
    before = read_tables(place)

    with start_run(place, DIE_BEFORE_COMMIT) as run:
        assert run.wait() == -signal.SIGKILL

    assert read_tables(place) == before
    stored(place, a_run())
    assert count_runs(place) == len(before["run"]) + 1


def test_reader_does_not_migrate(released: Released) -> None:
    """A laptop's `fleet` must not lock out the hosts that are not upgraded yet."""
    place = released(LAST_OF_FORMAT_11)
    before = read_tables(place)

    def read_everything() -> list[object]:
        with open_reader(place, NOW) as reader:
            cluster_id = reader.runs()[0].cluster_id
            return [
                sorted(reader.export(), key=repr),
                reader.fleet(),
                reader.changes(NOW.wall_at),
                reader.last_scan(cluster_id, ()),
                reader.other_addresses(0),
                reader.hold_records(cluster_id),
                reader.flagged_holds(1),
                reader.find_records(b"/my-lock/orders"),
            ]

    unmigrated = read_everything()

    assert read_tables(place) == before
    open_history(place, NOW).close()
    assert read_everything() == unmigrated


def test_copy_refuses_an_older_target_without_migrating_it(
    released: Released, tmp_path: Path
) -> None:
    """The target may be the backup for going back to that release."""
    backup, source = released(LAST_OF_FORMAT_11), tmp_path / "source.sqlite3"
    open_history(source, NOW).close()
    before = read_tables(backup)

    with pytest.raises(HistoryError, match="older lockdoctor"):
        copy_history(source, backup)

    assert read_tables(backup) == before


def test_read_only_file_is_read_and_copied_but_not_migrated(tmp_path: Path) -> None:
    source = copy_released_history(LAST_OF_FORMAT_11, tmp_path)
    content, records = source.read_bytes(), exported(source)
    with somebody_else() as directory:
        path, copy = directory / "read-only" / source.name, directory / "copy.sqlite3"
        path.parent.mkdir()
        path.write_bytes(content)
        path.chmod(0o400)
        path.parent.chmod(0o500)

        with pytest.raises(HistoryError, match="cannot be used: Permission denied"):
            open_history(path, NOW)
        copy_history(path, copy)

        assert exported(path) == exported(copy) == records
        assert path.read_bytes() == content
        path.parent.chmod(0o700)


@pytest.mark.parametrize("release", ["0.1.0", "0.4.0"])
def test_reader_of_a_database_that_lacks_tables_is_told_to_run_a_check(
    release: str, postgres: PostgresServer, tmp_path: Path
) -> None:
    place = move_to_postgres(copy_released_history(release, tmp_path), postgres)

    with pytest.raises(HistoryError, match="Run `lockdoctor check` once"):
        exported(place)


def test_database_is_copied_only_once_it_is_migrated(
    postgres: PostgresServer, tmp_path: Path
) -> None:
    place = move_to_postgres(copy_released_history(LAST_OF_FORMAT_11, tmp_path), postgres)

    with pytest.raises(HistoryError, match=r"format 11 .* Run `lockdoctor check` once"):
        copy_history(place, tmp_path / "copy")
    open_history(place, NOW).close()

    assert copy_history(place, tmp_path / "copy").runs == count_runs(place)


@pytest.mark.parametrize(("release", "needs_grant"), [("0.10.0", True), (LAST_OF_FORMAT_11, False)])
@pytest.mark.parametrize("on_schema", ["USAGE", "ALL"])
def test_role_that_may_not_alter_tables_changes_nothing_until_the_owner_has_run(
    postgres: PostgresServer, tmp_path: Path, release: str, on_schema: str, *, needs_grant: bool
) -> None:
    place = move_to_postgres(copy_released_history(release, tmp_path), postgres)
    database = place.full_url.rpartition("/")[2]
    role = f"Writer-{database}"
    postgres.ask(
        f"""CREATE ROLE "{role}" LOGIN PASSWORD '{PASSWORD}';
        GRANT {on_schema} ON SCHEMA lockdoctor TO "{role}";
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockdoctor TO "{role}";""",
        database,
    )
    writer, before = postgres.address(database, role), read_tables(place)

    with pytest.raises(HistoryError, match="run one check of this version as that role") as refused:
        stored(writer, a_run())
    assert read_tables(place) == before

    stored(place, a_run())
    if needs_grant:  # the migration has added a table
        with pytest.raises(HistoryError, match="permission denied for table blocked_hold"):
            read_tables(writer)
        postgres.ask(str(refused.value).split("`")[1], database)
    stored(writer, a_run())
    assert count_runs(writer) == len(before["run"]) + 2
