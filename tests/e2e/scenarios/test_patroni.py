"""Real Patroni and PostgreSQL: a switchover, a leader lost while paused, and an etcd restore."""

import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.etcd.local_server import reserve_port
from tests.support.etcd.servers import EtcdServer
from tests.support.postgres_server import find_postgres, unprivileged
from tests.support.programs import installed

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(400)]

LEADER = "/service/shop-db/leader"


class Member:
    """A Patroni member and its PostgreSQL, which refuses to run as root."""

    def __init__(self, name: str, directory: Path, etcd: str) -> None:
        """Start Patroni."""
        self.api, database = (f"127.0.0.1:{reserve_port()}" for _ in range(2))
        self._file, self._data = directory / f"{name}.yml", directory / name
        self._settings = {
            "scope": "shop-db",
            "name": name,
            "etcd3": {"host": etcd},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 5}},
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "data_dir": str(self._data),
                "bin_dir": str(find_postgres()),
                "pgpass": f"{self._data}.pgpass",
                "authentication": {
                    "superuser": {"username": "ops"},
                    "replication": {"username": "copy"},
                },
                "parameters": {"unix_socket_directories": str(directory), "fsync": "off"},
            },
        }
        self._file.write_text(json.dumps(self._settings))
        self.process = subprocess.Popen(
            [installed("patroni", "patroni python3-etcd postgresql"), self._file],
            cwd=directory,
            env={"PATH": os.defpath, "HOME": str(directory)},
            user=directory.owner(),
        )

    def call_api(self, path: str, method: str = "POST", **fields: object) -> bool:
        """Call the REST API and return whether it responds with 200."""
        with suppress(OSError), closing(http.client.HTTPConnection(self.api, timeout=60)) as api:
            api.request(method if fields else "GET", path, json.dumps(fields) if fields else None)
            return api.getresponse().status == 200
        return False

    def is_primary(self) -> bool:
        """Ask PostgreSQL itself, which keeps running without Patroni."""
        url = f"postgres://ops@{self._settings['postgresql']['listen']}/postgres"
        query = [Path(find_postgres(), "psql"), url, "-Atc", "select pg_is_in_recovery()"]
        return subprocess.check_output(query, text=True, timeout=60) == "f\n"

    def disable_failover(self) -> None:
        """Keep it a replica, whatever happens to the leader."""
        self._file.write_text(json.dumps({**self._settings, "tags": {"nofailover": True}}))
        self.process.send_signal(signal.SIGHUP)

    def close(self) -> None:
        """Stop Patroni and PostgreSQL immediately."""
        self.process.kill()
        self.process.wait()
        with suppress(OSError):
            os.kill(int((self._data / "postmaster.pid").read_text().split()[0]), signal.SIGQUIT)


@pytest.fixture
def directory() -> Iterator[Path]:
    """A temporary directory owned by the user that runs PostgreSQL."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        if not os.getuid():
            shutil.chown(name, unprivileged())
        yield Path(name)


def wait_until(condition: Callable[[], object]) -> None:
    until = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < until
        time.sleep(1)


def test_switchover_lost_leader_and_etcd_restore_are_reported(
    directory: Path, tmp_path: Path, etcd_binary: Path, capsys: pytest.CaptureFixture[str]
) -> None:

    def run(line: str) -> str:
        main([*line.split(), "--endpoints", etcd.endpoint])
        return " ".join(capsys.readouterr().out.split())

    data, backup = tmp_path / "etcd", tmp_path / "backup"
    etcd = EtcdServer(data, binary=etcd_binary)
    # A copy of a running etcd can have a database that is ahead of its log. An etcd restored from
    # that reports itself healthy, but does not serve clients for seven seconds.
    etcd.start()
    etcd.stop()
    shutil.copytree(data, backup)
    with etcd, closing(Member("pg1", directory, etcd.address)) as pg1:
        wait_until(lambda: pg1.call_api("/primary"))
        with closing(Member("pg2", directory, etcd.address)) as pg2:
            wait_until(lambda: pg2.call_api("/replica"))
            assert "Patroni shop-db leader pg1 2 members" in run("scan /")

            move = partial(pg1.call_api, "/switchover", leader="pg1", candidate="pg2")
            wait_until(lambda: pg2.call_api("/primary") or move())
            assert "pg2 (was pg1)" in run("scan / --window 0 --no-history")
            checked = run("check /service/")
            assert checked.startswith("LOCKDOCTOR OK")
            assert re.search(f"{LEADER}: pg1 lost the leadership .*; pg2 took over", checked)

            pg1.disable_failover()
            assert pg1.call_api("/config", "PATCH", pause=True)
            pg2.process.send_signal(signal.SIGSTOP)
            wait_until(lambda: run("check /service/").startswith("LOCKDOCTOR WARNING"))
            output = run("scan / --window 0")
            assert pg2.is_primary()
            assert "Patroni is paused" in output
            assert f"{LEADER} lost its leader pg2" in output
            assert "1 member of Patroni shop-db (pg2) disappeared" in output
            assert "Patroni shop-db no-leader 1 member, paused" in output

            assert pg1.call_api("/config", "PATCH", pause=None)
            wait_until(lambda: "may still be running as a primary" in run("scan /service/"))
            assert pg2.is_primary()

        pg1.close()
        etcd.stop()
        shutil.rmtree(data)
        backup.rename(data)
        etcd.start()
        assert run("check /service/").startswith("LOCKDOCTOR OK - etcd went back from revision")
