"""
Leak a lock in each language, and then a sibling. The printed commands must get the second mailed.

A registration in the same directory must raise no alarm. The person is not root, and their etcd
role is read-only. They type one `scan`, and after that only paste: `revoke`, `init`, the cron line,
and each command in the mail. The needs are those of `python -m tests.e2e.real_clients`.
"""

import argparse
import asyncio
import contextlib
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.real_clients.account import OWNER, Account, give_to_owner, install_lockdoctor
from tests.e2e.real_clients.clients import CLIENTS, Client
from tests.e2e.real_clients.install import install_dependencies
from tests.e2e.real_clients.service import Service, start_service
from tests.e2e.verdict_table.launcher import Result
from tests.e2e.verdict_table.printed import list_commands
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

LANGUAGES = ("go", "jetcd", "etcd3-refresh", "node")
SINGLE_KEY_CLIENTS = (CLIENTS["etcd3-refresh"], CLIENTS["node"])
TRANSCRIPTS = ROOT / "build" / "monitoring"
FIRST, SIBLING, OTHER = "acme", "globex", "initech"
"""The tenants. The first two leak their locks in turn."""
READER, WRITER, SERVICE, PASSWORD = "lockdoctor", "oncall", "service", "not-a-secret"

WARNING_S = 15
CRON_S = 22
"""Stands for cron's five minutes. Like those, it is longer than any client's keepalive interval."""


@dataclass(frozen=True)
class Story:
    """One service with a bug, and the person on call for it."""

    client: Client
    service: Service
    account: Account
    root_home: Path
    etcd: EtcdServer

    @property
    def registration(self) -> str:
        return f"{self.client.prefix}gateway"

    def name_lock(self, tenant: str) -> str:
        return self.client.locks.replace("*", tenant)

    def play(self) -> float:
        """Return how long the second leak took to be mailed, or raise AssertionError."""
        self.service.leak(FIRST)
        with self.service.traffic([SIBLING, OTHER], pause_s=0.2):
            screen = self.account.paste(f"lockdoctor scan {self.client.prefix}")
        revoked = self._free_first_leak(screen)
        with _register(self.etcd, self.registration):
            return self._catch_second_leak(self._set_up_cron(revoked))

    def _catch_second_leak(self, cron_line: str) -> float:
        assert self.service.request(FIRST) == "done", "the lock is still held"
        quiet = self.account.run_from_cron(cron_line)
        # The first check says once that it skips an undeclared registration.
        expected = [] if self.client in SINGLE_KEY_CLIENTS else ["NOTE"]
        statuses = re.findall(r"^([A-Z]+) on ", quiet.stdout, re.MULTILINE)
        assert (quiet.code, statuses) == (0, expected), "cron warns about a healthy service"
        assert expected or not quiet.stdout, "cron mails about a healthy service"

        # Right after a check is the worst time for a leak.
        holder_pid, leaked_at = self.service.leak(SIBLING), time.monotonic()
        checks, mail = 0, ""
        while not mail:
            checks += 1
            assert checks * CRON_S <= WARNING_S + 2 * CRON_S, (
                "the second leak was not mailed in time"
            )
            time.sleep(CRON_S)  # from the end of a check, which a busy machine can delay by seconds
            mail = self.account.run_from_cron(cron_line).stdout
        mailed_after_s = time.monotonic() - leaked_at
        subject = mail.partition("\n")[0]
        assert f"{self.name_lock(SIBLING)} is suspect" in subject, "the mail is not about the leak"
        assert self.registration not in mail, "the registration raises an alarm"

        self._follow_mail(mail, holder_pid)
        assert self.service.request(SIBLING) == "done", "the lock is still held"
        assert self.account.run_from_cron(cron_line).stdout.startswith("RESOLVED")
        return mailed_after_s

    def _free_first_leak(self, screen: Result) -> Result:
        if not _find_step(screen, "revoke"):  # an unrecognized key gets a verdict from `show`
            screen = self.account.paste(_require_step(screen, "show"))
        step = _require_step(screen, "revoke")
        revoked = self.account.paste(step, self._answer, ETCDCTL_USER=WRITER)
        assert revoked.code == 0, f"revoke exits with {revoked.code}"
        return revoked

    def _set_up_cron(self, revoked: Result) -> str:
        """Follow the suggested `init` and its steps, and return the command of its cron line."""
        screen = self.account.paste(_require_step(revoked, "init"), self._answer).stdout
        assert "not warn" not in screen, "init says that cron will miss the next leak"
        step = "init KEY --kind registration --write"
        if 'kind = "lock"' in screen:
            assert f"  {self.registration}, held now" in screen, "the registration is not listed"
            assert step in screen, "init does not say how to exempt the registration"
        # Beside a queue, a single key is no lock. Elsewhere its name or the new kind makes it one.
        if self.client in SINGLE_KEY_CLIENTS:
            exempted = self.account.paste(f"lockdoctor {step.replace('KEY', self.registration)}")
            assert exempted.code == 0, "the registration cannot be exempted"
        (save_password,) = re.findall(r"^  (\(umask .*)", screen, re.MULTILINE)
        assert self.account.paste(save_password).code == 0
        (cron_line,) = re.findall(r"^  \*/5 \* \* \* \* (.*)", screen, re.MULTILINE)
        return cron_line

    def _follow_mail(self, mail: str, holder_pid: int) -> None:
        steps = re.findall(r"^  (.*?): (/\S*lockdoctor .*)", mail, re.MULTILINE)
        assert len(steps) == mail.count("lockdoctor.toml"), "a command lacks the program's path"
        assert any(" revoke " in command for _, command in steps), "no step frees the lock"
        assert "write permission" in mail
        for label, command in steps:
            if " revoke " in command:
                pasted = self.account.paste(
                    f"{command} --user {WRITER}", self._answer, ETCDCTL_PASSWORD=""
                )
                assert pasted.code == 0, f"the mail's revoke exits with {pasted.code}"
                continue
            if " init " in command:  # for a healthy lock, so this person only presses Enter
                pasted = self.account.paste(command, lambda _: "")
                assert pasted.code == 0, f"the mail's init exits with {pasted.code}"
                continue
            is_for_root = "as root" in label
            pasted = (
                self.account.paste_as_root(command, self.root_home)
                if is_for_root
                else self.account.paste(command)
            )
            assert re.search(r"Status: +suspect", pasted.stdout), f"`{command}` shows no suspect"
            if is_for_root:
                assert "/lockdoctor revoke" in pasted.stdout, "root's revoke lacks the path"
            if "--local" in command:
                assert f"pid {holder_pid}" in pasted.stdout, "the holder is not named"
        assert not list(self.root_home.iterdir()), "root has begun a history of its own"
        owners = {file.lstat().st_uid for file in self.account.home.rglob("*")}
        assert owners == {OWNER.pw_uid}, "root has left files in the cron user's home"

    def _answer(self, screen: str) -> str:
        prompt = screen.splitlines()[-1]
        if "assword" in prompt:
            return PASSWORD
        if "Warn about the next one" in prompt:
            return f"{WARNING_S}s {self.client.prefix}*"
        if prompt.lower().endswith("[y/n] "):
            return "y"
        sibling = self.name_lock(SIBLING)
        is_asked = any(f"{verb} {sibling} " in screen for verb in ("Free", "Revoke"))
        return sibling if is_asked else self.name_lock(FIRST)


@contextlib.contextmanager
def _register(etcd: EtcdServer, key: str) -> Iterator[None]:
    """Keep a service's registration alive."""
    etcdctl = ["etcdctl", f"--endpoints={etcd.endpoint}", f"--user={SERVICE}:{PASSWORD}"]
    etcdctl.append("--dial-timeout=10s")
    lease = subprocess.check_output([*etcdctl, "lease", "grant", "30"], text=True).split()[1]
    subprocess.check_output([*etcdctl, "put", key, "up", f"--lease={lease}"])
    keepalive = [*etcdctl, "lease", "keep-alive", lease]
    with subprocess.Popen(keepalive, stdout=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None, "the registration was revoked"
        finally:
            process.kill()


def _find_step(screen: Result, name: str) -> str | None:
    commands = list_commands(screen.stdout)
    return next((line for line in commands if line.startswith(f"lockdoctor {name}")), None)


def _require_step(screen: Result, name: str) -> str:
    step = _find_step(screen, name)
    assert step, f"`{screen.args[0]}` suggests no {name}"
    return step


async def _require_logins(address: str, prefix: bytes) -> None:
    async with writing(address) as writer:
        await writer.allow("root", PASSWORD, None)
        await writer.allow(READER, PASSWORD, prefix)
        for user in (WRITER, SERVICE):
            await writer.allow(user, PASSWORD, prefix, may="READWRITE")
        await writer.demand_users()


def play(name: str, command: Sequence[str], bin_directory: Path) -> bool:
    """Play one language's story on an etcd of its own, and return whether it passed."""
    client, started_at = CLIENTS[name], time.monotonic()
    with contextlib.ExitStack() as stack:
        home, root_home, data = (
            Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3)
        )
        give_to_owner(home)
        # Cheap password hashes, since every command logs in.
        etcd = stack.enter_context(EtcdServer(data, flags=["--bcrypt-cost", "4"]))
        asyncio.run(_require_logins(etcd.address, client.prefix.encode()))
        login = ["env", f"ETCD_USER={SERVICE}", f"ETCD_PASSWORD={PASSWORD}"]
        service = stack.enter_context(start_service([*login, *command, etcd.address]))
        variables = {
            "ETCDCTL_ENDPOINTS": etcd.endpoint,
            "ETCDCTL_USER": READER,
            "ETCDCTL_PASSWORD": PASSWORD,
            "ETCDCTL_DIAL_TIMEOUT": "10s",  # many commands start at once
        }
        account = Account(home, bin_directory, variables)
        try:
            mailed_after_s = Story(client, service, account, root_home, etcd).play()
            outcome = f"mailed after {mailed_after_s:.0f}s, passed"
        except AssertionError as failure:
            print(f"{name}: FAILED: {failure}", _format(account.transcript), sep="\n", flush=True)  # noqa: T201
            return False
        finally:
            (TRANSCRIPTS / f"{name}.txt").write_text(_format(account.transcript))
    print(f"{name}: {outcome} in {time.monotonic() - started_at:.0f}s", flush=True)  # noqa: T201
    return True


def _format(transcript: Sequence[Result]) -> str:
    return "\n".join(f"$ {run.args[0]}\n{run.stdout}exit status {run.code}\n" for run in transcript)


def main() -> int:
    """Play the stories side by side."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", nargs="+", choices=LANGUAGES, default=LANGUAGES)
    parser.add_argument("--install", action="store_true", help="only install the libraries")
    options = parser.parse_args()
    commands = {name: CLIENTS[name].install() for name in options.clients}
    if options.install:
        install_dependencies()
        return 0

    EtcdServer.waits_for_disk = False
    TRANSCRIPTS.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(len(commands)) as pool:
        bin_directory = install_lockdoctor(Path(directory))
        stories = [pool.submit(play, *row, bin_directory) for row in commands.items()]
        passed = [story.result() for story in stories]
    print(f"Each command and its output: {TRANSCRIPTS}")  # noqa: T201
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
