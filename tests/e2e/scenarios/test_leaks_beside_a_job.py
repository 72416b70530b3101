"""
Two leaks, a long job and a leader look the same in etcd. The printed steps must tell them apart.

The user types one `scan`. After that they only paste steps, read logs and answer questions.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.e2e.real_clients.account import Account
from tests.e2e.verdict_table.printed import list_commands, read_findings
from tests.support.etcd.servers import EtcdServer
from tests.support.programs import installed

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.slow,
    pytest.mark.skipif(
        sys.platform != "linux" or os.geteuid() != 0, reason="the --local step needs root on Linux"
    ),
]

NORTH = "/tracks/north/"
LEAKS = (f"{NORTH}coal", f"{NORTH}timber")
JOB, LEADER, NEXT_LEAK = f"{NORTH}grain", f"{NORTH}leader", "/tracks/south/salt"
WARN_AFTER_S, JOB_LIMIT = 5, "10h"
CRON_S = 10
"""Stands for cron's interval. It must span a keepalive, which a TTL of 20s has every 7s."""

WORKS = "while echo working; do sleep 1; done"
LEAKS_LOCK = "echo failed; sleep infinity"


@dataclass(frozen=True)
class Yard:
    """Runs shell scripts under `etcdctl lock`, each with a log file."""

    endpoint: str
    directory: Path
    stack: contextlib.ExitStack

    def start(self, lock: str, script: str) -> Path:
        """Start a client, wait for its key, and return its log, which does not name the lock."""
        before = self.list_keys()
        log = self.directory / f"loader-{len(list(self.directory.glob('*.log')))}.log"
        command = self._build_etcdctl("lock", "--ttl=20", lock, "--", "sh", "-c", script)
        with log.open("w") as out:
            client = subprocess.Popen(command, stdout=out, stderr=out, start_new_session=True)
        self.stack.enter_context(client)
        self.stack.callback(os.killpg, client.pid, signal.SIGKILL)
        while self.list_keys() == before:
            assert client.poll() is None, log.read_text()
        return log

    def list_keys(self) -> set[str]:
        command = self._build_etcdctl("get", "--prefix", "--keys-only", "/tracks/")
        return set(subprocess.check_output(command, text=True).split())

    def _build_etcdctl(self, *args: str) -> list[str]:
        return [installed("etcdctl", "etcd-client"), f"--endpoints={self.endpoint}", *args]


@pytest.fixture
def yard(etcd_binary, tmp_path) -> Iterator[Yard]:
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as etcd, contextlib.ExitStack() as stack:
        yield Yard(etcd.endpoint, tmp_path, stack)


@pytest.fixture
def account(yard, tmp_path) -> Iterator[Account]:
    variables = {"ETCDCTL_ENDPOINTS": yard.endpoint, "ETCDCTL_DIAL_TIMEOUT": "10s"}
    account = Account(tmp_path, Path(sys.executable).parent, variables, as_user=())
    yield account
    for run in account.transcript:  # pytest shows this after a failure
        print(f"$ {run.args[0]}\n{run.stdout}")  # noqa: T201


class Answers:
    """The answers of a user who has read the logs."""

    def __init__(self, idle: set[str]) -> None:
        self._idle, self._lock = idle, ""
        self.asked: list[str] = []

    def to_revoke(self, screen: str) -> str:
        (lock,) = re.findall(r"\] Revoke (/tracks/\S+)", screen)
        self.asked.append(lock)
        return lock if lock in self._idle else ""

    def to_init(self, screen: str) -> str:
        prompt = screen.splitlines()[-1]
        if subjects := re.findall(r"^(/tracks/\S+) was ", screen, re.MULTILINE):
            self._lock = subjects[-1]
        if "/S]" in prompt:
            return {JOB: "j", LEADER: "l"}[self._lock]
        if "as leaked" in prompt:
            return JOB_LIMIT
        if "Warn about" in prompt:
            return f"{WARN_AFTER_S}s /tracks/*/*"
        return "y"


def find_step(screen: str, word: str) -> str:
    (step,) = (line for line in list_commands(screen) if word in line.split())
    return step


def read_logs(screen: str) -> dict[str, Path]:
    """Return each lock's log, from the list under the table."""
    listed = dict(re.findall(r"(\d+) +(\S+\.log)", screen.partition("\nLogs  ")[2]))
    rows = read_findings(screen)
    return {lock: Path(listed[row["HOLDER"].split()[-1]]) for lock, row in rows.items()}


def test_user_frees_the_leaks_and_is_mailed_the_next_one_but_not_the_job(yard, account):
    logs = {lock: yard.start(lock, WORKS) for lock in (JOB, LEADER)}
    yard.start(JOB, WORKS)  # the waiter
    healthy_keys = yard.list_keys()
    logs |= {lock: yard.start(lock, LEAKS_LOCK) for lock in LEAKS}

    scan = account.paste(f"lockdoctor scan {NORTH}").stdout
    local = account.paste(find_step(scan, "--local")).stdout
    shown = read_logs(local)
    assert shown == logs

    answers = Answers({lock for lock, log in shown.items() if "working" not in log.read_text()})
    revoked = account.paste(find_step(local, "revoke"), answers.to_revoke).stdout
    assert (set(answers.asked), answers.asked[-1]) == (set(logs), LEADER)
    assert yard.list_keys() == healthy_keys

    init = account.paste(find_step(revoked, "init"), answers.to_init).stdout
    (cron_line,) = re.findall(r"^  \*/5 \* \* \* \* (.*)", init, re.MULTILINE)
    assert account.run_from_cron(cron_line).stdout == ""

    yard.start(NEXT_LEAK, LEAKS_LOCK)
    mails = account.run_from_cron(cron_line).stdout
    time.sleep(CRON_S)
    mails += account.run_from_cron(cron_line).stdout

    assert f"{NEXT_LEAK} is suspect" in mails
    assert NORTH not in mails
