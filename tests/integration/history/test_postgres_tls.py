"""A PostgreSQL history over TLS in common deployments."""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.files.history_location import DatabaseAddress
from tests.project.docs.operating import text, unit
from tests.support.etcd.certificates import Authority
from tests.support.factories.history import a_run, load_prior_runs_at, stored
from tests.support.factories.reports import NOON
from tests.support.postgres_server import PASSWORD, PostgresServer
from tests.support.programs import installed


@pytest.fixture(scope="module")
def authority(
    postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Authority]:
    """The CA that signed the server's certificate."""
    authority = Authority(tmp_path_factory.mktemp("tls"), "ca")
    postgres.use_tls(authority.sign("db"))
    yield authority
    postgres.ask("ALTER SYSTEM SET ssl = off")
    postgres.ask("SELECT pg_reload_conf()")


def test_sslrootcert_system_finds_the_system_ca_bundle(
    postgres: PostgresServer, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The psycopg wheel bundles its own OpenSSL, which has different default paths."""
    monkeypatch.setenv("SSL_CERT_FILE", "")
    monkeypatch.delenv("SSL_CERT_FILE")
    monkeypatch.setattr("lockdoctor.etcd.connection.tls.SYSTEM_ROOTS", [str(authority.cert)])
    monkeypatch.setattr("ssl.get_default_verify_paths", lambda: _NoPaths)
    address = f"{postgres.new_database().full_url}?sslrootcert=system"

    stored(DatabaseAddress(address), a_run())

    assert load_prior_runs_at(DatabaseAddress(address), NOON + 300).runs == 1


class _NoPaths:
    cafile = None


@pytest.mark.usefixtures("authority")
@pytest.mark.parametrize("unit_of", ["lockdoctor", "people"])
def test_connects_with_pgpass_when_systemd_hides_home_directories(
    postgres: PostgresServer, unit_of: str
) -> None:
    name = "lockdoctor-check.service"
    service = dict(unit(name)["Service"])
    environment = re.findall(r"^Environment=(.*)$", text(name), re.MULTILINE)
    if unit_of == "people":
        service["ProtectHome"] = "yes"
        environment = ["PGPASSFILE=/var/lib/lockdoctor/.pgpass"]
    mode = {"yes": "000", "tmpfs": "755"}[service["ProtectHome"]]
    place = postgres.new_history()
    database = place.full_url.rpartition("/")[2]
    server = f"127.0.0.1:{postgres.port}"
    secret = f"{server}:{database}:ops:{PASSWORD.replace(':', chr(92) + ':')}"
    command = [sys.executable, "-m", "lockdoctor", "history", "runs"]
    command += [f"--history=postgresql://ops@{server}/{database}?sslmode=require"]
    script = f"""
        mount -t tmpfs -o mode={mode} lockdoctor-test /home
        mount -t tmpfs lockdoctor-test /var/lib
        mkdir /var/lib/lockdoctor
        umask 077
        echo {shlex.quote(secret)} >/var/lib/lockdoctor/.pgpass
        exec setpriv --bounding-set=-all --inh-caps=-all \\
            env HOME=/home/lockdoctor {shlex.join(environment)} {shlex.join(command)}
    """
    unshare = installed("unshare", "util-linux")
    if subprocess.run([unshare, "--mount", "true"], check=False, capture_output=True).returncode:
        pytest.skip("this user may not hide folders")

    result = subprocess.run(
        [unshare, "--mount", "sh", "-e", "-c", script],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=Path(__file__).parent,
    )

    assert result.stderr == ""
    assert result.returncode == 0
