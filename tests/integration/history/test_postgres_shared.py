"""A PostgreSQL history shared by many hosts: concurrency, roles, outages and addresses."""

import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import pytest

from lockdoctor.errors import ConfigError, HistoryBusyError, HistoryError, HistoryTooNewError
from lockdoctor.files.history_location import DatabaseAddress, parse_history_location
from lockdoctor.history.database.columns import encode_id
from lockdoctor.history.database.dialect import translate_for_postgres
from lockdoctor.history.database.paths import resolve_place
from lockdoctor.history.database.queries import STEPS, load_queries
from lockdoctor.history.postgres_retention import prune_database
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    CLUSTER,
    HOLD,
    a_clock,
    a_hold_seen,
    a_revision_time,
    a_run,
    load_prior_runs_at,
    query_prior_runs,
    stored,
)
from tests.support.factories.reports import NOON
from tests.support.pgbouncer import pooled
from tests.support.postgres_server import PASSWORD, PostgresServer

OLD_DEFAULTS = ("standard_conforming_strings = off", "extra_float_digits = 0")
"""Settings found in databases that have been upgraded over many years."""


@pytest.fixture
def place(postgres: PostgresServer) -> DatabaseAddress:
    return postgres.new_history()


def database(place: DatabaseAddress) -> str:
    return place.full_url.rpartition("/")[2]


def test_concurrent_runs_of_two_hosts_share_one_lineage(place: DatabaseAddress) -> None:
    """The run stored last read an older revision, which must not look like a snapshot restore."""
    stored(place, a_run(NOON - 300), a_clock(NOON - 300, boot_id="c"))
    with (
        open_history(place, a_clock(NOON, boot_id="a")) as one,
        open_history(place, a_clock(NOON + 3, boot_id="b")) as other,
    ):
        other.record(a_run(NOON + 3, revision_times=(a_revision_time(NOON + 3, 120),)))
        assert list(query_prior_runs(one, revision=110).holds) == [HOLD]
        one.record(a_run(NOON, revision_times=(a_revision_time(NOON, 110),)))

    assert load_prior_runs_at(place, a_clock(NOON + 300, boot_id="c"), revision=130).runs == 3


def test_restore_between_runs_of_two_hosts_starts_a_new_lineage(place: DatabaseAddress) -> None:
    """A run that was stored before another began is older, whatever the clocks say."""
    stored(place, a_run(revision_times=(a_revision_time(NOON, 120),)), a_clock(boot_id="a"))

    assert load_prior_runs_at(place, a_clock(NOON, boot_id="b"), revision=110).runs == 0


def test_no_session_state_outlives_a_transaction(place: DatabaseAddress) -> None:
    """Behind a pooler, prepared statements and settings would leak to other clients."""
    with open_history(place, a_clock()) as history:
        history.record(a_run())
        with pytest.raises(ZeroDivisionError):
            history.update_alert_record("x", lambda _: 1 // 0)
        query_prior_runs(history)
        connection = history._connection
        left = "SELECT count(*), current_setting('search_path') FROM pg_prepared_statements"
        assert tuple(connection.execute(left).fetchone()) == (0, '"$user", public')


@pytest.mark.parametrize("way", ["directly", "pgbouncer"])
def test_concurrent_first_runs_create_the_schema_once(postgres: PostgresServer, way: str) -> None:
    """This must work with any database defaults and encoding."""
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
        prior_runs = load_prior_runs_at(place, NOON + 300)
        with open_reader(place, a_clock(NOON + 300)) as reader:
            commands = [run.command for run in reader.runs()]

    assert (prior_runs.runs, list(prior_runs.holds)) == (6, [HOLD])
    assert commands == ["check"] * 6


def test_text_outside_the_database_encoding_is_an_error(postgres: PostgresServer) -> None:
    place = postgres.new_database("template0 ENCODING 'LATIN1' LOCALE 'C'")

    stored(place, a_run(endpoint="münchen"))
    with pytest.raises(HistoryError, match="cannot represent some text"):
        stored(place, a_run(endpoint="東京"))


def test_run_is_blocked_only_by_a_run_on_the_same_cluster(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    with open_history(place, a_clock(), wait_s=1) as run:
        with postgres.connection(database(place)) as slow, slow.transaction():
            slow.execute(
                translate_for_postgres(load_queries("postgres.sql")["lock"]),
                {"what": encode_id(CLUSTER)},
            )
            run.record(a_run(cluster_id=1))
            with pytest.raises(HistoryBusyError, match="in use by another run on this cluster"):
                run.record(a_run())
        run.record(a_run())

    assert load_prior_runs_at(place, NOON + 60).runs == 1


@pytest.mark.parametrize("wait_s", [0.5, 0.0001], ids=["as in serve", "under 1ms"])
def test_short_wait_for_a_lock_ends_too(
    postgres: PostgresServer, place: DatabaseAddress, wait_s: float
) -> None:
    """To PostgreSQL, a lock_timeout that is rounded to 0 means no timeout."""
    with postgres.connection(database(place)) as vacuum, vacuum.transaction():
        vacuum.execute("SET LOCAL idle_in_transaction_session_timeout = '20s'")  # or a bug hangs
        vacuum.execute("LOCK TABLE lockdoctor.layout")
        with pytest.raises(HistoryBusyError, match="locked by another session"):
            open_history(place, a_clock(), wait_s=wait_s)


@pytest.mark.parametrize("has_history", [False, True], ids=["new", "older than the publication"])
def test_runs_are_stored_and_pruned_under_a_publication_of_all_tables(
    postgres: PostgresServer, *, has_history: bool
) -> None:
    """PostgreSQL refuses to delete from a published table whose rows it cannot identify."""
    place = postgres.new_history() if has_history else postgres.new_database()
    postgres.ask("CREATE PUBLICATION everything FOR ALL TABLES", database(place))

    for _ in range(2):
        stored(place, a_run(holds=[a_hold_seen()]))

    assert prune_database(place, keep_s=0, wait_s=5).deleted_runs == 2
    layout = postgres.ask("SELECT max(step) FROM lockdoctor.layout", database(place))
    assert layout == [(len(STEPS),)]


@pytest.mark.parametrize(("publish", "needs_owner"), [("insert", False), ("insert, delete", True)])
def test_role_that_owns_no_table_needs_the_owner_only_if_deletes_are_published(
    postgres: PostgresServer, place: DatabaseAddress, publish: str, *, needs_owner: bool
) -> None:
    name = database(place)
    postgres.ask(
        f"""CREATE ROLE cron_{name} LOGIN PASSWORD '{PASSWORD}';
        GRANT USAGE ON SCHEMA lockdoctor TO cron_{name};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockdoctor TO cron_{name};
        CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = '{publish}')""",
        name,
    )
    cron = postgres.address(name, f"cron_{name}")

    if needs_owner:
        with pytest.raises(HistoryError, match="run one check of this version as that role"):
            stored(cron, a_run())
        open_history(place, a_clock()).close()
    stored(cron, a_run())

    assert load_prior_runs_at(cron, NOON + 300).runs == 1


def test_read_only_role_can_read_but_not_write(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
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
        assert len(history.find_records(HOLD.key).holds) == 1
    with pytest.raises(HistoryError, match="is empty"):
        open_reader(DatabaseAddress(reader + "postgres"), a_clock())
    with pytest.raises(HistoryError, match="permission denied"):
        stored(DatabaseAddress(reader + name), a_run())


def test_newer_schema_is_refused(postgres: PostgresServer, place: DatabaseAddress) -> None:
    postgres.ask("INSERT INTO lockdoctor.layout VALUES (999)", database(place))

    for use in (open_history, open_reader):
        with pytest.raises(HistoryTooNewError, match="has format 999 from a newer lockdoctor"):
            use(place, a_clock())


def test_prune_deletes_old_runs_one_cluster_at_a_time(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    """Age is measured by the server's clock, and clusters that no longer exist are included."""
    for cluster_id in (1, 2, 2):
        stored(place, a_run(cluster_id=cluster_id, holds=[a_hold_seen()]))
    postgres.ask("UPDATE lockdoctor.run SET stored_at = 0 WHERE id < 3", database(place))
    left = "SELECT array_agg(id ORDER BY id) FROM lockdoctor."

    remaining_ids = []
    for _ in range(3):
        with open_history(place, a_clock()) as history:
            history.prune()
        remaining_ids.append(postgres.ask(f"{left}run", database(place))[0][0])

    assert remaining_ids == [[2, 3], [3], [3]]
    assert postgres.ask(f"{left}lineage", database(place)) == [([2],)]


def test_prune_on_request_deletes_every_old_run(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    for cluster_id in (1, 2, 2):
        stored(place, a_run(cluster_id=cluster_id, holds=[a_hold_seen()]))
    postgres.ask("UPDATE lockdoctor.run SET stored_at = 0 WHERE id < 3", database(place))

    pruned = prune_database(place, keep_s=3600, wait_s=5)

    assert (pruned.deleted_runs, pruned.remaining_runs) == (2, 1)
    assert postgres.ask("SELECT id FROM lockdoctor.run", database(place)) == [(3,)]


def test_run_is_stored_once_across_a_server_restart(
    postgres: PostgresServer, place: DatabaseAddress, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lockdoctor.history.postgres_store.RESTART_S", 100.0)  # it may be busy
    stored(place, a_run())
    with open_history(place, a_clock(NOON + 60)) as history:
        query_prior_runs(history)
        postgres.stop()
        restart = threading.Timer(0.5, postgres.start)
        restart.start()
        history.record(a_run(NOON + 60))
        restart.join()

    assert load_prior_runs_at(place, NOON + 300).runs == 2


def test_hung_server_times_out(
    postgres: PostgresServer, place: DatabaseAddress, monkeypatch: pytest.MonkeyPatch
) -> None:
    with open_history(DatabaseAddress(f"{place.full_url}?connect_timeout=2"), a_clock()) as history:
        monkeypatch.setattr("lockdoctor.history.database.postgres.ANSWER_S", 1.0)
        monkeypatch.setattr("lockdoctor.history.postgres_store.RESTART_S", 0.0)
        postgres.signal(signal.SIGSTOP)
        try:
            with pytest.raises(HistoryError, match="cannot be used"):
                history.record(a_run())
        finally:
            postgres.signal(signal.SIGCONT)


def test_silent_server_is_tried_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each attempt would delay every cluster that the process checks."""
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
def test_address_is_shown_without_its_password(given: str, shown: str) -> None:
    place = parse_history_location(given)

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
def test_ambiguous_address_is_refused(given: str) -> None:
    """Otherwise libpq would take part of the password for the host and print it."""
    with pytest.raises(ConfigError) as refused:
        parse_history_location(given)

    assert "heim" not in str(refused.value)


def test_missing_driver_error_names_psycopg(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lockdoctor.history.database.paths.find_spec", lambda _: None)

    with pytest.raises(ConfigError, match="needs psycopg"):
        resolve_place(None, {"LOCKDOCTOR_HISTORY": "postgresql://db/ops"})


def test_multi_host_address_writes_to_the_primary_and_reads_from_a_standby(
    postgres: PostgresServer, place: DatabaseAddress
) -> None:
    with postgres.standby() as port:
        both = place.full_url.replace("127.0.0.1:", f"127.0.0.1:{port},127.0.0.1:")
        stored(DatabaseAddress(both), a_run())
        with open_reader(DatabaseAddress(both), a_clock(NOON + 60)) as reader:
            hosts = reader._connection.execute("SELECT pg_is_in_recovery()").fetchone()

    assert load_prior_runs_at(place, NOON + 300).runs == 1
    assert tuple(hosts) == (True,)


def test_libpq_keyword_string_connects(postgres: PostgresServer, place: DatabaseAddress) -> None:
    password = PASSWORD.replace("'", "\\'")
    where = f"host=127.0.0.1 port={postgres.port} dbname={database(place)}"

    stored(parse_history_location(f"{where} user=ops password='{password}'"), a_run())

    assert load_prior_runs_at(place, NOON + 300).runs == 1


@pytest.mark.parametrize("given", ["x:postgresql", "./host=db", "runs/dbname=x", "a=b", "host=a b"])
def test_other_values_are_file_paths(given: str) -> None:
    assert parse_history_location(given) == Path(given)


def test_existing_file_named_like_a_keyword_string_stays_a_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Earlier releases created such a file when a database was meant."""
    monkeypatch.chdir(tmp_path)
    Path("host=db dbname=ops").touch()

    assert parse_history_location("host=db dbname=ops") == Path("host=db dbname=ops")
