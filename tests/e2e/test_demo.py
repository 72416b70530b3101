"""`lockdoctor demo` as a subprocess: its output and its cleanup."""

import os
import re
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import final

import pytest

from tests.support.lock_clients import eventually
from tests.support.paths import ROOT
from tests.support.terminal import ForegroundProcess

PROGRAM = (sys.executable, "-m", "lockdoctor")

USER_ENVIRON = {
    "ETCDCTL_ENDPOINTS": "127.0.0.1:1",
    "ETCDCTL_CACERT": "/no/such/file",
    "ETCDCTL_USER": "somebody:secret",
}
USER_CONFIG = '[prefix."/my-lock/"]\nkind = "ignore"\n'

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(240)]
needs_etcd = pytest.mark.usefixtures("etcd_binary")


@final
class Demo:
    """A demo subprocess with its own temporary directory."""

    def __init__(self, directory: Path, *argv: str, **environ: str) -> None:
        """Start the demo."""
        self.temporary = directory / "tmp"
        self.temporary.mkdir()
        self._out, self._err = directory / "out", directory / "err"
        variables = {"TMPDIR": str(self.temporary), "PYTHONPATH": str(ROOT), "COLUMNS": "120"}
        with self._out.open("w") as out, self._err.open("w") as err:
            self._process = subprocess.Popen(
                [*PROGRAM, "demo", *argv],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                env=os.environ | variables | environ,
                cwd=directory,
            )

    @property
    def report(self) -> str:
        """The demo's stdout so far."""
        return self._out.read_text()

    @property
    def stderr(self) -> str:
        """The demo's stderr so far."""
        return self._err.read_text()

    def stderr_contains(self, text: str) -> bool:
        """Return whether stderr contains this text. Fails if the demo has exited."""
        assert self._process.poll() is None, self.stderr
        return text in self.stderr

    def address(self) -> str:
        """Wait until the demo prints the address of its etcd, and return it."""
        match = eventually(lambda: re.search(r"127\.0\.0\.1:\d+", self.stderr), within_s=60)
        return match[0] if match else ""

    def wait_for_scan(self) -> None:
        """Wait until the demo's first scan samples leases."""
        eventually(lambda: self.stderr_contains("$ lockdoctor scan"), within_s=120)
        before = self._lookups()
        eventually(lambda: self._lookups() > before, within_s=120)

    def _lookups(self) -> int:
        """Count LeaseTimeToLive requests. Only scans send them; the demo's clients do not."""
        with urllib.request.urlopen(f"http://{self.address()}/metrics") as response:
            metrics = response.read().decode()
        started = re.search(r"grpc_server_started_total.*LeaseTimeToLive.* (\d+)", metrics)
        return int(started[1]) if started else 0

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the demo process only, not to its children."""
        self._process.send_signal(number)

    def end(self) -> int:
        """Wait for the demo to exit, and return its status."""
        return self._process.wait(200)

    def leftovers(self) -> list[str]:
        """Return the remaining temporary files and the processes that use them."""
        running = subprocess.run(
            ["ps", "-eo", "args"], capture_output=True, text=True, check=True
        ).stdout
        processes = [line for line in running.splitlines() if str(self.temporary) in line]
        return processes + [path.name for path in self.temporary.iterdir()]

    def clear(self) -> None:
        """Stop the demo if a failed test left it running."""
        if self._process.poll() is None:
            self._process.terminate()
            self._process.wait(30)


@pytest.fixture(scope="module")
def finished_demo(etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Demo]:
    """A completed demo, run by a user who has their own etcd settings and config file."""
    directory = tmp_path_factory.mktemp("demo")
    (directory / "lockdoctor.toml").write_text(USER_CONFIG)
    variables = USER_ENVIRON | {
        "LOCKDOCTOR_HISTORY": str(directory / "history"),
        "XDG_STATE_HOME": str(directory / "state"),
    }
    demo = Demo(directory, LOCKDOCTOR_ETCD=str(etcd_binary), **variables)
    demo.end()
    yield demo
    demo.clear()


def test_demo_exits_0_and_cleans_up(finished_demo: Demo) -> None:
    assert finished_demo.end() == 0, finished_demo.stderr
    assert finished_demo.leftovers() == []


def test_demo_does_not_write_to_the_users_history(finished_demo: Demo) -> None:
    directory = finished_demo.temporary.parent

    assert not (directory / "history").exists()
    assert not (directory / "state").exists()


def test_demo_prints_each_command_that_it_runs(finished_demo: Demo) -> None:
    typed = re.findall(r"^\$ lockdoctor (.*)", finished_demo.stderr, re.MULTILINE)

    assert typed[0] == "scan --prefix /my-lock/"
    assert [line.split()[0] for line in typed] == ["scan", "scan", "revoke", "scan"]


def test_demo_goes_from_suspected_leak_to_confirmed_fix(finished_demo: Demo) -> None:
    lines = iter(finished_demo.report.splitlines())
    for pattern in (
        r"/my-lock/ +suspect ",
        r"WARNING +/my-lock/ was never released",
        r"/my-lock/ +blocking ",
        r".*ession leak: \d+ keyless leases \(\+",
        r"Revoked lease ",
        r"STILL BLOCKING",
        r"/my-lock/ +active ",
        r"RESOLVED .*",
    ):
        assert any(re.match(pattern, line) for line in lines), (pattern, finished_demo.report)


def test_healthy_demo_locks_are_never_findings(finished_demo: Demo) -> None:
    statuses = re.findall(r"^/my-lock/(\w+) +(\S+)", finished_demo.report, re.MULTILINE)

    assert set(statuses) == {("invoices", "active"), ("leader", "leader")}


def test_demo_prints_its_etcd_address_and_a_command_to_try_next(finished_demo: Demo) -> None:
    assert "127.0.0.1:" in finished_demo.stderr
    assert "lockdoctor scan --endpoints HOST:2379 /your/locks/" in finished_demo.stderr
    assert max(map(len, finished_demo.stderr.splitlines())) <= 80


def test_demo_prints_no_traceback(finished_demo: Demo) -> None:
    assert "Traceback" not in finished_demo.stderr
    assert "Exception" not in finished_demo.stderr


@needs_etcd
def test_sigterm_during_scan_prints_a_report_and_cleans_up(tmp_path: Path) -> None:
    demo = Demo(tmp_path)
    demo.wait_for_scan()

    demo.send(signal.SIGTERM)

    assert demo.end() == 130, demo.stderr
    assert re.search(r"^/my-lock/ ", demo.report, re.MULTILINE)
    assert demo.leftovers() == []


@needs_etcd
def test_second_signal_still_cleans_up(tmp_path: Path) -> None:
    demo = Demo(tmp_path)
    demo.wait_for_scan()

    demo.send(signal.SIGTERM)
    demo.send(signal.SIGTERM)

    assert demo.end() == 130, demo.stderr
    assert demo.leftovers() == []


@needs_etcd
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_during_startup_cleans_up(tmp_path: Path, number: signal.Signals) -> None:
    demo = Demo(tmp_path)
    eventually(lambda: list(demo.temporary.iterdir()), within_s=60)

    demo.send(number)

    assert demo.end() == 130, demo.stderr
    assert demo.leftovers() == []


@needs_etcd
def test_keep_leaves_etcd_running_until_ctrl_c(tmp_path: Path) -> None:
    demo = Demo(tmp_path, "--keep")
    eventually(lambda: demo.stderr_contains("until Ctrl-C"), within_s=150)
    scan = subprocess.run(
        [*PROGRAM, "scan", "--prefix", "/my-lock/", "--window", "0", "-o", "csv"],
        env=os.environ | {"ETCDCTL_ENDPOINTS": demo.address(), "PYTHONPATH": str(ROOT)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    demo.send(signal.SIGINT)

    assert "\n/my-lock/," in scan.stdout, scan.stderr
    assert f"export ETCDCTL_ENDPOINTS={demo.address()}" in demo.stderr
    assert demo.end() == 0, demo.stderr
    assert demo.leftovers() == []


@needs_etcd
def test_ctrl_c_on_a_terminal_prints_a_partial_report(tmp_path: Path) -> None:
    """The terminal sends SIGINT to both the demo and its scan subprocess."""
    variables = {"TMPDIR": str(tmp_path), "PYTHONPATH": str(ROOT), "XDG_STATE_HOME": str(tmp_path)}
    with ForegroundProcess([*PROGRAM, "demo"], environ=variables) as demo:
        demo.wait_for("WAITERS", within_s=120)

        demo.type(b"\x03")

        report = demo.read_to_end(within_s=60)
        assert demo.process.wait() == 130
    assert "The scan is incomplete" in report
    assert list(tmp_path.iterdir()) == []


@needs_etcd
def test_terminal_waits_for_enter_between_steps(tmp_path: Path) -> None:
    variables = {"TMPDIR": str(tmp_path), "PYTHONPATH": str(ROOT), "XDG_STATE_HOME": str(tmp_path)}
    with ForegroundProcess([*PROGRAM, "demo"], environ=variables) as demo:
        demo.wait_for("Press Enter for the next step.", within_s=120)
        demo.type(b"\n")
        demo.wait_for("2. Requests arrive.")
        demo.wait_for("Press Enter for the next step.", within_s=120)

        demo.type(b"\x03")

        assert "3. Force-release" not in demo.read_to_end(within_s=60)
        assert demo.process.wait() == 130
    assert list(tmp_path.iterdir()) == []


def test_missing_etcd_binary_exits_3_with_one_line(tmp_path: Path) -> None:
    demo = Demo(tmp_path, LOCKDOCTOR_ETCD=str(tmp_path / "no-etcd"))

    assert demo.end() == 3
    assert demo.stderr.startswith("lockdoctor: ")
    assert demo.stderr.count("\n") == 1
    assert demo.leftovers() == []
