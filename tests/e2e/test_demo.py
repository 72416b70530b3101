"""`lockdoctor demo` from the outside: what it shows, and that nothing of it is left behind."""

from __future__ import annotations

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
from tests.support.terminal import InFront

PROGRAM = (sys.executable, "-m", "lockdoctor")

THE_PERSONS_OWN = {
    "ETCDCTL_ENDPOINTS": "127.0.0.1:1",
    "ETCDCTL_CACERT": "/no/such/file",
    "ETCDCTL_USER": "somebody:secret",
}
THE_PERSONS_FILE = '[prefix."/my-lock/"]\nkind = "ignore"\n'

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(240)]
needs_etcd = pytest.mark.usefixtures("etcd_binary")


@final
class Demo:
    """A demo in a process of its own, with its own folder for what is temporary."""

    def __init__(self, folder: Path, *argv: str, **environ: str) -> None:
        """Start it."""
        self.temporary = folder / "tmp"
        self.temporary.mkdir()
        self._out, self._err = folder / "out", folder / "err"
        own = {"TMPDIR": str(self.temporary), "PYTHONPATH": str(ROOT), "COLUMNS": "120"}
        with self._out.open("w") as out, self._err.open("w") as err:
            self._process = subprocess.Popen(
                [*PROGRAM, "demo", *argv],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                env=os.environ | own | environ,
                cwd=folder,
            )

    @property
    def report(self) -> str:
        """What it has printed on standard output."""
        return self._out.read_text()

    @property
    def talk(self) -> str:
        """What it has printed on standard error."""
        return self._err.read_text()

    def says(self, text: str) -> bool:
        """Whether it has said this on standard error; it must be running still."""
        assert self._process.poll() is None, self.talk
        return text in self.talk

    def address(self) -> str:
        """Host and port of its etcd, once it has named it."""
        found = eventually(lambda: re.search(r"127\.0\.0\.1:\d+", self.talk), within_s=60)
        return found[0] if found else ""

    def wait_for_scan(self) -> None:
        """Wait until its first scan reads leases."""
        eventually(lambda: self.says("$ lockdoctor scan"), within_s=120)
        before = self._lookups()
        eventually(lambda: self._lookups() > before, within_s=120)

    def _lookups(self) -> int:
        """Return how many leases its etcd was asked about; the demo's own clients ask for none."""
        with urllib.request.urlopen(f"http://{self.address()}/metrics") as page:
            metrics = page.read().decode()
        started = re.search(r"grpc_server_started_total.*LeaseTimeToLive.* (\d+)", metrics)
        return int(started[1]) if started else 0

    def send(self, number: signal.Signals) -> None:
        """Send a signal to it alone."""
        self._process.send_signal(number)

    def end(self) -> int:
        """Wait for its end."""
        return self._process.wait(200)

    def left_behind(self) -> list[str]:
        """Temporary files, and processes that work on them."""
        running = subprocess.run(
            ["ps", "-eo", "args"], capture_output=True, text=True, check=True
        ).stdout
        processes = [line for line in running.splitlines() if str(self.temporary) in line]
        return processes + [path.name for path in self.temporary.iterdir()]

    def clear(self) -> None:
        """End it, where a test has failed before it ended."""
        if self._process.poll() is None:
            self._process.terminate()
            self._process.wait(30)


@pytest.fixture(scope="module")
def shown(etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Demo]:
    """A demo that has run to its end, started by a person with settings of their own."""
    folder = tmp_path_factory.mktemp("demo")
    (folder / "lockdoctor.toml").write_text(THE_PERSONS_FILE)
    own = THE_PERSONS_OWN | {
        "LOCKDOCTOR_HISTORY": str(folder / "history"),
        "XDG_STATE_HOME": str(folder / "state"),
    }
    demo = Demo(folder, LOCKDOCTOR_ETCD=str(etcd_binary), **own)
    demo.end()
    yield demo
    demo.clear()


def test_it_ends_well_and_leaves_nothing(shown: Demo) -> None:
    """A demo that finds its leaks is a success: status 0, no process, no folder."""
    assert shown.end() == 0, shown.talk
    assert shown.left_behind() == []


def test_it_leaves_the_persons_history_alone(shown: Demo) -> None:
    """What is made up for show is not remembered for anything real."""
    folder = shown.temporary.parent

    assert not (folder / "history").exists()
    assert not (folder / "state").exists()


def test_it_shows_each_command_before_its_output(shown: Demo) -> None:
    typed = re.findall(r"^\$ lockdoctor (.*)", shown.talk, re.MULTILINE)

    assert typed[0] == "scan --prefix /my-lock/"
    assert [line.split()[0] for line in typed] == ["scan", "scan", "revoke", "scan"]


def test_it_goes_from_the_reference_leak_to_the_confirmed_fix(shown: Demo) -> None:
    lines = iter(shown.report.splitlines())
    for pattern in (
        r"/my-lock/ +suspect ",
        r"WARNING +/my-lock/ was never released",
        r"/my-lock/ +blocking ",
        r".*ession leak: \d+ keyless leases \(\+",
        r"Revoked lease ",
        r"STILL BLOCKING",
        r"/my-lock/ +active ",
        r"FIXED +Resolved since the last scan",
    ):
        assert any(re.match(pattern, line) for line in lines), (pattern, shown.report)


def test_its_healthy_locks_are_never_findings(shown: Demo) -> None:
    statuses = re.findall(r"^/my-lock/(\w+) +(\S+)", shown.report, re.MULTILINE)

    assert set(statuses) == {("invoices", "active"), ("leader", "leader")}


def test_it_says_what_it_does(shown: Demo) -> None:
    """Where the etcd is, and the command for the user's own etcd."""
    assert "127.0.0.1:" in shown.talk
    assert "lockdoctor scan --endpoints HOST:2379 /your/locks/" in shown.talk
    assert max(map(len, shown.talk.splitlines())) <= 80


def test_nothing_goes_wrong_in_the_background(shown: Demo) -> None:
    """No thread and no gRPC channel complains while all is cleared away."""
    assert "Traceback" not in shown.talk
    assert "Exception" not in shown.talk


@needs_etcd
def test_an_interrupted_scan_reports_and_leaves_nothing(tmp_path: Path) -> None:
    """SIGTERM in the middle: what was seen is reported, all is cleaned up, status 130."""
    demo = Demo(tmp_path)
    demo.wait_for_scan()

    demo.send(signal.SIGTERM)

    assert demo.end() == 130, demo.talk
    assert re.search(r"^/my-lock/ ", demo.report, re.MULTILINE)
    assert demo.left_behind() == []


@needs_etcd
def test_the_impatient_leave_nothing_either(tmp_path: Path) -> None:
    """A second signal, which cuts the summing up short, leaves nothing behind."""
    demo = Demo(tmp_path)
    demo.wait_for_scan()

    demo.send(signal.SIGTERM)
    demo.send(signal.SIGTERM)

    assert demo.end() == 130, demo.talk
    assert demo.left_behind() == []


@needs_etcd
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_start_leaves_nothing(tmp_path: Path, number: signal.Signals) -> None:
    """A signal before the scan ends the demo as well, and all is cleaned up."""
    demo = Demo(tmp_path)
    eventually(lambda: list(demo.temporary.iterdir()), within_s=60)

    demo.send(number)

    assert demo.end() == 130, demo.talk
    assert demo.left_behind() == []


@needs_etcd
def test_what_is_kept_can_be_scanned_until_ctrl_c(tmp_path: Path) -> None:
    """With --keep etcd and its leaks are there after the report; Ctrl-C ends them, status 0."""
    demo = Demo(tmp_path, "--keep")
    eventually(lambda: demo.says("until Ctrl-C"), within_s=150)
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
    assert f"export ETCDCTL_ENDPOINTS={demo.address()}" in demo.talk
    assert demo.end() == 0, demo.talk
    assert demo.left_behind() == []


@needs_etcd
def test_ctrl_c_on_its_terminal_gives_a_report(tmp_path: Path) -> None:
    """The terminal sends it to the demo and to its scan, which reports what it saw."""
    own = {"TMPDIR": str(tmp_path), "PYTHONPATH": str(ROOT), "XDG_STATE_HOME": str(tmp_path)}
    with InFront([*PROGRAM, "demo"], environ=own) as demo:
        demo.wait_for("WAITERS", within_s=120)

        demo.type(b"\x03")

        report = demo.read_to_end(within_s=60)
        assert demo.process.wait() == 130
    assert "The scan is incomplete" in report
    assert list(tmp_path.iterdir()) == []


def test_without_an_etcd_it_says_what_to_install(tmp_path: Path) -> None:
    """No server: one sentence, status 3, nothing left behind."""
    demo = Demo(tmp_path, LOCKDOCTOR_ETCD=str(tmp_path / "no-etcd"))

    assert demo.end() == 3
    assert demo.talk.startswith("lockdoctor: ")
    assert demo.talk.count("\n") == 1
    assert demo.left_behind() == []
