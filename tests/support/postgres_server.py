"""A PostgreSQL server for tests, from Debian's package, in a folder of its own."""

from __future__ import annotations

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
from typing import TYPE_CHECKING, Any, final

from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.safe_files import DatabaseAddress
from tests.support.etcd.certificates import Pair
from tests.support.factories.history import a_clock

if TYPE_CHECKING:
    import psycopg

PASSWORD = "p@ss:w/rd?"
ESCAPED = "p%40ss%3Aw%2Frd%3F"
MEMORY_BYTES = 2_000_000_000
_numbers = itertools.count(1)


def find_postgres() -> Path | None:
    """Return the folder of the newest installed server's programs."""
    found = sorted(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda p: float(p.parts[4])
    )
    named = shutil.which("initdb")
    return found[-1].parent if found else Path(named).resolve().parent if named else None


@final
class PostgresServer:
    """One server; initdb refuses root, so root runs it as another user."""

    def __init__(self, programs: Path) -> None:
        """Make the data folder; start() starts the server."""
        self._programs = programs
        self._folder = Path(tempfile.mkdtemp(prefix="lockdoctor-postgres-", dir=_fast_folder()))
        self._user = None if os.getuid() else unprivileged()
        if self._user:
            shutil.chown(self._folder, self._user)
        self.port = reserve_port()
        self._template: str | None = None
        secret = self._folder / "password"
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
        return self._folder / "data"

    def start(self) -> None:
        """Start the server, and wait until it answers."""
        settings = (
            f"-p {self.port} -c listen_addresses=127.0.0.1 -c fsync=off"
            f" -c unix_socket_directories={self._folder}"
        )
        self._run(
            "pg_ctl",
            "start",
            "--wait",
            "--pgdata",
            str(self._data),
            "--log",
            str(self._folder / "log"),
            "--options",
            settings,
        )

    def use_tls(self, certificate: Pair) -> None:
        """Accept TLS, too, with this certificate."""
        for setting, file in (
            ("ssl_cert_file", certificate.cert),
            ("ssl_key_file", certificate.key),
        ):
            own = Path(shutil.copy(file, self._folder))
            if self._user:
                shutil.chown(own, self._user)
            own.chmod(0o600)
            self.ask(f"ALTER SYSTEM SET {setting} = '{own}'")
        self.ask("ALTER SYSTEM SET ssl = on")
        self.ask("SELECT pg_reload_conf()")

    @contextlib.contextmanager
    def standby(self) -> Iterator[int]:
        """Run a copy that only reads, as Patroni keeps them, and give its port."""
        folder, port = self._folder / "standby", reserve_port()
        where = ["--host", "127.0.0.1", "--port", str(self.port), "--username", "ops"]
        copy = ["--write-recovery-conf", "--checkpoint", "fast", "--no-sync"]
        self._run("pg_basebackup", *where, *copy, "--pgdata", str(folder))
        pgdata = ["--pgdata", str(folder)]
        settings = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories={folder}"
        log = ["--log", str(folder / "log")]
        self._run("pg_ctl", "start", "--wait", *pgdata, *log, "--options", settings)
        try:
            yield port
        finally:
            self._run("pg_ctl", "stop", "--wait", "--mode", "immediate", *pgdata)

    def stop(self, mode: str = "immediate") -> None:
        """End the server; by default as a crash does."""
        self._run("pg_ctl", "stop", "--wait", "--mode", mode, "--pgdata", str(self._data))

    def close(self) -> None:
        """End the server, and delete its folder."""
        if (self._data / "postmaster.pid").exists():
            self.stop()
        shutil.rmtree(self._folder)

    def log(self) -> str:
        """Return what the server has logged."""
        return (self._folder / "log").read_text()

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the server's first process and to those of its connections."""
        first = int((self._data / "postmaster.pid").read_text().split()[0])
        children = Path(f"/proc/{first}/task/{first}/children").read_text().split()
        for process in (first, *map(int, children)):
            os.kill(process, number)

    def new_database(self, template: str = "template1") -> DatabaseAddress:
        """Return the address of an empty database, or of a copy; options can follow its name."""
        name = f"test_{next(_numbers)}"
        self.ask(f"CREATE DATABASE {name} TEMPLATE {template}")
        return self.address(name)

    def new_history(self) -> DatabaseAddress:
        """Return the address of a history without runs; only the first one is made anew."""
        if self._template is None:
            address = self.new_database()
            open_history(address, a_clock()).close()
            self._template = address.whole.rpartition("/")[2]
        return self.new_database(self._template)

    def address(self, database: str, user: str = "ops", settings: str = "") -> DatabaseAddress:
        """Return the address of a database, with the password."""
        return DatabaseAddress(
            f"postgresql://{user}:{ESCAPED}@127.0.0.1:{self.port}/{database}{settings}"
        )

    def connection(self, database: str) -> psycopg.Connection:
        """Return a connection of the owner."""
        import psycopg  # noqa: PLC0415  # an extra

        return psycopg.connect(self.address(database).whole, autocommit=True)

    def ask(self, query: str, database: str = "postgres") -> list[tuple[Any, ...]]:
        """Run a query as the owner."""
        with self.connection(database) as connection:
            cursor = connection.execute(query.encode())
            return cursor.fetchall() if cursor.description else []

    def _run(self, program: str, *words: str) -> None:
        command: Sequence[str] = [str(self._programs / program), *words]
        subprocess.run(
            command,
            check=True,
            user=self._user,
            cwd=self._folder,
            stdout=subprocess.DEVNULL,
            stdin=subprocess.DEVNULL,
            env={"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "PGPASSWORD": PASSWORD},
        )


def _fast_folder() -> str | None:
    """Return a folder in memory: each database has a thousand files; None is the usual one."""
    memory = Path("/dev/shm")  # noqa: S108  # mkdtemp makes a folder of its own there
    has_room = memory.is_dir() and shutil.disk_usage(memory).free > MEMORY_BYTES
    return str(memory) if has_room else None


def unprivileged() -> str:
    names = {each.pw_name for each in pwd.getpwall()}
    return "postgres" if "postgres" in names else "nobody"
