"""
Check that --local names the process behind the locks of tooz, etcd3gw and python-etcd3.

The layout of CPython's objects changes between versions, so give it the oldest and the newest.
"""

import argparse
import contextlib
import re
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.real_clients import install
from tests.e2e.real_clients.service import start_service
from tests.e2e.real_clients.user import User
from tests.e2e.verdict_table.launcher import Launcher, start_launcher
from tests.e2e.verdict_table.printed import read_findings
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

SERVICE = install.SERVICES / "python_holders" / "volumes.py"
PREFIXES = {"tooz": "/tooz/locks", "etcd3gw": "/locks/", "etcd3": "/locks/"}
NAMES = ("north", "south", "east")


@dataclass
class Scene:
    """An etcd, the Python programs that use it, and a person on their host."""

    command: Sequence[str]
    user: User
    stack: contextlib.ExitStack

    def start(self, library: str, role: str, *names: str) -> tuple[int, int]:
        """Start a program. Return its PID, and that of the process that plays the role."""
        service = self.stack.enter_context(start_service([*self.command, library, role, *names]))
        return service.process.pid, int(service.read_answer())

    def play(self) -> None:
        """Raise AssertionError if a promise is broken."""
        holders = {}
        for library, prefix in PREFIXES.items():
            names = [f"{library}-{name}" for name in NAMES]
            pid, _ = self.start(library, "hold", *names)
            holders |= {prefix + name: pid for name in names}
        screen = self.user.run_on_terminal(self.user.new_home(), "scan", "--local").stdout
        for lock, pid in holders.items():
            named = list(read_holder_cell(screen, lock))
            assert named == [pid], f"{lock} is held by {pid}, but the scan names {named}"

        for library in ("etcd3gw", "etcd3"):
            pid, _ = self.start(library, "hold-unrenewed", f"{library}-idle")
            show = "show", f"/locks/{library}-idle", "--local", "--window=0"
            screen = self.user.run_on_terminal(self.user.new_home(), *show).stdout
            assert list_pids(screen, "Candidates") == [pid], f"{library}'s holder is not named"
            assert f"py-spy dump --nonblocking --pid {pid}" in screen, "no step shows its stack"
            assert "not found" not in screen, "a candidate and `not found` together"

        self._require_only_true_holders(holders)

    def _require_only_true_holders(self, holders: dict[str, int]) -> None:
        """A waiter, a reader and a forked child are no holders, in this scan or in a later mail."""
        holders["/locks/forked"], child = self.start("etcd3gw", "fork", "forked")
        waiter, _ = self.start("etcd3", "wait", "etcd3gw-north")
        reader, _ = self.start("etcd3gw", "read")
        home = self.user.new_home()
        screen = self.user.run_on_terminal(home, "scan", "--local", "--all").stdout
        proven = set()
        for lock, pid in holders.items():
            cell = read_holder_cell(screen, lock)
            named = [pid for pid, is_proven in cell.items() if is_proven]
            assert named in ([], [pid]), f"{lock} is held by {pid}, and not by {named}"
            proven.update(named)
        candidates = {pid for lock in holders for pid in read_holder_cell(screen, lock)}
        assert {waiter, reader} <= candidates, "the look-alikes were not searched"
        check = "check", "/", "--max-hold=1s", "--changes"
        mail = self.user.run_on_terminal(home, *check).stdout
        assert "/locks/etcd3gw-north" in mail, "check reports nothing"
        mailed = set(map(int, re.findall(r"\(pid\s+(\d+)", mail)))
        assert mailed <= proven - {waiter, reader, child}, f"the mail names {mailed}"


def read_holder_cell(screen: str, lock: str) -> dict[int, bool]:
    """Return the PIDs in a lock's row, and whether each is proven. A candidate has a "?"."""
    row = read_findings(screen).get(lock)
    assert row, f"{lock} has no row"
    pids = re.findall(r"\b(\d+)(\??)(?:,|$)", row.get("HOLDER") or row.get("PID", ""))
    return {int(pid): not mark for pid, mark in pids}


def list_pids(screen: str, label: str) -> list[int]:
    """Return the PIDs in the lines with this label, which may be wrapped."""
    lines = re.findall(rf"(?m)^ *{label}: .*(?:\n {{4,}}.*)*", screen)
    return [int(pid) for line in lines for pid in re.findall(r"\(pid\s+(\d+),", line)]


def play(python: str, launcher: Launcher) -> bool:
    """Play the scene with one Python, on an etcd of its own. Return whether it passes."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        etcd = stack.enter_context(EtcdServer(directory / "etcd"))
        user = User(launcher, ROOT, etcd.endpoint, directory)
        try:
            Scene([*install.install_python(SERVICE, python), etcd.address], user, stack).play()
        except AssertionError as failure:
            print(f"{python}: FAILED: {failure}", *user.transcript, sep="\n")  # noqa: T201
            return False
    print(f"{python}: passed", flush=True)  # noqa: T201
    return True


def main() -> int:
    """Play the scene with each Python, side by side."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pythons", nargs="*", default=[sys.executable], metavar="PYTHON")
    parser.add_argument("--install", action="store_true", help="only install the libraries")
    options = parser.parse_args()
    for python in options.pythons:
        install.install_python(SERVICE, python)
    if options.install:
        return 0
    EtcdServer.waits_for_disk = False
    with start_launcher(None) as launcher, ThreadPoolExecutor(len(options.pythons)) as pool:
        results = list(pool.map(lambda python: play(python, launcher), options.pythons))
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
