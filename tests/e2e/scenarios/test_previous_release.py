"""An upgrade in the middle of an incident, beside a host that still runs an earlier release."""

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.files.history_location import HistoryLocation
from tests.support.commands.check import Checked, Checker
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually
from tests.support.postgres_server import PASSWORD
from tests.support.releases import COMMITS, NoCommitError, unpack_release

pytestmark = [pytest.mark.slow, pytest.mark.etcd]

CRON = ("--max-hold=1s", "--no-sessions", "--changes")

RunOld = Callable[..., Checked]


@pytest.fixture(params=COMMITS)
def run_old(request: pytest.FixtureRequest, tmp_path: Path) -> RunOld:
    """A function that runs a command of an earlier release, from its commit."""
    try:
        source = unpack_release(request.param, tmp_path / "old")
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
    """A place without a history, so that the earlier release creates it."""
    if request.param == "sqlite":
        return tmp_path / "history.sqlite3"
    return request.getfixturevalue("postgres").new_database()


def test_release_of_the_same_format_shares_the_history_and_its_sent_mails(
    run_old: RunOld, history: HistoryLocation, etcd: EtcdServer, prefix: bytes
) -> None:
    checker = Checker(endpoint=etcd.endpoint, prefix=prefix, history=history)
    run_old(*checker.list_args())  # the check that starts a history is UNKNOWN
    mailed = eventually(lambda: run_old(*checker.list_args(*CRON)).stdout, within_s=60)

    checks = [checker.by_cron(*CRON), run_old(*checker.list_args(*CRON)), checker.by_cron(*CRON)]

    assert mailed.startswith("WARNING"), mailed
    assert checks == [Checked(status=1, stdout="", stderr="")] * 3
