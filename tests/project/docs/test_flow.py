"""The tutorial's commands, run against its Go program, find the leak and confirm the fix."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.etcd.local_server import temporary_etcd
from tests.project.docs.pages import Page
from tests.support.go_programs import NoGoError, apply_fix, build
from tests.support.paths import ROOT
from tests.support.terminal import on_terminal

TUTORIAL = Page(ROOT / "docs/guides/tutorial.md")
EXAMPLES = ROOT / "docs" / "examples"
(FIX,) = re.findall("Fix: (.*?) restart", " ".join(TUTORIAL.path.read_text().split()))


@contextlib.contextmanager
def service(name: str, *, until: str) -> Iterator[subprocess.Popen[str]]:
    """Run the service in the current directory, and yield once its log contains `until`."""
    try:
        binary = build(f"orders-{name}", Path.cwd())
    except NoGoError as error:
        pytest.skip(str(error))
    command = [binary, "-pprof", "127.0.0.1:0"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any(until in line for line in process.stderr)
            yield process
        finally:
            process.kill()


def pprof_address(pid: int) -> str:
    """Return the address on which the process listens."""
    sockets = {str(fd.readlink()) for fd in Path(f"/proc/{pid}/fd").iterdir()}
    rows = map(str.split, Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:])
    (local,) = (row[1] for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets)
    return f"127.0.0.1:{int(local.partition(':')[2], 16)}"


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="--local needs /proc")
@pytest.mark.usefixtures("etcd_binary")
def test_tutorial_finds_the_leak_and_confirms_the_fix(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    scan, lead, locate, revoke, confirm, check = TUTORIAL.examples()
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.chdir(shutil.copytree(EXAMPLES, tmp_path / "orders"))

    with temporary_etcd() as server:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", server.address)
        with service("leaky", until="deadline exceeded") as leaky:
            assert main([*scan, "-o", "json"]) == 1
            findings = json.loads(capsys.readouterr().out)["findings"]
            assert {f["verdict"] for f in findings} == {"suspected-leak"}

            locate[locate.index("--pprof") + 1] = pprof_address(leaky.pid)
            for command, pattern in ((lead, "Code: .*? restart"), (locate, r"Code: .*?\)")):
                assert main(command) == 1
                (answer,) = re.findall(pattern, " ".join(capsys.readouterr().out.split()))
                assert answer in " ".join(TUTORIAL.path.read_text().split())

            command = [sys.executable, "-m", "lockdoctor", *revoke]
            assert "Revoked lease" in on_terminal(command, {b"confirm:": b"/my-lock/orders\n"})
            # Either line shows that an order got the lock. One time in five it is an invalid one,
            # which leaks the lock again before any order is saved.
            assert any("saved" in line or "invalid address" in line for line in leaky.stderr)

        apply_fix(Path("main.go"), FIX)
        # By order 16 the old leases have expired, and order 15 has taken the error path.
        with service("fixed", until="order 16 "):
            assert main([*confirm, "-o", "json"]) == 0
            assert json.loads(capsys.readouterr().out)["findings"] == []
            assert main(check) == 0


def test_tutorial_diff_is_the_printed_fix_and_leaves_no_finding(tmp_path: Path) -> None:
    fixed = shutil.copytree(EXAMPLES, tmp_path / "orders")
    apply_fix(fixed / "main.go", FIX)
    (diff,) = TUTORIAL.blocks("diff")

    for source, other_side in ((EXAMPLES, "+"), (fixed, "-")):
        shown = "\n".join(line[1:] for line in diff.splitlines() if line[0] != other_side)
        assert shown in (source / "main.go").read_text()
    assert (main(["lint", str(EXAMPLES)]), main(["lint", str(fixed)])) == (1, 0)
