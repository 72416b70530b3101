"""`lockdoctor check` on leaked and healthy locks, and with a broken history."""

import contextlib
import json
import re
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from lockdoctor.runtime.clock import SystemClock
from tests.support.commands.check import Checker, finish_check, hold_without_renewal, unless_ok
from tests.support.commands.histories import a_newer_history
from tests.support.commands.scan import run_in_process
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, eventually

pytestmark = pytest.mark.etcd

TTL_S = 3
SHORT_MAX_HOLD = "--max-hold=2s"
"""A hold limit short enough that a renewed hold exceeds it during a test."""


@pytest.fixture
def checker(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Checker:
    """A checker for this test's prefix on the shared etcd."""
    return Checker(endpoint=etcd.endpoint, prefix=prefix, history=tmp_path / "history.sqlite3")


@pytest.mark.go
def test_later_check_proves_leak_and_acceptance_silences_it(
    checker: Checker, go: GoClient, tmp_path: Path
) -> None:
    """The first check records a baseline, so a later one needs only one sample per lease."""
    textfile = tmp_path / "lockdoctor.prom"
    flags = (SHORT_MAX_HOLD, "--no-sessions", f"--textfile={textfile}")
    name = checker.prefix + b"orders"
    with go.start("leak", name, ttl=TTL_S) as leak:
        (lost,) = leak.wait_for("locked")
        with go.start("wait", name, ttl=TTL_S) as waiter:
            waiter.wait_for("session")
            first = checker.by_cron(*flags)
            second = eventually(lambda: unless_ok(checker.here(*flags)), within_s=30)
            third = checker.by_cron(*flags)
            fleet = ["fleet", "--history", str(checker.history)]
            with_leak = run_in_process(fleet)
            accepted = checker.here(*flags, f"--config={write_acceptance(tmp_path, name)}")
            without_leak = run_in_process(fleet)

    assert (first.status, first.stderr) == (3, "")
    assert first.line.startswith("LOCKDOCTOR UNKNOWN - the history is empty")
    assert "; 1 lock, 1 waiter" in first.line
    assert second is not None
    assert (second.status, second.stderr) == (2, ""), second.stdout
    assert f"CRITICAL - {name.decode()} leaked: held " in second.line
    assert "+ (max 2s), 1 waiter" in second.line
    assert lost["lease"].lstrip("0") in second.stdout
    assert " lookups=2;" in second.line
    assert third.status == 2
    assert ", since 20" in third.stdout
    assert re.search(r"\nlockdoctor_up\{cluster=.*\} 1.0\n", textfile.read_text())
    assert (accepted.status, "Accepted until 2999-12-31" in accepted.stdout) == (0, True)
    assert (with_leak["status"], without_leak["status"]) == (1, 0)


@pytest.mark.go
def test_suspect_warns_after_threshold_and_its_printed_commands_paste(checker, go, tmp_path):
    """The lock name contains a vertical bar, which starts the perfdata in Nagios output."""
    name, config = checker.prefix + b"a|b", tmp_path / "lockdoctor.toml"
    flags = ("--no-sessions", f"--config={config}")

    def check(suspect_after):
        prefix = f'[[prefix]]\nprefix = "{checker.prefix.decode()}"\n'
        config.write_text(f'{prefix}suspect_after = "{suspect_after}"\n')
        return checker.here(*flags)

    with go.start("leak", name, ttl=TTL_S) as leak:
        lease = leak.wait_for("locked")[0]["lease"]
        eventually(
            lambda: re.search(r"no waiters; warns in (1h|59m) \|", check("1h").line), within_s=30
        )
        steady = [check("1h") for _ in range(2)]
        warning = eventually(lambda: unless_ok(check("1s")), within_s=30)
        (command,) = re.findall(r"If it has leaked.*: lockdoctor (.*)", warning.stdout)
        args = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {command}"], text=True)
        check("1s")
        plan = run_in_process([*args.split("\0")[:-1], "--dry-run"])

    assert all(
        result.status == 0 and re.search(r"; warns in (1h|59m) \|", result.line)
        for result in steady
    )
    assert warning.line.startswith(rf"LOCKDOCTOR WARNING - {checker.prefix.decode()}a\x7cb suspect")
    assert warning.stdout.count("|") == 1
    assert "lockdoctor init $'" in warning.stdout
    assert lease[-6:] in plan["stdout"], plan


def write_acceptance(directory: Path, name: bytes) -> Path:
    file = directory / "accept.toml"
    file.write_text(
        f'[[accept]]\nlock = "{name.decode()}"\nverdict = "leaked-lock"\nuntil = 2999-12-31\n'
        'reason = "known"\n'
    )
    return file


@pytest.mark.slow
@pytest.mark.go
def test_healthy_worker_passes_fifty_checks(checker: Checker, go: GoClient) -> None:
    """The worker reuses one key and one lease, which could be mistaken for a single long hold."""
    with go.start("work", checker.prefix + b"job", ttl=2, hold="150ms", pause="50ms") as worker:
        worker.wait_for("locked")
        checker.start_history()
        results = [checker.here(SHORT_MAX_HOLD, "--no-sessions") for _ in range(48)]
        results += [checker.by_cron(SHORT_MAX_HOLD, "--no-sessions") for _ in range(2)]
        worker.wait_for("locked", 20)

    assert {checked.status for checked in results} == {0}, [result.line for result in results]


def test_concurrent_checks_both_succeed_and_are_stored(checker: Checker) -> None:
    processes = [checker.started("--no-sessions") for _ in range(2)]
    results = [finish_check(process) for process in processes]

    assert [(result.status, result.stderr) for result in results] == [(0, "")] * 2, results
    assert past_runs(checker) == 2


def past_runs(checker: Checker) -> int:
    """Run another check and return how many prior runs it loaded."""
    document = json.loads(checker.here("--no-sessions", "--format=json").stdout)
    return int(document["run"]["past_runs"])


def a_damaged_history(path: Path) -> None:
    a_newer_history(path)
    path.write_bytes(path.read_bytes()[:100] + b"damage" * 1000)


def test_corrupt_history_is_set_aside_and_check_starts_over(checker: Checker) -> None:
    a_damaged_history(checker.history)
    result = checker.here("--no-sessions")

    assert (result.status, result.stderr) == (0, "")
    assert result.line.startswith("LOCKDOCTOR OK - 0 locks")
    assert "; first run" in result.line
    assert "\nNote: the history " in result.stdout
    assert ".corrupt-" in result.stdout
    assert past_runs(checker) == 1


def test_history_from_newer_version_is_unknown_but_locks_are_scanned(
    checker: Checker, etcd: EtcdServer
) -> None:
    a_newer_history(checker.history)
    hold_without_renewal(etcd.address, checker.prefix, ttl_s=60)
    result = checker.here("--no-sessions")

    assert (result.status, result.stderr) == (3, "")
    assert result.line.startswith(
        "LOCKDOCTOR UNKNOWN - could not scan history of earlier runs (The history "
    )
    assert "1 lock, 0 waiters; no history" in result.line
    assert " locks=1;" in result.line


def test_full_disk_is_unknown_and_history_survives(
    checker: Checker, etcd: EtcdServer, small_disk: Path
) -> None:
    hold_without_renewal(etcd.address, checker.prefix, ttl_s=600)
    on_disk = Checker(
        endpoint=checker.endpoint, prefix=checker.prefix, history=small_disk / "history"
    )
    filler = small_disk / "filler"
    first = on_disk.here("--no-sessions")
    with filler.open("wb", buffering=0) as out, contextlib.suppress(OSError):
        while True:
            out.write(b"x" * 1024)
    full = on_disk.here("--no-sessions")
    filler.unlink()
    after = on_disk.here("--no-sessions")

    assert (first.status, full.status, after.status) == (3, 3, 0), full.stdout
    assert "could not scan " in full.line
    assert past_runs(on_disk) == 2


@pytest.mark.go
@pytest.mark.parametrize("step_s", [86_400.0, -86_400.0])
def test_wall_clock_step_neither_ages_a_hold_nor_hides_a_leak(
    checker: Checker, go: GoClient, step_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    if SystemClock().read_anchor().boot_id is None:
        pytest.skip("this system does not name its boots")
    stepped_time = vars(time) | {"time": lambda: time.time() + step_s}
    with go.start("leak", checker.prefix + b"orders", ttl=2) as leak:
        leak.wait_for("locked")
        first = checker.here("--no-sessions")
        # Patch only lockdoctor's clock: gRPC reads the wall clock for its deadlines.
        monkeypatch.setattr("lockdoctor.runtime.clock.time", SimpleNamespace(**stepped_time))
        lenient = checker.here("--no-sessions", "--max-hold=1h")
        strict = eventually(
            lambda: unless_ok(checker.here("--no-sessions", SHORT_MAX_HOLD)), within_s=30
        )

    assert (first.status, lenient.status) == (3, 0), lenient.stdout
    assert strict is not None
    assert re.search(r" leaked: held \d+s\+ ", strict.line)
