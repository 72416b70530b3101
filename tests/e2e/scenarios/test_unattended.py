"""`lockdoctor check --treat` on real leaks."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.remediation.journal_file import FileJournal
from tests.support.commands.check import Checked, Checker
from tests.support.etcd.renewed_keys import put
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually

pytestmark = pytest.mark.etcd

TTL_S = 2
"""The shortest TTL that etcd grants."""


@pytest.fixture
def checker(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Checker:
    """A checker for this test's prefix."""
    return Checker(endpoint=etcd.endpoint, prefix=prefix, history=tmp_path / "history.sqlite3")


@pytest.fixture
def client(etcd: EtcdServer) -> Iterator[LockClient]:
    """A client that keeps its leases alive and never unlocks."""
    client = LockClient(etcd.address)
    yield client
    client.close()


def flags(directory: Path, prefix: bytes, *, treat: bool = True) -> tuple[str, ...]:
    config = directory / "lockdoctor.toml"
    rule = f'[[prefix]]\nprefix = "{prefix.decode()}"\nkind = "lock"\nmax_hold = "1s"\n'
    allowed = 'treat = "release"\ntreat_min_held = "2s"\ntreat_min_runs = 2\ntreat_max_per_day = 1'
    config.write_text(rule + (allowed if treat else ""))
    return ("--treat", "--config", str(config), "--journal", str(directory / "journal.jsonl"))


def test_proven_leak_is_released_up_to_the_daily_limit(
    checker: Checker, client: LockClient, tmp_path: Path
) -> None:
    """The exit status describes the state before the remediation."""
    leaked, waiting = client.open_session(TTL_S), client.open_session(TTL_S)
    Mutex(leaked, checker.prefix + b"orders").enqueue()
    waiter = Mutex(waiting, checker.prefix + b"orders")
    waiter.enqueue()
    args = flags(tmp_path, checker.prefix)
    journal = FileJournal(tmp_path / "journal.jsonl")

    def treated() -> Checked | None:
        checked = checker.here(*args, "--no-sessions")
        return checked if " treated=1;" in checked.line else None

    checked = eventually(treated, within_s=30)

    assert checked is not None
    assert checked.status == 2
    assert checked.line.startswith(f"LOCKDOCTOR CRITICAL - {checker.prefix.decode()}orders leaked")
    assert "; --treat acted on 1 lock |" in checked.line
    (entry,) = journal.entries()
    assert (entry.intent.action, entry.result) == (Action.RELEASE, Result.DONE)
    assert entry.intent.treated_under == checker.prefix
    assert entry.intent.locks == (checker.prefix + b"orders",)
    assert eventually(lambda: "ENOUGH" in _skip_reason(checker.here(*args)), within_s=30)
    assert len(journal.entries()) == 1


def _skip_reason(checked: Checked) -> str:
    """Return "ENOUGH" if the check skipped a proven leak because of the daily limit."""
    message = "treat_max_per_day was reached"
    return "ENOUGH" if message in checked.stdout and " treated=0;" in checked.line else ""


def test_invalid_treat_policy_warns_only_with_treat_and_hides_no_finding(
    checker: Checker, client: LockClient, tmp_path: Path
) -> None:
    put(client, checker.prefix + b"orders")
    file = tmp_path / "lockdoctor.toml"
    table = f'[[prefix]]\nprefix = "{checker.prefix.decode()}"\nkind = "lock"\n'
    file.write_text(f'{table}treat = "release"\ntreat_min_held = "2s"\ntreat_min_runs = 1\n')
    args = ("--config", str(file), "--no-sessions")

    plain = checker.here(*args)
    treating = checker.here(*args, "--treat", "--journal", str(tmp_path / "journal.jsonl"))

    assert plain.line.startswith("LOCKDOCTOR WARNING - ")
    assert "has no lease" in plain.line
    assert treating.line.startswith(plain.line.partition(" |")[0])
    assert "--treat failed: no leak under" in treating.line
    assert "treat_min_runs" in treating.stderr
    assert "treat_min_runs" not in plain.stderr


def test_treat_without_a_treat_policy_exits_unknown(checker: Checker, tmp_path: Path) -> None:
    checked = checker.here(*flags(tmp_path, checker.prefix, treat=False))

    assert checked.status == 3
    assert "needs a [[prefix]] with `treat`" in checked.line
    assert not (tmp_path / "journal.jsonl").exists()


def test_treat_with_a_directory_as_journal_exits_unknown(checker: Checker, tmp_path: Path) -> None:
    (tmp_path / "journal.jsonl").mkdir()

    checked = checker.here(*flags(tmp_path, checker.prefix), "--no-sessions")

    assert checked.status == 3
    assert "is a directory, not a lockdoctor journal. It was not changed." in checked.line
