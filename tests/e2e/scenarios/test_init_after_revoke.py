"""Root frees a leak and follows the printed steps. The existing cron line mails the next one."""

import asyncio
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.commands.scan import PROGRAM, run_in_process
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer
from tests.support.programs import installed
from tests.support.terminal import on_terminal

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

PASSWORD = "not-a-secret"


@pytest.fixture
def etcdctl(etcd_binary, tmp_path, monkeypatch) -> Iterator[list[str]]:
    """Root's etcdctl, for an etcd on which the config's user may read only /pay/."""

    async def require_logins(address: str) -> None:
        async with writing(address) as writer:
            await writer.allow("root", PASSWORD, None)
            await writer.allow("cron", PASSWORD, b"/pay/")
            await writer.demand_users()

    program = installed("etcdctl", "etcd-client")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LOCKDOCTOR_CONFIG", "lockdoctor.toml")
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, flags=["--bcrypt-cost", "4"]) as etcd:
        asyncio.run(require_logins(etcd.address))
        Path("password").write_text(PASSWORD)
        Path("lockdoctor.toml").write_text(
            f'[connection]\nendpoints = ["{etcd.endpoint}"]\nuser = "cron"\n'
            'password_file = "password"\n[[prefix]]\nprefix = "/pay/"\n'
        )
        yield [program, f"--endpoints={etcd.endpoint}", f"--user=root:{PASSWORD}"]


@contextmanager
def leaked_lock(etcdctl: list[str]) -> Iterator[None]:
    """Open a concurrency.Session, lock /my-lock/, and never unlock it."""
    with subprocess.Popen([*etcdctl, "lock", "/my-lock/"], stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline()
            yield
        finally:
            holder.kill()


def find_step(screen: str, start: str) -> list[str]:
    """Return the arguments of the last command that begins like this."""
    line = re.findall(rf"{start} [^\x1b\r(]*", screen)[-1]
    return shlex.split(line)[1:]


def type_in(arguments: list[str], answers: dict[bytes, bytes] | None = None) -> str:
    login = {b"user root: ": f"{PASSWORD}\n".encode()} if "root" in arguments else {}
    return on_terminal([*PROGRAM, *arguments], login | (answers or {}))


def run_cron() -> str:
    done = run_in_process(["check", "--no-sessions", "--changes", "--notify-unknown"])
    return done["stdout"] + done["stderr"]


def test_cron_keeps_its_login_and_mails_the_second_leak_once(etcdctl):
    assert run_cron() == ""
    with leaked_lock(etcdctl):
        screen = type_in(["scan", "--prefix", "/my-lock/", "--user", "root"])
        screen = type_in(find_step(screen, "lockdoctor revoke"), {b"confirm": b"/my-lock/\n"})

    screen = type_in(find_step(screen, "lockdoctor init"), {b"[2m] ": b"1s\n", b"[Y/n] ": b"\n"})
    assert not re.search(r"\*/5|umask|--user", screen)
    assert "This check skips /my-lock/" in run_cron()
    grant = find_step(screen.replace("ROLE", "cron"), "etcdctl role")
    subprocess.run([*etcdctl, *grant], check=True)
    answers = {b"[keep 1s] ": b"\n", b"prefix? ": b"y\n", b".toml? ": b"y\n"}
    type_in(find_step(screen, "lockdoctor init"), answers)
    assert run_cron() == ""

    with leaked_lock(etcdctl):
        type_in(["scan", "/my-lock/"])  # returns once the hold is older than its warning time
        mails = [mail for mail in (run_cron() for _ in range(3)) if mail]

    assert ["/my-lock/ is suspect" in mail for mail in mails] == [True]


def add_team(etcdctl: list[str]) -> list[str]:
    """Add a user that may read /my-lock/, and return the flags that log in with it."""
    for command in (
        f"user add team:{PASSWORD}",
        "role add team",
        "role grant-permission team read --prefix /my-",
        "user grant-role team team",
    ):
        subprocess.run([*etcdctl, *command.split()], check=True)
    return ["--user", "team", "--password-file", "password"]


def test_team_gets_a_line_with_its_user_after_a_revoke_and_root_does_not(etcdctl):
    init, skip = ["init", "/my-", *add_team(etcdctl)], {b"[2m] ": b"s\n"}
    with leaked_lock(etcdctl):
        type_in(["revoke", "/my-lock/", "--user", "root"], {b"confirm": b"/my-lock/\n"})

    screens = [
        type_in(init, skip | {b"as team? ": b"y\n"}),
        type_in([*init, "--write"], skip),
        type_in(init, skip | {b"as team? ": b"\n"}),
        type_in(["init", "/my-", "--user", "root"], skip),
    ]

    users = [re.findall(r"\*/5 .* --user (\w+)", screen) for screen in screens]
    assert users == [["team"], ["team"], [], []]


def test_step_for_a_team_keeps_its_user_if_the_configs_user_is_denied(etcdctl):
    login = add_team(etcdctl)
    with leaked_lock(etcdctl):
        run_in_process(["check", "/my-", *login])
        done = run_in_process(["init", "/my-lock/", "--max-hold", "1h", "--write", *login])

    step = re.findall(r"lockdoctor (init .*)", done["stdout"])[-1]
    assert re.search(r"\*/5 .* --user team", run_in_process(shlex.split(step))["stderr"])
