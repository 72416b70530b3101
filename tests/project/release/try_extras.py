"""
Run every command in a plain install, and in one install per extra: `.ci/run packages`.

A command must either work, or name the extra that it needs. The other tests cannot show that,
since their environment has every extra and every development tool.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from lockdoctor.cli.main import COMMANDS
from lockdoctor.etcd.local_server import reserve_port
from tests.project.pyproject import EXTRAS
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually
from tests.support.paths import ROOT

TIMEOUT_S = 120


class Case(NamedTuple):
    """A command line, and what it returns when the extra that it needs is installed."""

    line: str
    extra: str | None = None
    status: int = 0
    is_daemon: bool = False
    """It runs until it is interrupted."""


CASES = [
    Case("scan /extras/ --window 0 --html report.html"),
    Case("list /extras/"),
    Case("show /extras/none", status=3),
    Case("watch /extras/ -o json", status=130, is_daemon=True),
    Case("revoke --prefix /extras/ --window 0 --dry-run"),
    Case("journal list"),
    Case("check /extras/ --textfile locks.prom"),
    Case("init /extras/ --window 0"),
    Case("history runs"),
    Case("fleet"),
    Case("guard --prefix /extras/ -- true"),
    Case("selfcheck /extras/"),
    Case("explain suspect"),
    Case("schema scan"),
    Case("version"),
    Case("help processes"),
    Case("man scan"),
    Case("lint .", "lint"),
    Case("serve /extras/ --listen 127.0.0.1:{port}", "serve", status=130, is_daemon=True),
    Case("check /extras/ --notify json://127.0.0.1:{port}/", "notify"),
    Case("history runs --history postgresql://127.0.0.1:{port}/none", "postgres", status=3),
    # The label is too long for DNS, so dnspython refuses it without sending a query.
    Case(f"list /extras/ --discovery-srv {'x' * 64}", "srv", status=3),
]
"""Nothing listens on {port} but `serve` itself."""

ELSEWHERE = {"demo"}
"""Commands tested elsewhere: release/try.sh runs the demo with only its own extra."""


def install(uv: str, wheel: Path, extra: str | None, directory: Path) -> Path:
    """Install the wheel with one extra into a new environment, and return its bin directory."""
    venv = directory / "venv"
    subprocess.run([uv, "venv", "-q", "--python", sys.executable, venv], check=True)
    requirement = f"{wheel}[{extra}]" if extra else str(wheel)
    command = [
        uv,
        "pip",
        "install",
        "-q",
        "--python",
        venv,
        "-c",
        ROOT / "requirements" / "constraints.txt",
    ]
    subprocess.run([*command, "--no-verify-hashes", requirement], check=True)
    return venv / "bin"


def run(case: Case, programs: Path, directory: Path, endpoint: str) -> tuple[int, str]:
    """Return the exit status and the output of a case."""
    words = case.line.format(port=reserve_port()).split()
    environ = {
        "HOME": str(directory),
        "PATH": os.defpath,
        "ETCDCTL_ENDPOINTS": endpoint,
        "PYTHONPYCACHEPREFIX": str(directory.parent / "bytecode"),
    }
    log = directory / "output"
    with (
        log.open("w") as out,
        subprocess.Popen(
            [programs / "lockdoctor", *words, *(["-v"] if case.is_daemon else [])],
            cwd=directory / "work",
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
        ) as process,
    ):
        try:
            if case.is_daemon:
                eventually(
                    lambda: process.poll() is not None or "KV/Range" in log.read_text(),
                    within_s=TIMEOUT_S,
                )
                process.send_signal(signal.SIGINT)
            return process.wait(TIMEOUT_S), log.read_text()
        finally:
            process.kill()


def failures(uv: str, wheel: Path, extra: str | None, directory: Path, endpoint: str) -> list[str]:
    """Try one install, and describe each case that went wrong."""
    (directory / "work").mkdir(parents=True)
    (directory / "work" / "main.go").write_text("package main\n\nfunc main() {}\n")
    programs = install(uv, wheel, extra, directory)
    failed = []
    for case in CASES:
        status, output = run(case, programs, directory, endpoint)
        if case.extra in {None, extra}:
            is_right = status == case.status and not re.search(r"'\.\[\w+\]'", output)
        else:
            is_right = status in {2, 3} and f"'.[{case.extra}]'" in output
        if not is_right or re.search("Traceback|Internal error", output):
            failed.append(f"[{extra or 'plain'}] lockdoctor {case.line}: exit {status}\n{output}")
    return failed


def main(uv: str) -> str | None:
    """Return a description of the failures, if there are any."""
    untried = set(COMMANDS) - {case.line.split()[0] for case in CASES} - ELSEWHERE
    if untried:
        return f"Add a case for: {', '.join(sorted(untried))}"
    with tempfile.TemporaryDirectory() as name, EtcdServer(Path(name) / "etcd") as etcd:
        top = Path(name)
        subprocess.run([uv, "build", "-q", "--wheel", "-o", top, ROOT], check=True)
        (wheel,) = top.glob("*.whl")
        extras = [None, *sorted(EXTRAS.keys() - {"all"})]
        with ThreadPoolExecutor(2) as pool:
            results = pool.map(
                lambda extra: failures(uv, wheel, extra, top / str(extra), etcd.endpoint), extras
            )
            return "\n".join(failure for result in results for failure in result) or None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
