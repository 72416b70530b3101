"""The confirmation prompt of `lockdoctor revoke`, and Ctrl-C during a remediation."""

import os
import pty
import re
import select
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.support.commands.revoke import Operator, finish
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.connections import connected, watchers, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.lock_clients import GoClient, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(120)]

WITHIN_S = 40.0


@pytest.fixture
def etcd(new_etcd: EtcdServer) -> EtcdServer:
    """These tests expect the lease to be revoked, which takes a replay of the whole history."""
    return new_etcd


def acquire_locks(server: EtcdServer, prefix: bytes, number: int) -> None:
    """Acquire some locks, each with its own lease."""

    async def write() -> None:
        async with writing(server.address) as writer:
            for n in range(number):
                lease = await writer.grant(600)
                await writer.put(b"%s%d/%x" % (prefix, n, lease), lease_id=lease)

    run(write())


def held(server: EtcdServer, prefix: bytes) -> int:
    """Count the locks that are held."""

    async def read() -> int:
        async with connected(server.endpoint) as cluster:
            return len((await cluster.keys(prefix)).keys)

    return run(read())


def revoke_on_terminal(
    server: EtcdServer,
    prefix: bytes,
    answer: bytes,
    state: Path,
    *,
    typed_ahead: bytes = b"",
    args: tuple | None = None,
    before_answer=lambda: None,
) -> tuple[int, str]:
    """Run on a terminal, answer each question with one line, and return status and screen."""
    if args is None:
        args = (b"--prefix", prefix, "--whole-prefix", "--window=0")
    controller, terminal = pty.openpty()
    running = subprocess.Popen(
        [*PROGRAM, "revoke", "--endpoints", server.endpoint, *args],
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        env=os.environ | {"XDG_STATE_HOME": str(state), "COLUMNS": "80", "TERM": "xterm"},
        start_new_session=True,
    )
    os.close(terminal)
    os.write(controller, typed_ahead)
    screen, asked, deadline = b"", 0, time.monotonic() + WITHIN_S
    try:
        while time.monotonic() < deadline:
            if select.select([controller], [], [], 0.1)[0]:
                try:
                    read = os.read(controller, 65536)
                except OSError:  # on Linux, a read fails once the other end of the pty is closed
                    break
                if not read:
                    break
                screen += read
            if screen.count(b" to confirm: ") > asked:
                before_answer()
                os.write(controller, answer.splitlines(keepends=True)[asked])
                asked += 1
        return running.wait(WITHIN_S), screen.decode()
    finally:
        running.kill()
        running.wait()
        os.close(controller)


def test_answering_y_changes_nothing(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> None:
    acquire_locks(etcd, prefix, 2)
    status, screen = revoke_on_terminal(etcd, prefix, b"y\n\n", tmp_path)

    assert (status, held(etcd, prefix)) == (1, 2)
    assert "or type 2 to confirm: \r\nNothing was changed." in screen
    assert not (tmp_path / "lockdoctor" / "journal.jsonl").exists()


def test_typing_the_target_count_executes_the_plan(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix, 2)
    status, screen = revoke_on_terminal(etcd, prefix, b"2\n", tmp_path)

    assert (status, held(etcd, prefix)) == (0, 0)
    plain = re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", screen)
    assert "2 targets: 2 done." in plain
    assert all(len(line) <= 80 or "lockdoctor scan" in line for line in plain.splitlines())


@pytest.mark.go
def test_revoke_without_arguments_offers_each_suspect_of_the_last_scan(
    go: GoClient, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    operator = Operator(tmp_path, etcd.endpoint)
    first, second = prefix + b"a", prefix + b"b"
    with go.start("leak", first, ttl=2) as one:
        one.wait_for("locked")
        with go.start("leak", second, ttl=2) as other:
            other.wait_for("locked")
            assert operator.here("--dry-run").status == 2  # no scan yet, and no config
            assert operator.here(b"--prefix", prefix, "--no-sessions", command="scan").status == 1
            operator.here("--window=0", "--all-keys", command="check")

            assert operator.here("--yes").status == 2  # a script never follows the history
            dry_run = operator.here("--dry-run")
            status, screen = revoke_on_terminal(
                etcd, prefix, b"\n" + second + b"\n", tmp_path, args=()
            )
            other.wait_for("ended")

            assert (status, held(etcd, first), held(etcd, second)) == (0, 1, 0)
    assert (dry_run.status, dry_run.stdout.count(" suspect ")) == (0, 2)
    assert "[1/2] Revoke" in screen


@pytest.mark.slow
def test_input_typed_before_the_prompt_is_discarded(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix, 2)
    status, screen = revoke_on_terminal(etcd, prefix, b"n\n", tmp_path, typed_ahead=b"2\n")

    assert (status, held(etcd, prefix)) == (1, 2)
    assert "Nothing was changed." in screen


@pytest.mark.slow
def test_etcd_that_hangs_after_the_prompt_is_reported_as_unchanged(
    etcd_binary: Path, tmp_path: Path
) -> None:
    args = ("--prefix", "/l/", "--whole-prefix", "--window=0", "--dial-timeout=2s")
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        acquire_locks(server, b"/l/", 2)
        status, screen = revoke_on_terminal(
            server, b"/l/", b"2\n", tmp_path, args=args, before_answer=server.freeze
        )
        server.thaw()

        assert (status, held(server, b"/l/")) == (3, 2)
    error = " ".join(screen.rpartition("to confirm")[2].split())
    assert "stopped responding" in error
    assert error.endswith("network. Nothing was changed.")
    assert "--endpoints" not in error


@pytest.mark.slow
def test_ctrl_d_at_the_prompt_changes_nothing(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix, 1)
    status, screen = revoke_on_terminal(etcd, prefix, b"\x04", tmp_path)

    assert (status, held(etcd, prefix)) == (1, 1)
    assert "Traceback" not in screen


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_while_planning_reports_etcd_unchanged(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path, number: signal.Signals
) -> None:
    acquire_locks(etcd, prefix, 1)
    before = watchers(etcd)
    operator = Operator(tmp_path, etcd.endpoint)
    running = operator.start("--prefix", prefix, "--whole-prefix", "--window=1h", "--yes")
    eventually(lambda: watchers(etcd) > before, within_s=WITHIN_S)
    running.send_signal(number)
    result = finish(running)

    assert (result.status, result.stdout) == (130, "")
    assert result.stderr == "lockdoctor: Interrupted while planning. etcd was not changed.\n"
    assert (held(etcd, prefix), operator.lines) == (1, [])


def test_ctrl_c_after_first_target_leaves_the_rest_untouched(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix, 3)
    operator = Operator(tmp_path, etcd.endpoint)
    running = operator.start(
        "--format=json", "--prefix", prefix, "--whole-prefix", "--window=0", "--yes", "--pause=1m"
    )
    assert running.stderr is not None
    assert "1 of 3" in running.stderr.readline()
    running.send_signal(signal.SIGINT)
    result = finish(running)

    assert result.status == 130
    assert [target["result"] for target in result.targets] == ["done"]
    assert result.document["treatment"]["stopped"] == "Ctrl-C"
    assert result.document["treatment"]["untouched"] == 2
    assert held(etcd, prefix) == 2
    assert [line["line"] for line in operator.lines] == ["intent", "outcome"]
