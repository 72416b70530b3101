"""One history in PostgreSQL for many machines: runs at once, roles, a server that ends or hangs."""

from __future__ import annotations

import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import pytest

from lockdoctor.errors import ConfigError, HistoryBusyError, HistoryError, HistoryTooNewError
from lockdoctor.history.database import queries
from lockdoctor.history.database.paths import named_place
from lockdoctor.history.database.postgres import for_postgres
from lockdoctor.history.database.queries import id_text, names
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.safe_files import DatabaseAddress, history_place
from tests.support.factories.history import (
    CLUSTER,
    HOLD,
    a_clock,
    a_mark,
    a_run,
    a_sight,
    ask,
    recalled,
    stored,
)
from tests.support.factories.reports import NOON
from tests.support.pgbouncer import pooled
from tests.support.postgres_server import PASSWORD, PostgresServer

OLD_DEFAULTS = ("standard_conforming_strings = off", "extra_float_digits = 0")
"""Of databases that have been upgraded for many years."""


@pytest.fixture
def place(postgres: PostgresServer) -> DatabaseAddress:
    return postgres.new_history()


def database(place: DatabaseAddress) -> str:
    return place.whole.rpartition("/")[2]


def test_runs_of_two_machines_at_one_instant_are_one_story(place: DatabaseAddress) -> None:
    """The one that is stored later read the cluster earlier, and is no restored snapshot."""
    stored(place, a_run(NOON - 300), a_clock(NOON - 300, boot_id="c"))
    with (
        open_history(place, a_clock(NOON, boot_id="a")) as one,
        open_history(place, a_clock(NOON + 3, boot_id="b")) as other,
    ):
        other.record(a_run(NOON + 3, marks=(a_mark(NOON + 3, 120),)))
        assert list(ask(one, revision=110).holds) == [HOLD]
        one.record(a_run(NOON, marks=(a_mark(NOON, 110),)))

    assert recalled(place, a_clock(NOON + 300, boot_id="c"), revision=130).runs == 3


def test_a_snapshot_restored_between_two_machines_is_another_story(place: DatabaseAddress) -> None:
    """What was stored before a run began proves the order, whatever the clocks show."""
    stored(place, a_run(marks=(a_mark(NOON, 120),)), a_clock(boot_id="a"))

    assert recalled(place, a_clock(NOON, boot_id="b"), revision=110).runs == 0


def test_a_pooler_finds_nothing_of_an_earlier_transaction(place: DatabaseAddress) -> None:
    """Neither prepared statements nor settings, also after a failure."""
    with open_history(place, a_clock()) as history:
        history.record(a_run())
        with pytest.raises(ZeroDivisionError):
            history.update_notifications("x", lambda _: [][: 1 // 0])
        ask(history)
        connection = history._connection
        left = "SELECT count(*), current_setting('search_path') FROM pg_prepared_statements"
        assert tuple(connection.execute(left).fetchone()) == (0, '"$user", public')


@pytest.mark.parametrize("way", ["directly", "pgbouncer"])
def test_many_machines_begin_a_history_at_once(postgres: PostgresServer, way: str) -> None:
    """One makes the layout, whatever the database does by default; texts stay texts."""
    place = postgres.new_database("template0 ENCODING 'SQL_ASCII' LOCALE 'C'")
    name = database(place)
    for default in ("default_transaction_isolation = serializable", *OLD_DEFAULTS):
        postgres.ask(f"ALTER DATABASE {name} SET {default}")

    def run_on(boot_id: str) -> None:
        with open_history(place, a_clock(boot_id=boot_id), wait_s=60) as history:
            history.record(a_run())

    with nullcontext(place) if way == "directly" else pooled(postgres, name) as place:
        with ThreadPoolExecutor(6) as machines:
            list(machines.map(run_on, "abcdef"))
        past = recalled(place, NOON + 300)
        with open_reader(place, a_clock(NOON + 300)) as reader:
            commands = [run.command for run in reader.runs()]

    assert (past.runs, list(past.holds)) == (6, [HOLD])
    assert commands == ["check"] * 6


def test_an_encoding_that_lacks_a_character_is_named(postgres: PostgresServer) -> None:
    """It holds all other names."""
    place = postgres.new_database("template0 ENCODING 'LATIN1' LOCALE 'C'")

    stored(place, a_run(endpoint="münchen"))
    with pytest.raises(HistoryError, match="cannot represent some text"):
        stored(place, a_run(endpoint="東京"))


def test_a_run_waits_for_another_one_on_its_cluster_alone(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    """Not for ever, and never for one on another cluster."""
    with open_history(place, a_clock(), wait_s=1) as run:
        with postgres.connection(database(place)) as slow, slow.transaction():
            slow.execute(for_postgres(names("postgres.sql")["lock"]), {"what": id_text(CLUSTER)})
            run.record(a_run(cluster_id=1))
            with pytest.raises(HistoryBusyError, match="in use by another run on this cluster"):
                run.record(a_run())
        run.record(a_run())

    assert recalled(place, NOON + 60).runs == 1


def test_a_role_that_may_only_read_lists_the_runs(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    """It reads what is there, and creates nothing where nothing is."""
    stored(place, a_run())
    name = database(place)
    postgres.ask(f"CREATE ROLE reader_{name} LOGIN PASSWORD 'r'")
    postgres.ask(
        f"GRANT USAGE ON SCHEMA lockdoctor TO reader_{name};"
        f"GRANT SELECT ON ALL TABLES IN SCHEMA lockdoctor TO reader_{name}",
        name,
    )
    reader = f"postgresql://reader_{name}:r@127.0.0.1:{postgres.port}/"

    with open_reader(DatabaseAddress(reader + name), a_clock(NOON + 60)) as history:
        assert [run.command for run in history.runs()] == ["check"]
        assert len(history.about(HOLD.key).holds) == 1
    with pytest.raises(HistoryError, match="is empty"):
        open_reader(DatabaseAddress(reader + "postgres"), a_clock())
    with pytest.raises(HistoryError, match="permission denied"):
        stored(DatabaseAddress(reader + name), a_run())


def test_a_newer_layout_is_not_touched(postgres: PostgresServer, place: DatabaseAddress) -> None:
    """As with a file."""
    postgres.ask("INSERT INTO lockdoctor.layout VALUES (999)", database(place))

    for use in (open_history, open_reader):
        with pytest.raises(HistoryTooNewError, match="has format 999 from a newer lockdoctor"):
            use(place, a_clock())


def test_an_older_layout_is_migrated_by_a_run(
    postgres: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that only reads says who does so."""
    place = postgres.new_database()
    with monkeypatch.context() as earlier:
        earlier.setattr(queries, "STEPS", queries.STEPS[:-1])
        open_history(place, a_clock()).close()

    with pytest.raises(HistoryError, match="from an older lockdoctor"):
        open_reader(place, a_clock())
    stored(place, a_run())
    open_reader(place, a_clock()).close()


def test_old_runs_are_deleted_a_cluster_at_a_time(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    """By the server's clock, the oldest first; also those on a cluster that is no more."""
    for cluster_id in (1, 2, 2):
        stored(place, a_run(cluster_id=cluster_id, holds=[a_sight()]))
    postgres.ask("UPDATE lockdoctor.run SET stored_at = 0 WHERE id < 3", database(place))
    left = "SELECT array_agg(id ORDER BY id) FROM lockdoctor."

    found = []
    for _ in range(3):
        with open_history(place, a_clock()) as history:
            history.prune()
        found.append(postgres.ask(f"{left}run", database(place))[0][0])

    assert found == [[2, 3], [3], [3]]
    assert postgres.ask(f"{left}lineage", database(place)) == [([2],)]


def test_a_server_that_restarts_within_a_run_loses_nothing(
    postgres: PostgresServer, place: DatabaseAddress, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The run is stored on a new connection, once, as soon as the server answers again."""
    monkeypatch.setattr("lockdoctor.history.postgres_store.RESTART_S", 100.0)  # it may be busy
    stored(place, a_run())
    with open_history(place, a_clock(NOON + 60)) as history:
        ask(history)
        postgres.stop()
        restart = threading.Timer(0.5, postgres.start)
        restart.start()
        history.record(a_run(NOON + 60))
        restart.join()

    assert recalled(place, NOON + 300).runs == 2


def test_a_server_that_hangs_ends_no_check(
    postgres: PostgresServer, place: DatabaseAddress, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connection is given up, whatever the network does."""
    with open_history(DatabaseAddress(f"{place.whole}?connect_timeout=2"), a_clock()) as history:
        monkeypatch.setattr("lockdoctor.history.database.postgres.ANSWER_S", 1.0)
        monkeypatch.setattr("lockdoctor.history.postgres_store.RESTART_S", 0.0)
        postgres.signal(signal.SIGSTOP)
        try:
            with pytest.raises(HistoryError, match="cannot be used"):
                history.record(a_run())
        finally:
            postgres.signal(signal.SIGCONT)


def test_a_silent_server_is_asked_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each attempt would delay all clusters that one process checks."""
    monkeypatch.setattr("lockdoctor.history.postgres_store.SILENT_S", 0.0)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"postgresql://127.0.0.1:{silent.getsockname()[1]}/x?connect_timeout=2"
        for _ in range(3):
            with pytest.raises(HistoryError, match="timeout"):
                open_history(DatabaseAddress(address), a_clock())
        silent.settimeout(0)
        silent.accept()[0].close()
        with pytest.raises(BlockingIOError):
            silent.accept()


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("postgresql://ops:geheim@db/locks", "postgresql://ops@db/locks"),
        ("postgres://db:5432,db2/locks?password=geheim", "postgresql://db:5432,db2/locks"),
        ("postgresql://?service=locks&sslpassword=geheim", "postgresql://?service=locks"),
        ("postgresql://:geheim@db", "postgresql://db"),
        ("postgresql+psycopg://ops:geheim@db/locks", "postgresql://ops@db/locks"),
        ("host=db dbname=locks password=geheim", "postgresql://?host=db&dbname=locks"),
        ("service = 'my locks' password='ge\\'&host=heim'", "postgresql://?service=my%20locks"),
    ],
)
def test_the_password_is_never_shown(given: str, shown: str) -> None:
    """What is left reaches the same database for those who have the password elsewhere."""
    place = history_place(given)

    assert (str(place), repr(place)) == (shown, shown)


@pytest.mark.parametrize(
    "given",
    [
        "postgresql://u:ge@heim@db/x",
        "postgres://u:ge/heim@x",
        "postgresql://u:ge?heim@db",
        "postgresql:x",
    ],
)
def test_an_address_that_can_be_read_in_two_ways_is_refused(given: str) -> None:
    """Libpq would take a part of the password for the host, and print it."""
    with pytest.raises(ConfigError) as refused:
        history_place(given)

    assert "heim" not in str(refused.value)


def test_without_the_driver_one_line_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before etcd is asked anything."""
    monkeypatch.setattr("lockdoctor.history.database.paths.find_spec", lambda _: None)

    with pytest.raises(ConfigError, match="needs psycopg"):
        named_place(None, {"LOCKDOCTOR_HISTORY": "postgresql://db/ops"})


def test_the_host_that_writes_is_found(postgres: PostgresServer, place: DatabaseAddress) -> None:
    """After a failover, the first one of the address is a standby. It can still be read."""
    with postgres.standby() as port:
        both = place.whole.replace("127.0.0.1:", f"127.0.0.1:{port},127.0.0.1:")
        stored(DatabaseAddress(both), a_run())
        with open_reader(DatabaseAddress(both), a_clock(NOON + 60)) as reader:
            hosts = reader._connection.execute("SELECT pg_is_in_recovery()").fetchone()

    assert recalled(place, NOON + 300).runs == 1
    assert tuple(hosts) == (True,)


def test_settings_of_libpq_reach_the_database(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    """As psql takes them."""
    password = PASSWORD.replace("'", "\\'")
    where = f"host=127.0.0.1 port={postgres.port} dbname={database(place)}"

    stored(history_place(f"{where} user=ops password='{password}'"), a_run())

    assert recalled(place, NOON + 300).runs == 1


@pytest.mark.parametrize("given", ["x:postgresql", "./host=db", "runs/dbname=x", "a=b", "host=a b"])
def test_anything_else_is_a_file(given: str) -> None:
    """Also one whose name has a colon, or is like a setting."""
    assert history_place(given) == Path(given)


def test_a_file_stays_in_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier releases made it where a database was meant."""
    monkeypatch.chdir(tmp_path)
    Path("host=db dbname=ops").touch()

    assert history_place("host=db dbname=ops") == Path("host=db dbname=ops")
