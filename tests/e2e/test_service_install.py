"""The service guide, from its install commands to a mailed `revoke` in another account's shell."""

import contextlib
import os
import re
import shutil
import stat
import subprocess
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import eventually as asynchronous
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import LockClientProcess, eventually
from tests.support.paths import ROOT
from tests.support.private_host import PrivateHost, private_host, run
from tests.support.smtp_sink import smtp_sink
from tests.support.terminal import ForegroundProcess, program

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

WITHIN_S = 60
GUIDE = (ROOT / "docs/guides/checks.md").read_text().partition("## Install it as a service")[2]
ORDERS, STOCK = "/my-lock/orders", "/my-lock/stock"
PASSWORDS = {"root": "root-secret", "lockdoctor": "reader-secret", "oncall": "writer-secret"}
CONFIG, HISTORY = "/etc/lockdoctor/lockdoctor.toml", "/var/lib/lockdoctor/history.sqlite3"
CHECK, SERVE = "lockdoctor-check.service", "lockdoctor-serve.service"
OK, CRITICAL = 0, 2


@dataclass(frozen=True)
class Operator:
    """Works as root, in a checkout."""

    host: PrivateHost
    checkout: Path

    def paste(self, script: str, typed: str = "", /, **variables: str) -> str:
        """Run lines that must all succeed, and return their output."""
        variables = {"HOME": str(self.checkout), **variables}
        done = run(
            self.host.command(["sh", "-ec", script], "root", variables, self.checkout), typed
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def paste_from_table(self, start: str) -> None:
        (line,) = re.findall(rf"\| `({re.escape(start)}[^`]*)`", GUIDE)
        self.paste(line)


def copy_checkout(directory: Path) -> Path:
    """Copy what the guide needs. The real checkout may be in a directory that the host hides."""
    for name in ("lockdoctor", "docs", "deploy"):
        shutil.copytree(ROOT / name, directory / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE", "CHANGELOG.md"):
        shutil.copy(ROOT / name, directory)
    return directory


def fill_in(script: str, values: dict[str, str]) -> str:
    for example, value in values.items():
        assert example in script
        script = script.replace(example, value)
    return script


def follow_the_guide(operator: Operator, etcd: EtcdServer, smtp_port: int) -> None:
    install, configure, test, start = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
    # The tested versions, so that a library's release cannot fail this test.
    pins = operator.checkout / "pins.txt"
    constraints = (ROOT / "requirements/constraints.txt").read_text()
    pins.write_text(re.sub(r"\s*\\\n\s*--hash=\S+", "", constraints))
    operator.paste(install, **{**os.environ, "PIP_CONSTRAINT": str(pins), "PIP_COMPILE": "false"})
    members = '"etcd-1:2379", "etcd-2:2379", "etcd-3:2379"'
    configure = fill_in(configure, {members: f'"{etcd.address}"', '"10m"': '"2s"'})
    operator.paste(configure, f"{PASSWORDS['lockdoctor']}\n")
    operator.paste(fill_in(test, {"smtp.example.org:25": f"127.0.0.1:{smtp_port}"}))
    operator.paste(start)
    operator.paste_from_table("cp deploy/cron/")
    operator.paste_from_table("systemctl enable --now lockdoctor-serve")
    operator.paste_from_table("install -d")
    operator.paste_from_table("systemctl enable --now lockdoctor@")
    for line in operator.host.path("/var/log/systemctl").read_text().splitlines():
        assert operator.host.read_unit(line.split()[-1].replace("@staging", "@"))


async def enable_auth(etcd: EtcdServer) -> None:
    async with writing(etcd.address) as writer:
        await writer.allow("root", PASSWORDS["root"], None)
        await writer.allow("lockdoctor", PASSWORDS["lockdoctor"], b"/my-lock/")
        await writer.allow("oncall", PASSWORDS["oncall"], b"/my-lock/", may="READWRITE")
        await writer.demand_users()


def leak(stack: contextlib.ExitStack, etcd: EtcdServer, name: str):
    """Start a holder that never unlocks, and return a waiter."""
    command = [
        program("etcdctl"),
        f"--endpoints={etcd.address}",
        f"--user=root:{PASSWORDS['root']}",
    ]
    command += ["lock", name, "--ttl=15"]

    def start() -> LockClientProcess:
        return stack.enter_context(LockClientProcess(command, read=lambda _: {"event": "locked"}))

    start().wait_for("locked")
    return start()


def revoke_as(account: str, home: str, host: PrivateHost, mail: str, name: str) -> None:
    """Paste a mail's `revoke` with the `--user` that it asks for, and answer the prompts."""
    assert not any(password in mail for password in PASSWORDS.values())
    (line,) = re.findall(rf": (\S*lockdoctor revoke {name} .*)", mail)
    words = ["sh", "-c", f"{line.strip()} --user oncall"]
    with ForegroundProcess(host.command(words, account, {"HOME": home}, Path("/"))) as shell:
        shell.wait_for("Password for etcd user oncall: ")
        shell.type(f"{PASSWORDS['oncall']}\n".encode())
        shell.wait_for("to confirm:")
        shell.type(f"{name}\n".encode())
        screen = shell.read_to_end(within_s=WITHIN_S)
        assert shell.ended() == 0, screen


def assert_that_serve_exports_the_locks(host: PrivateHost, log: Path) -> None:
    command = host.unit_command(SERVE)
    command[-1] += " --listen 127.0.0.1:0"  # the default port may be in use on this machine
    with log.open("w") as out, subprocess.Popen(command, stderr=out) as server:
        try:
            (url,) = eventually(lambda: re.findall(r"http://\S+/", log.read_text()), within_s=60)

            def has_locks() -> bool:
                with urllib.request.urlopen(f"{url}metrics", timeout=WITHIN_S) as response:  # noqa: S310  # our own server
                    return bool(re.search(rb"lockdoctor_held\{.*\} 2", response.read()))

            eventually(has_locks, within_s=WITHIN_S)
        finally:
            server.terminate()
    assert [str(server.returncode)] == host.read_unit(SERVE)["SuccessExitStatus"]
    assert "sends no notifications" in log.read_text()


def assert_that_textfiles_are_written(operator: Operator) -> None:
    host = operator.host
    config = host.path(CONFIG).read_text()
    connection = config[config.index("[connection]") : config.index("[[prefix]]")]
    host.path(CONFIG).write_text(config + connection.replace("connection", "clusters.staging"))
    operator.paste(f"cp -r deploy/systemd/{CHECK}.d /etc/systemd/system/")

    for command in (
        host.unit_command(CHECK, f"{CHECK}.d/textfile.conf"),
        host.unit_command("lockdoctor@.service", instance="staging"),
    ):
        done = run(command)
        assert done.returncode == OK, done.stdout
    files = host.path("/var/lib/prometheus/node-exporter").iterdir()
    assert {file.name: stat.S_IMODE(file.stat().st_mode) for file in files} == {
        "lockdoctor.prom": 0o644,
        "lockdoctor-staging.prom": 0o644,
    }


def test_guide_leads_to_a_mailed_revoke_that_another_account_can_run(
    etcd_binary: Path, tmp_path: Path
) -> None:
    with contextlib.ExitStack() as stack:
        host = stack.enter_context(private_host())
        etcd = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary))
        smtp_port, mails = stack.enter_context(smtp_sink())
        asynchronous.run(enable_auth(etcd))
        operator = Operator(host, copy_checkout(tmp_path / "checkout"))

        follow_the_guide(operator, etcd, smtp_port)
        assert "notifications work" in mails.pop()["subject"]
        first = run(host.unit_command(CHECK))
        assert (first.returncode, mails) == (OK, []), first.stdout

        waiters = {name: leak(stack, etcd, name) for name in (ORDERS, STOCK)}
        assert_that_serve_exports_the_locks(host, tmp_path / "serve.log")
        eventually(lambda: "leaked=2;" in run(host.unit_command(CHECK)).stdout, within_s=WITHIN_S)
        log = run(host.unit_command(CHECK))
        assert log.returncode == CRITICAL
        assert f"lockdoctor revoke {ORDERS} --config {CONFIG}\n" in log.stdout

        # The unit's mail works for an account that can read neither the config nor the history.
        operator.paste("useradd --user-group --create-home --home-dir /var/lib/alice alice")
        mailed = [mail.get_body(("plain",)).get_content() for mail in mails]
        mail = next(text for text in mailed if f"revoke {ORDERS} " in text)
        revoke_as("alice", "/var/lib/alice", host, mail, ORDERS)
        waiters[ORDERS].wait_for("locked")

        # Cron's mail uses the check's history, even if the config does not name it.
        operator.paste(f"sed -i /^history/d {CONFIG}")
        mail = run(host.cron_command("lockdoctor")).stdout
        assert "as root or lockdoctor" in mail
        owner = host.path(HISTORY).stat().st_uid
        revoke_as("root", str(tmp_path), host, mail, STOCK)
        waiters[STOCK].wait_for("locked")
        assert not (tmp_path / ".local/state/lockdoctor/history.sqlite3").exists()
        files = [file.stat() for file in host.path(HISTORY).parent.glob("history.*")]
        assert {(file.st_uid, stat.S_IMODE(file.st_mode)) for file in files} == {(owner, 0o600)}

        for waiter in waiters.values():
            waiter.stop()
        mails.clear()
        assert_that_textfiles_are_written(operator)
        assert [mail["subject"].split()[0] for mail in mails] == ["RESOLVED"]
