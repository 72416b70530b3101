"""Signals and a lost terminal at each step: the outcome is journaled, and the status is 130."""

import contextlib
import fcntl
import os
import pty
import select
import signal
import subprocess
import termios
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from lockdoctor.remediation.prompt import NOTHING_CHANGED
from lockdoctor.runtime.signals import GRACE_S, STOP_SIGNALS
from tests.support.commands.revoke import Operator, Run, finish
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.connections import connected, watchers, writing
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.lock_clients import eventually

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(120)]

WITHIN_S = 40.0
SOON_S = 5.0
"""Much shorter than the time spent resolving a write that got no response."""
PIPE_BYTES = 4096
WAITERS = 50
"""Enough keys for a report that is several times as large as such a pipe."""

each_signal = pytest.mark.parametrize(
    "number",
    [
        pytest.param(number, id=number.name, marks=[pytest.mark.slow] * (number != signal.SIGINT))
        for number in STOP_SIGNALS
    ],
)
"""Used on one step with a terminal and one without: all signals share one shutdown path."""


class Gate:
    """Holds back requests that contain a marker until the gate is opened."""

    def __init__(
        self, relay: Relay, marker: bytes, only_if: Callable[[], bool] = lambda: True
    ) -> None:
        """Install the closed gate on a relay. It lets everything pass until `only_if` is true."""
        self.opened = threading.Event()
        self._reached = threading.Event()
        self._marker = marker
        self._only_if = only_if
        relay.on_request = self._pass

    def wait(self) -> None:
        """Wait until a matching request arrives."""
        assert self._reached.wait(WITHIN_S)

    def _pass(self, request: bytes) -> None:
        if self._marker in request and self._only_if():
            self._reached.set()
            self.opened.wait(WITHIN_S)


@pytest.fixture
def relay(etcd: EtcdServer) -> Iterator[Relay]:
    """A TCP relay between lockdoctor and etcd."""
    with Relay(etcd.address) as relay:
        yield relay


@pytest.fixture
def operator(relay: Relay, tmp_path: Path) -> Operator:
    """An operator who connects through the relay."""
    return Operator(tmp_path, relay.address)


def acquire_locks(server: EtcdServer, prefix: bytes, number: int = 2) -> None:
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


def prefix_flags(prefix: bytes) -> tuple[str | bytes, ...]:
    return ("--prefix", prefix, "--whole-prefix", "--window=0", "--no-history")


def signal_at_gate(
    running: subprocess.Popen[str], gate: Gate, number: signal.Signals, *, times: int = 1
) -> Run:
    """Signal the process while a request is held back. After a single signal, open the gate."""
    gate.wait()
    running.send_signal(number)
    time.sleep(0.3)  # so that the signal is handled before the response
    if times == 1:
        gate.opened.set()
        return finish(running)
    began_at = time.monotonic()
    running.send_signal(number)
    try:
        completed = finish(running)
    finally:
        gate.opened.set()
    assert time.monotonic() - began_at < SOON_S
    return completed


@each_signal
def test_signal_during_scan_window_prints_a_partial_report(
    etcd: EtcdServer, operator: Operator, prefix: bytes, number: signal.Signals
) -> None:
    acquire_locks(etcd, prefix)
    before = watchers(etcd)
    running = operator.start(
        "--prefix", prefix, "--window=1h", "--format=json", "--no-history", command="scan"
    )
    eventually(lambda: watchers(etcd) > before, within_s=WITHIN_S)
    running.send_signal(number)
    completed = finish(running)

    assert (completed.status, completed.stderr) == (130, "")
    assert len(completed.document["locks"]) == 2
    name = "Ctrl-C" if number is signal.SIGINT else number.name
    assert completed.document["run"]["interrupted"] == name


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "words", "says"),
    [
        ("scan", ("--prefix", "{}", "--window=0", "--no-history"), "2 locks"),
        ("check", ("--prefix", "{}"), "LOCKDOCTOR "),
        ("show", ("{}0", "--window=0", "--no-history"), "{}0"),
        ("selfcheck", ("--prefix", "{}"), "not tried: stopped by "),
    ],
)
def test_signal_during_a_read_still_prints_the_report(
    etcd: EtcdServer,
    relay: Relay,
    operator: Operator,
    prefix: bytes,
    command: str,
    words: tuple[str, ...],
    says: str,
) -> None:
    acquire_locks(etcd, prefix)
    gate = Gate(relay, b"KV/Range")
    args = [word.format(prefix.decode()) for word in words]
    completed = signal_at_gate(operator.start(*args, command=command), gate, signal.SIGTERM)

    assert (completed.status, completed.stderr) == (130, "")
    assert says.format(prefix.decode()) in completed.stdout


def start_blocked_report(operator: Operator, *args: str) -> subprocess.Popen[str]:
    """Start a command, and wait until its report has begun to fill a small pipe."""
    running = operator.start(*args[1:], "--format=json", command=args[0])
    assert running.stdout
    fcntl.fcntl(running.stdout, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    assert select.select([running.stdout], [], [], WITHIN_S)[0]
    return running


has_pipe_size = pytest.mark.skipif(not hasattr(fcntl, "F_SETPIPE_SZ"), reason="needs Linux")


@has_pipe_size
@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize(
    "words",
    [
        ("scan", "{}", "--window=0"),
        pytest.param(("list", "{}"), marks=pytest.mark.slow),
        pytest.param(("show", "{}0", "--window=0"), marks=pytest.mark.slow),
        pytest.param(("check", "{}"), marks=pytest.mark.slow),
    ],
    ids=lambda words: words[0],
)
def test_signal_does_not_cut_a_report_that_is_being_written(
    etcd: EtcdServer,
    operator: Operator,
    prefix: bytes,
    words: tuple[str, ...],
    unbuffered: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PYTHONUNBUFFERED", unbuffered)
    for _ in range(WAITERS):
        acquire_locks(etcd, prefix, 1)
    running = start_blocked_report(operator, *(word.format(prefix.decode()) for word in words))
    running.terminate()
    time.sleep(0.3)  # so that the signal is handled while the write is blocked
    completed = finish(running)

    assert (completed.status, completed.stderr) == (130, "")
    assert len(completed.document["locks"]) == 1
    assert len(completed.stdout) > 2 * PIPE_BYTES


@has_pipe_size
@pytest.mark.slow
def test_one_signal_ends_a_report_that_nobody_reads(
    etcd: EtcdServer, operator: Operator, prefix: bytes
) -> None:
    acquire_locks(etcd, prefix, WAITERS)
    running = start_blocked_report(operator, "scan", prefix.decode(), "--window=0")
    running.terminate()
    try:
        running.wait(GRACE_S + SOON_S)
    finally:
        completed = finish(running)

    assert (completed.status, completed.stderr) == (130, "")


@pytest.mark.slow
def test_signal_while_planning_reports_etcd_unchanged(
    etcd: EtcdServer, relay: Relay, operator: Operator, prefix: bytes
) -> None:
    acquire_locks(etcd, prefix)
    gate = Gate(relay, b"KV/Range")
    completed = signal_at_gate(operator.start(*prefix_flags(prefix), "--yes"), gate, signal.SIGHUP)

    assert (completed.status, completed.stdout) == (130, "")
    assert completed.stderr == "lockdoctor: Interrupted while planning. etcd was not changed.\n"
    assert (held(etcd, prefix), operator.lines) == (2, [])


ANY_REQUEST = b""
WRITES = [
    ("revoke", b"KV/Txn"),
    ("revoke", b"Lease/LeaseRevoke"),
    ("release", b"KV/Txn"),
    ("quarantine", b"Lease/LeaseGrant"),
    ("quarantine", b"KV/Txn"),
]


@pytest.mark.parametrize(("how", "marker"), [("revoke", ANY_REQUEST), *WRITES])
def test_signal_during_a_write_finishes_only_the_current_target(
    etcd: EtcdServer,
    relay: Relay,
    operator: Operator,
    prefix: bytes,
    how: str,
    marker: bytes,
) -> None:
    acquire_locks(etcd, prefix)
    gate = Gate(relay, marker, lambda: operator.has_journaled)
    running = operator.start("--format=json", *prefix_flags(prefix), "--yes", f"--how={how}")
    completed = signal_at_gate(running, gate, signal.SIGHUP)

    assert completed.status == 130
    assert [target["result"] for target in completed.targets] == ["done"]
    assert completed.document["treatment"]["untouched"] == 1
    assert [line.get("result") for line in operator.lines] == [None, "done"]


@pytest.mark.parametrize(("how", "marker"), WRITES)
def test_second_signal_during_a_write_journals_unknown_outcome(
    etcd: EtcdServer,
    relay: Relay,
    operator: Operator,
    prefix: bytes,
    how: str,
    marker: bytes,
) -> None:
    acquire_locks(etcd, prefix)
    gate = Gate(relay, marker)
    running = operator.start("--format=json", *prefix_flags(prefix), "--yes", f"--how={how}")
    completed = signal_at_gate(running, gate, signal.SIGINT, times=2)

    assert completed.status == 130
    assert [target["result"] for target in completed.targets] == ["unknown"]
    assert [line.get("result") for line in operator.lines] == [None, "unknown"]


def test_second_signal_before_a_write_exits_and_points_to_the_journal(
    etcd: EtcdServer, relay: Relay, operator: Operator, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix)
    plan = tmp_path / "plan.json"
    assert operator.here(*prefix_flags(prefix), "--plan", str(plan)).status == 0
    gate = Gate(relay, b"Maintenance/Status")
    running = operator.start("--from-plan", str(plan), "--yes")
    completed = signal_at_gate(running, gate, signal.SIGINT, times=2)

    assert completed.status == 130
    assert "To see what was changed: `lockdoctor journal`" in completed.stderr
    assert (operator.lines, held(etcd, prefix)) == ([], 2)


def test_signal_between_targets_skips_the_pause_and_the_rest(
    etcd: EtcdServer, operator: Operator, prefix: bytes
) -> None:
    acquire_locks(etcd, prefix, 3)
    running = operator.start("--format=json", *prefix_flags(prefix), "--yes", "--pause=1m")
    assert running.stderr is not None
    assert "1 of 3" in running.stderr.readline()
    running.send_signal(signal.SIGTERM)
    completed = finish(running)

    assert completed.status == 130
    assert [target["result"] for target in completed.targets] == ["done"]
    assert (held(etcd, prefix), len(operator.lines)) == (2, 2)


@pytest.mark.slow
def test_signal_during_verify_reports_completed_targets(
    etcd: EtcdServer, operator: Operator, prefix: bytes
) -> None:
    acquire_locks(etcd, prefix)
    running = operator.start(
        "--format=json", *prefix_flags(prefix), "--yes", "--pause=0s", "--verify=1h"
    )
    eventually(lambda: len(operator.lines) == 4, within_s=60)  # an intent and an outcome for each
    running.send_signal(signal.SIGINT)
    completed = finish(running)

    assert completed.status == 130
    assert [target["result"] for target in completed.targets] == ["done", "done"]


def quarantined(operator: Operator, prefix: bytes) -> str:
    """Quarantine a lock and return the journal entry ID."""
    done = operator.revoke(
        *prefix_flags(prefix), "--yes", "--how=quarantine", "--quarantine-for=10m"
    )
    assert done.status == 0
    return str(done.targets[0]["entry"])


@pytest.mark.parametrize("times", [1, 2])
def test_signal_during_undo_journals_its_outcome(
    etcd: EtcdServer,
    relay: Relay,
    operator: Operator,
    prefix: bytes,
    times: int,
) -> None:
    acquire_locks(etcd, prefix, 1)
    entry = quarantined(operator, prefix)
    gate = Gate(relay, b"KV/Txn")
    running = operator.start("--format=json", "--undo", entry)
    completed = signal_at_gate(running, gate, signal.SIGINT, times=times)

    result = "done" if times == 1 else "unknown"
    assert (completed.status, completed.document["result"]) == (130, result)
    assert [line.get("result") for line in operator.lines][2:] == [None, result]


def test_signal_before_undo_writes_fails_without_a_journal_entry(
    etcd: EtcdServer, relay: Relay, operator: Operator, prefix: bytes
) -> None:
    acquire_locks(etcd, prefix, 1)
    entry = quarantined(operator, prefix)
    gate = Gate(relay, b"KV/Range")
    completed = signal_at_gate(
        operator.start("--format=json", "--undo", entry), gate, signal.SIGHUP
    )

    assert (completed.status, completed.document["result"]) == (130, "failed")
    assert len(operator.lines) == 2


@pytest.mark.parametrize("times", [1, 2])
def test_signal_during_restore_skips_the_remaining_key(
    etcd: EtcdServer,
    relay: Relay,
    operator: Operator,
    prefix: bytes,
    times: int,
) -> None:

    async def write() -> str:
        async with writing(etcd.address) as writer:
            lease = await writer.grant(600)
            await writer.put(b"%s0/%x" % (prefix, lease), lease_id=lease)
            await writer.put(prefix + b"config", b"value", lease)
        return f"{lease:x}"

    flags = (*prefix_flags(prefix)[:2], "--window=0", "--how=revoke", *FORCED)
    done = operator.revoke(run(write()), *flags)
    assert done.status == 0
    entry = done.targets[0]["entry"]
    gate = Gate(relay, b"KV/Txn")
    running = operator.start(entry, "--yes", command="journal restore")
    completed = signal_at_gate(running, gate, signal.SIGTERM, times=times)

    assert completed.status == 130
    assert f"Restored {2 - times} of 2 keys" in completed.stdout
    written = [line.get("result") for line in operator.lines[2:]]
    assert written == [None, "partly" if times == 1 else "unknown"]


FORCED = ("--force", "--yes", "--no-history")


def run_on_terminal(
    words: Sequence[str | bytes],
    until: bytes,
    action: Callable[[subprocess.Popen[bytes], int], object],
    state: Path,
    stdout: int | None = None,
) -> tuple[int, bytes]:
    """Run on a pty and call `action` once `until` appears. Return the status and the screen."""
    controller, terminal = pty.openpty()
    # A new session gets the terminal that it opens first. A `preexec_fn` would run gRPC's fork
    # handlers in the child, which is not safe while this process has gRPC threads.
    running = subprocess.Popen(
        ["sh", "-c", f'exec "$0" "$@" <>{os.ttyname(terminal)}', *PROGRAM, *words],
        stdout=terminal if stdout is None else stdout,
        stderr=terminal,
        env=os.environ | {"XDG_STATE_HOME": str(state), "COLUMNS": "100", "TERM": "xterm"},
        start_new_session=True,
    )
    os.close(terminal)
    screen, is_done, deadline = b"", False, time.monotonic() + WITHIN_S
    try:
        while running.poll() is None and time.monotonic() < deadline:
            if not is_done and until in screen:
                action(running, controller)
                is_done = True
            try:
                if select.select([controller], [], [], 0.1)[0]:
                    screen += os.read(controller, 65536)
            except OSError:  # one end of the pty is closed
                time.sleep(0.05)
        with contextlib.suppress(OSError):  # drain the remaining output
            while select.select([controller], [], [], 0.1)[0]:
                screen += os.read(controller, 65536)
        return running.wait(WITHIN_S), screen
    finally:
        running.kill()
        running.wait()


def send(number: signal.Signals) -> Callable[[subprocess.Popen[bytes], int], object]:
    return lambda running, _: running.send_signal(number)


@each_signal
def test_signal_at_revoke_prompt_changes_nothing(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path, number: signal.Signals
) -> None:
    acquire_locks(etcd, prefix, 1)
    words = ["revoke", "--endpoints", etcd.endpoint, *prefix_flags(prefix)]
    status, screen = run_on_terminal(words, b" to confirm: ", send(number), tmp_path)

    assert (status, held(etcd, prefix)) == (130, 1)
    assert f"Interrupted. {NOTHING_CHANGED}".encode() in screen
    assert b"Traceback" not in screen


@pytest.mark.slow
def test_signal_at_restore_prompt_changes_nothing(
    etcd: EtcdServer, operator: Operator, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix, 1)
    entry = operator.revoke(*prefix_flags(prefix), "--yes").targets[0]["entry"]
    where = ("--endpoints", etcd.endpoint, "--journal", str(operator.journal))
    words = ["journal", "restore", entry, *where]
    status, screen = run_on_terminal(words, b" to restore ", send(signal.SIGINT), tmp_path)

    assert (status, held(etcd, prefix)) == (130, 0)
    assert NOTHING_CHANGED.encode() in screen


@pytest.mark.slow
def test_signal_at_password_prompt_restores_terminal_echo(etcd: EtcdServer, tmp_path: Path) -> None:
    echoes: list[bool] = []

    def action(running: subprocess.Popen[bytes], controller: int) -> None:
        eventually(lambda: not termios.tcgetattr(controller)[3] & termios.ECHO, within_s=5)
        running.send_signal(signal.SIGINT)
        running.wait(WITHIN_S)
        echoes.append(bool(termios.tcgetattr(controller)[3] & termios.ECHO))

    words = ["scan", "--endpoints", etcd.endpoint, "--user", "ops", "--prefix", "/l/"]
    status, screen = run_on_terminal(words, b"Password for", action, tmp_path)

    assert (status, echoes) == (130, [True])
    assert b"Traceback" not in screen


def hang_up(_: subprocess.Popen[bytes], controller: int) -> None:
    """Close the terminal, as a dropped SSH session does: the kernel sends SIGHUP."""
    os.close(controller)


@pytest.mark.slow
def test_hangup_during_scan_still_writes_the_redirected_report(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix)
    report = tmp_path / "report.json"
    words = ("scan", "--endpoints", etcd.endpoint, "--prefix", prefix, "--window=1h")
    with report.open("wb") as out:
        status, _ = run_on_terminal(
            (*words, "--format=json"), b"of about", hang_up, tmp_path, stdout=out.fileno()
        )

    assert status == 130
    assert b'"interrupted": "SIGHUP"' in report.read_bytes()


def test_hangup_during_revoke_journals_the_outcome(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    acquire_locks(etcd, prefix, 3)
    words = ["revoke", "--endpoints", etcd.endpoint, *prefix_flags(prefix), "--yes", "--pause=1m"]
    status, _ = run_on_terminal(words, b"(journal entry ", hang_up, tmp_path)

    lines = (tmp_path / "lockdoctor" / "journal.jsonl").read_text(encoding="utf-8").splitlines()
    assert (status, held(etcd, prefix), len(lines)) == (130, 2, 2)
    assert '"done"' in lines[1]


@pytest.mark.slow
def test_sighup_is_ignored_under_nohup(etcd: EtcdServer, operator: Operator, prefix: bytes) -> None:
    acquire_locks(etcd, prefix)
    before = watchers(etcd)
    handler = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # which is inherited
    try:
        running = operator.start(
            "--prefix", prefix, "--window=3s", "--format=json", "--no-history", command="scan"
        )
    finally:
        signal.signal(signal.SIGHUP, handler)
    eventually(lambda: watchers(etcd) > before, within_s=WITHIN_S)
    running.send_signal(signal.SIGHUP)
    completed = finish(running)

    assert completed.status in {0, 1, 3}  # so short a scan may not classify the lock
    assert completed.document["run"]["interrupted"] is None
