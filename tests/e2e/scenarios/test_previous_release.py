"""An upgrade in the middle of an incident, with and without a migration of the history."""

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.files.history_location import HistoryLocation
from tests.support.commands.check import Checked, Checker, finish_check
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.history.released import read_tables
from tests.support.lock_clients import eventually
from tests.support.postgres_server import PASSWORD, PostgresServer
from tests.support.releases import NoCommitError, unpack_release

pytestmark = [pytest.mark.slow, pytest.mark.etcd]

RELEASE = "1.4.0"
"""The last release that wrote format 11."""
CRON = ("--max-hold=1s", "--no-sessions", "--changes")

RunOld = Callable[..., Checked]


@pytest.fixture
def run_old(request: pytest.FixtureRequest, tmp_path: Path) -> RunOld:
    """A function that runs a command of RELEASE, or of the test's parameter, from its commit."""
    try:
        source = unpack_release(getattr(request, "param", RELEASE), tmp_path / "old")
    except NoCommitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))

    def run(*args: str) -> Checked:
        environ = {**os.environ, "PYTHONPATH": str(source)}
        done = subprocess.run(
            [*PROGRAM, *args], env=environ, capture_output=True, text=True, check=False
        )
        return Checked(status=done.returncode, stdout=done.stdout, stderr=done.stderr)

    return run


@pytest.fixture(autouse=True)
def leak(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)  # outside the checkout, whose package `python -m` would find
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    with contextlib.closing(LockClient(etcd.address)) as client:
        Mutex(client.open_session(2), prefix + b"orders").enqueue()
        yield


@pytest.fixture(params=["sqlite", "postgres"])
def history(request: pytest.FixtureRequest, tmp_path: Path) -> HistoryLocation:
    """A place without a history, so that RELEASE creates it."""
    if request.param == "sqlite":
        return tmp_path / "history.sqlite3"
    return request.getfixturevalue("postgres").new_database()


def mail_leak_with_old(run_old: RunOld, checker: Checker) -> None:
    mailed = eventually(lambda: run_old(*checker.list_args(*CRON)).stdout, within_s=60)
    assert mailed.startswith("WARNING"), mailed
    assert max(row["step"] for row in read_tables(checker.history)["layout"]) == 11


def test_open_incident_is_not_mailed_again_by_two_checks_that_start_at_once(
    run_old: RunOld, history: HistoryLocation, etcd: EtcdServer, prefix: bytes
) -> None:
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)
    mail_leak_with_old(run_old, checker)
    runs = len(read_tables(history)["run"])

    checks = [*map(finish_check, [checker.started(*CRON), checker.started(*CRON)])]
    checks.append(checker.by_cron(*CRON))

    assert checks == [Checked(status=1, stdout="", stderr="")] * 3
    assert len(read_tables(history)["run"]) == runs + 3


@pytest.mark.parametrize("run_old", ["2.0.0"], indirect=True)
def test_release_of_the_same_format_shares_the_history_and_its_sent_mails(
    run_old: RunOld, history: HistoryLocation, etcd: EtcdServer, prefix: bytes
) -> None:
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)
    run_old(*checker.list_args())  # the check that starts a history is UNKNOWN
    mailed = eventually(lambda: run_old(*checker.list_args(*CRON)).stdout, within_s=60)

    checks = [checker.by_cron(*CRON), run_old(*checker.list_args(*CRON)), checker.by_cron(*CRON)]

    assert mailed.startswith("WARNING"), mailed
    assert checks == [Checked(status=1, stdout="", stderr="")] * 3


def test_earlier_release_leaves_a_migrated_history_unchanged(
    run_old: RunOld, history: HistoryLocation, etcd: EtcdServer, prefix: bytes
) -> None:
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)
    mail_leak_with_old(run_old, checker)
    checker.by_cron(*CRON)
    migrated = read_tables(history)
    scan = ("scan", "--endpoints", etcd.endpoint, "--prefix-hex", prefix.hex(), "--window=0")

    results = [
        run_old(*checker.list_args(*CRON)),
        run_old(*scan, "--history", str(history)),
        run_old("history", "prune", "--older-than=1ms", "--history", str(history)),
    ]

    for result in results:
        assert "from a newer lockdoctor" in " ".join((result.stdout + result.stderr).split())
    assert read_tables(history) == migrated
    assert not list(Path().glob("*.corrupt-*"))


def test_role_that_may_not_migrate_is_told_once_and_does_not_mail_the_leak_again(
    run_old: RunOld, postgres: PostgresServer, etcd: EtcdServer, prefix: bytes
) -> None:
    owned = postgres.new_database()
    database = owned.full_url.rpartition("/")[2]
    role = f"cron_{database}"
    owner = Checker(endpoint=etcd.endpoint, prefix=prefix, history=owned)
    cron = Checker(endpoint=etcd.endpoint, prefix=prefix, history=postgres.address(database, role))
    run_old(*owner.list_args())
    postgres.ask(
        f"""CREATE ROLE {role} LOGIN PASSWORD '{PASSWORD}';
        GRANT USAGE ON SCHEMA lockdoctor TO {role};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockdoctor TO {role}""",
        database,
    )
    mail_leak_with_old(run_old, cron)

    refused = [cron.by_cron(*CRON) for _ in range(4)]
    owner.by_cron()
    afterwards = [cron.by_cron(*CRON) for _ in range(2)]

    assert [check.status for check in (*refused, *afterwards)] == [3, 3, 3, 3, 1, 1]
    (mail,) = (check.stdout for check in refused if check.stdout)
    assert "run one check of this version as that role" in " ".join(mail.split())
    assert all(check.line.startswith("RESOLVED") for check in afterwards if check.stdout)
