"""`init` on a real etcd: what it writes takes effect, and its cron line works as printed."""

import asyncio
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.locks import Kind
from tests.support.commands.scan import PROGRAM, run_in_process
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer
from tests.support.terminal import on_terminal

pytestmark = pytest.mark.etcd

EXISTING = b'# ours\n[notify]\nnotify_repeat = "8h"'
SECRET = "s3cret-Passw0rd"


@pytest.fixture
def leader(etcd: EtcdServer, prefix: bytes) -> Iterator[str]:
    """The name of a mutex with a holder and a standby."""
    with closing(LockClient(etcd.address)) as client:
        for _ in range(2):
            Mutex(client.open_session(60), prefix + b"scheduler").enqueue()
        yield f"{prefix.decode()}scheduler"


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The config file in the working directory, whose name a shell and cron must both quote."""
    directory = tmp_path / "100% it's"
    directory.mkdir()
    monkeypatch.chdir(directory)
    monkeypatch.delenv("LOCKDOCTOR_CONFIG", raising=False)
    (directory / "lockdoctor.toml").write_bytes(EXISTING)
    return directory / "lockdoctor.toml"


def run_as_cron(output: str) -> subprocess.CompletedProcess[str]:
    """Run the printed crontab line as cron does: in /bin/sh, with none of our variables."""
    (command,) = re.findall(r"\*/5 \* \* \* \* (.*?)\r?$", output, re.MULTILINE)
    assert not re.search(r"(?<!\\)%", command)
    return subprocess.run(
        ["/bin/sh", "-c", command.replace(r"\%", "%")],
        env={"PATH": "/usr/bin:/bin"},
        cwd="/",
        capture_output=True,
        text=True,
        check=False,
    )


def test_without_a_terminal_a_possible_leader_is_a_comment_and_is_added_once(
    etcd: EtcdServer, leader: str, config: Path
) -> None:
    args = ["init", f"{leader}/", "--window=0", f"--endpoints={etcd.endpoint}"]
    printed = run_in_process(args)

    assert (printed["status"], config.read_bytes()) == (0, EXISTING)
    assert leader in printed["stdout"]
    assert all(line.startswith("#") for line in printed["stdout"].splitlines())
    # The comment above the table gives the hold's age, which differs between runs.
    table = printed["stdout"][printed["stdout"].index("# [[lock]]") :].encode()
    for _ in range(2):
        assert run_in_process([*args, "--write"])["status"] == 0
        written = config.read_bytes()
        assert written.startswith(EXISTING + b"\n\n# " + leader.encode())
        assert written[written.index(b"# [[lock]]") :] == table


@pytest.mark.slow
def test_answer_on_a_terminal_declares_the_leader_once_and_the_cron_line_is_silent(
    etcd: EtcdServer, leader: str, config: Path
) -> None:
    command = [*PROGRAM, "init", f"{leader}/", "--window=0", "--max-hold=1ms"]
    environ = {"ETCDCTL_ENDPOINTS": etcd.endpoint}
    on_terminal(command, {b"/S] ": b"l\n", b"[y/n] ": b"n\n"}, environ=environ)
    assert config.read_bytes() == EXISTING

    screen = on_terminal(command, {b"/S] ": b"l\n", b"[y/n] ": b"y\n"}, environ=environ)
    written = config.read_bytes()
    on_terminal(command, environ=environ)

    assert config.read_bytes() == written
    assert written.startswith(EXISTING)
    assert read_config(config).build_policy({}).kind_of(leader.encode()) is Kind.ELECTION
    checked = run_as_cron(screen)
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", "")


@pytest.mark.parametrize("first", [["scan", "--window=0"], ["check"]], ids=["scan", "check"])
def test_answer_about_one_lock_adds_no_prefix_and_no_cron_line(etcd, leader, prefix, config, first):
    config.unlink()
    where = f"--endpoints={etcd.endpoint}"
    run_in_process([*first, prefix, "/elsewhere/", where])
    run_in_process(["check", f"{leader}/", where])

    screen = run_in_process(["init", f"{leader}/", "--window=0", "--write", where])["stdout"]

    assert read_config(config).tables == ()
    assert "*/5" not in screen
    assert f"--config {shlex.quote(str(config))}" in screen
    assert f"lockdoctor init /elsewhere/ {prefix.decode()} " in screen


def test_first_setup_gets_its_prefix_even_if_that_is_a_lock(etcd, leader, config):
    config.unlink()
    args = [f"{leader}/", "--window=0", f"--endpoints={etcd.endpoint}"]
    run_in_process(["scan", *args])

    assert "*/5" in run_in_process(["init", *args, "--write"])["stdout"]
    assert [table.prefix.decode() for table in read_config(config).tables] == [f"{leader}/"]


def test_missing_config_file_is_created(etcd: EtcdServer, leader: str, tmp_path: Path) -> None:
    config = tmp_path / "new.toml"
    flags = ["--window=0", f"--endpoints={etcd.endpoint}", f"--config={config}", "--write"]

    assert f"--config {config} " in run_in_process(["init", leader, *flags])["stdout"]
    assert leader in config.read_text()


@pytest.mark.slow
@pytest.mark.usefixtures("config")
def test_cron_line_has_no_password_and_works_after_the_printed_step(
    etcd_binary: Path, tmp_path: Path
) -> None:
    async def require_login(address: str) -> None:
        async with writing(address) as writer:
            await writer.allow("root", SECRET, None)
            await writer.demand_users()

    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        asyncio.run(require_login(server.address))
        environ = {"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": SECRET}
        flags = ["--window=0", f"--endpoints={server.endpoint}", "--history=relative.db"]
        output = run_in_process(["init", "/a b%/", *flags], **environ)["stderr"]
        (step,) = re.findall(r"\(umask .*/etcd-password.*", output)
        subprocess.run(["/bin/sh", "-c", step], env=os.environ | environ, check=True)
        checked = run_as_cron(output)

    assert SECRET not in output
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", "")
