"""A PostgreSQL server for tests, from Debian's package, in a temporary directory."""

import contextlib
import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, final

lazy import psycopg  # an extra

from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.files.history_location import DatabaseAddress
from lockdoctor.history.sqlite_store import open_history
from tests.support.etcd.certificates import Pair
from tests.support.factories.history import a_clock
from tests.support.tmpfs import find_tmpfs

PASSWORD = "p@ss:w/rd?"
ESCAPED = "p%40ss%3Aw%2Frd%3F"
_numbers = itertools.count(1)


def find_postgres() -> Path | None:
    """Return the bin directory of the newest installed PostgreSQL, or None."""
    installed = sorted(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda p: float(p.parts[4])
    )
    on_path = shutil.which("initdb")
    return (
        installed[-1].parent if installed else Path(on_path).resolve().parent if on_path else None
    )


@final
class PostgresServer:
    """A PostgreSQL server. initdb refuses to run as root, so root runs it as another user."""

    def __init__(self, programs: Path) -> None:
        """Create the data directory. Call start() to start the server."""
        self._programs = programs
        # In memory, because each database has about a thousand files.
        self._directory = Path(tempfile.mkdtemp(prefix="lockdoctor-postgres-", dir=find_tmpfs()))
        self._user = None if os.getuid() else unprivileged()
        if self._user:
            shutil.chown(self._directory, self._user)
        self.port = reserve_port()
        self._template: str | None = None
        secret = self._directory / "password"
        secret.write_text(PASSWORD)
        secret.chmod(0o644)
        self._run(
            "initdb",
            "--pgdata",
            str(self._data),
            "--username",
            "ops",
            "--auth",
            "scram-sha-256",
            "--pwfile",
            str(secret),
            "--no-sync",
            "--encoding",
            "UTF8",
            "--locale",
            "C.UTF-8",
        )

    @property
    def _data(self) -> Path:
        return self._directory / "data"

    def start(self) -> None:
        """Start the server, and wait until it accepts connections."""
        settings = (
            f"-p {self.port} -c listen_addresses=127.0.0.1 -c fsync=off"
            f" -c unix_socket_directories={self._directory}"
        )
        self._run(
            "pg_ctl",
            "start",
            "--wait",
            "--pgdata",
            str(self._data),
            "--log",
            str(self._directory / "log"),
            "--options",
            settings,
        )

    def use_tls(self, certificate: Pair) -> None:
        """Enable TLS with this certificate. Plaintext connections still work."""
        for setting, file in (
            ("ssl_cert_file", certificate.cert),
            ("ssl_key_file", certificate.key),
        ):
            copy = Path(shutil.copy(file, self._directory))
            if self._user:
                shutil.chown(copy, self._user)
            copy.chmod(0o600)
            self.ask(f"ALTER SYSTEM SET {setting} = '{copy}'")
        self.ask("ALTER SYSTEM SET ssl = on")
        self.ask("SELECT pg_reload_conf()")

    @contextlib.contextmanager
    def standby(self) -> Iterator[int]:
        """Run a read-only standby, as in a Patroni cluster, and yield its port."""
        directory, port = self._directory / "standby", reserve_port()
        primary_flags = ["--host", "127.0.0.1", "--port", str(self.port), "--username", "ops"]
        backup_flags = ["--write-recovery-conf", "--checkpoint", "fast", "--no-sync"]
        self._run("pg_basebackup", *primary_flags, *backup_flags, "--pgdata", str(directory))
        pgdata = ["--pgdata", str(directory)]
        settings = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories={directory}"
        log = ["--log", str(directory / "log")]
        self._run("pg_ctl", "start", "--wait", *pgdata, *log, "--options", settings)
        try:
            yield port
        finally:
            self._run("pg_ctl", "stop", "--wait", "--mode", "immediate", *pgdata)

    def stop(self, mode: str = "immediate") -> None:
        """Stop the server. The default mode simulates a crash."""
        self._run("pg_ctl", "stop", "--wait", "--mode", mode, "--pgdata", str(self._data))

    def close(self) -> None:
        """Stop the server and delete its directory."""
        if (self._data / "postmaster.pid").exists():
            self.stop()
        shutil.rmtree(self._directory)

    def log(self) -> str:
        """Return what the server has logged."""
        return (self._directory / "log").read_text()

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the postmaster and its child processes."""
        postmaster = int((self._data / "postmaster.pid").read_text().split()[0])
        children = Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text().split()
        for pid in (postmaster, *map(int, children)):
            os.kill(pid, number)

    def new_database(self, template: str = "template1") -> DatabaseAddress:
        """Create a database from a template, and return an address that takes appended options."""
        name = f"test_{next(_numbers)}"
        self.ask(f"CREATE DATABASE {name} TEMPLATE {template}")
        return self.address(name)

    def new_history(self) -> DatabaseAddress:
        """Create an empty history database. After the first call, this copies a template."""
        if self._template is None:
            address = self.new_database()
            open_history(address, a_clock()).close()
            self._template = address.full_url.rpartition("/")[2]
        return self.new_database(self._template)

    def address(self, database: str, user: str = "ops", settings: str = "") -> DatabaseAddress:
        """Return the address of a database, with the password."""
        return DatabaseAddress(
            f"postgresql://{user}:{ESCAPED}@127.0.0.1:{self.port}/{database}{settings}"
        )

    def connection(self, database: str) -> psycopg.Connection:
        """Connect as the database owner."""
        return psycopg.connect(self.address(database).full_url, autocommit=True)

    def ask(self, query: str, database: str = "postgres") -> list[tuple[Any, ...]]:
        """Run a query as the owner."""
        with self.connection(database) as connection:
            cursor = connection.execute(query.encode())
            return cursor.fetchall() if cursor.description else []

    def _run(self, program: str, *args: str) -> None:
        command: Sequence[str] = [str(self._programs / program), *args]
        subprocess.run(
            command,
            check=True,
            user=self._user,
            cwd=self._directory,
            stdout=subprocess.DEVNULL,
            stdin=subprocess.DEVNULL,
            env={"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "PGPASSWORD": PASSWORD},
        )


def unprivileged() -> str:
    """Return the user to run servers as when the tests run as root."""
    names = {entry.pw_name for entry in pwd.getpwall()}
    return "postgres" if "postgres" in names else "nobody"
