"""
The runbook's "In Kubernetes": from the monitor's mail to a clean scan, by the printed steps alone.

Two teams share an etcd with TLS and a login for each. Their pods all run a program called `app`.
"""

import asyncio
import base64
import contextlib
import json
import re
import shutil
import sys
from dataclasses import dataclass
from itertools import pairwise

import pytest

from tests.e2e.real_clients.account import Account
from tests.e2e.verdict_table.printed import find_asked_lock, list_commands, parse_in_shell
from tests.support.etcd.certificates import Authority
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.go_programs import build
from tests.support.lock_clients import LockClientProcess, eventually
from tests.support.networks import HOST, Networks, Node
from tests.support.paths import ROOT
from tests.support.programs import installed

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
]

PASSWORDS = {user: f"{user}-secret" for user in ("root", "monitor", "payments", "search")}
TTL_S = 15
SIDES = range(2, 6)
INVOICES = "/payments/invoices/"
TEAM_LOGIN = "--user payments"

CONFIG = """
history = "history.sqlite3"

[connection]
endpoints = ["{endpoint}"]
cacert = "ca.pem"
user = "monitor"
password_file = "password"
dial_timeout = "20s"

[[prefix]]
prefix = "/"
max_wait = "1s"  # stands for the default of 10m

[[lock]]
name = "/payments/export"
max_hold = "6h"

[[lock]]
name = "/search/reindex"
max_hold = "6h"
"""


@dataclass(frozen=True)
class Pod:
    team: str
    name: str
    pid: int
    lock: str
    process: LockClientProcess

    @property
    def logs_command(self):
        return f"kubectl logs -n {self.team} {self.name} -c app"


class Cluster:
    """One node with etcd, the monitor's files, and the teams' pods."""

    def __init__(self, stack, etcd_binary, directory):
        """Start etcd, until an ExitStack closes."""
        self._stack, self._directory, self._sides = stack, directory, iter(SIDES)
        self._etcdctl = installed("etcdctl", "etcd-client")
        self._networks = Networks(stack, etcd_binary, directory, SIDES)
        self._node = Node(self._networks, directory)
        self._endpoint = f"https://{self._networks.ip(HOST)}:2379"
        self._app = shutil.copy(build("lockclient"), directory / "app")

        # The test's own client is outside the node's network, so it adds the users beforehand.
        with EtcdServer(directory, binary=etcd_binary, flags=["--bcrypt-cost=4"]) as server:
            asyncio.run(require_logins(server.address))
        authority = Authority(directory, "ca")
        pair = authority.sign("etcd", address=self._networks.ip(HOST))
        tls = ServerTls(cert=pair.cert, key=pair.key)
        self._networks.start_etcd(HOST, tls=tls, data=directory / "data")
        self._connection = (f"--endpoints={self._endpoint}", f"--cacert={authority.cert}")

    def start_pod(self, team, name, role, lock, *flags):
        """Run a client in a pod, and wait until it holds its lock."""
        app = self._build_command(team, role, lock, *flags)
        process, pid = self._networks.start_container(next(self._sides), name, *app)
        self._node.add_pod(team, name, pid)
        process.wait_for("locked")
        return Pod(team, name, pid, lock, process)

    def start_waiter(self, lock):
        """Queue for a lock, to release it at once and close the session."""
        app = self._build_command("payments", "work", lock, "--session-per-lock", "--pause=1h")
        waiter = LockClientProcess([*self._networks.inside(HOST), *app], read=json.loads)
        return self._stack.enter_context(waiter)

    def install_monitor(self):
        """Return root's account on the node with the pods so far, and the command of its cron."""
        program, config = self._directory / "lockdoctor", self._directory / "lockdoctor.toml"
        program.write_text(
            f"#!{sys.executable}\nimport sys\nsys.path.insert(0, {str(ROOT)!r})\n"
            "from lockdoctor.__main__ import start\nstart()\n"
        )
        program.chmod(0o755)
        config.write_text(CONFIG.format(endpoint=self._endpoint))
        (self._directory / "password").touch(0o600)
        (self._directory / "password").write_text(PASSWORDS["monitor"])
        (home := self._directory / "home").mkdir()
        account = Account(home, self._directory, {}, as_user=self._node.inside)
        self._stack.callback(print_transcript, account)
        return account, f"{program} check --config {config} --changes --notify-unknown"

    def list_keys(self):
        """Return each key with its create revision, as etcdctl reads them."""
        flags = (f"--user=root:{PASSWORDS['root']}", "--dial-timeout=20s", "--command-timeout=20s")
        get = (self._etcdctl, *self._connection, *flags, "get", "--prefix", "/", "-w", "json")
        keys = json.loads(self._networks.run(HOST, *get))["kvs"]
        return {base64.b64decode(key["key"]).decode(): key["create_revision"] for key in keys}

    def _build_command(self, team, role, lock, *flags):
        login = f"--user={team}:{PASSWORDS[team]}"
        return self._app, role, f"--name={lock}", f"--ttl={TTL_S}", *self._connection, login, *flags


def print_transcript(account):
    """Print every command and its output, which pytest shows after a failure."""
    for run in account.transcript:
        print(f"$ {run.args[0]}\n{run.stdout}exit status {run.code}")  # noqa: T201


async def require_logins(address):
    async with writing(address) as writer:
        await writer.allow("root", PASSWORDS["root"], None)
        await writer.allow("monitor", PASSWORDS["monitor"], b"/")
        for team in ("payments", "search"):
            await writer.allow(team, PASSWORDS[team], f"/{team}/".encode(), may="READWRITE")
        await writer.demand_users()


@pytest.fixture
def cluster(etcd_binary, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Cluster(stack, etcd_binary, tmp_path)


def wait_for_mail(account, cron_line):
    """Run cron's checks until one prints something, and return that."""
    return eventually(lambda: account.run_from_cron(cron_line).stdout, within_s=120)


def list_steps(output):
    """Return the commands of a screen or a mail. Some have the program's path."""
    with_path = re.findall(r"(?:: |^ +)(/\S+/lockdoctor .*)", output, re.MULTILINE)
    return [*list_commands(output), *with_path]


def find_step(output, name):
    """Return the first printed command that runs this subcommand."""
    steps = [step for step in list_steps(output) if step.split()[1] == name]
    assert steps, f"no `{name}` in:\n{output}"
    return steps[0]


def list_targets(step):
    """Return the locks, prefixes and leases that a command names."""
    args = parse_in_shell(f"lockdoctor {step.partition(' ')[2]}")
    values = (arg for flag, arg in pairwise(args) if flag != "--config")
    return [value for value in values if re.fullmatch(r"/.*|[0-9a-f]{12,}", value)]


def answer_as_team(screen):
    if "Password" in screen.splitlines()[-1]:
        return PASSWORDS["payments"]
    lease = re.search(r"^Revoke lease (\w+)", screen, re.MULTILINE)
    return lease[1] if lease else find_asked_lock(screen)


def list_events(process):
    return [event["event"] for event in process.events]


def free_lock(account, revoke_step, pod, waiter):
    """Free a pod's lock, and end its session. Return the scan that checks the result."""
    assert "locked" not in list_events(waiter)
    revoked = account.paste(revoke_step, answer_as_team)
    assert revoked.code == 0
    assert re.findall(r"kubectl .*", revoked.stdout) == [pod.logs_command]
    assert all(step.endswith(TEAM_LOGIN) for step in list_steps(revoked.stdout))
    waiter.wait_for("unlocked")
    assert account.paste(find_step(revoked.stdout, "revoke"), answer_as_team).code == 0
    return account.paste(find_step(revoked.stdout, "scan"), answer_as_team)


def assert_steps_stay_with(leaks, transcript):
    """Assert that no output asks for more access, or names more than the leaks' directory."""
    leases = {pod.process.wait_for("locked")[0]["lease"].lstrip("0") for pod in leaks}
    for run in transcript:
        assert not re.search(r"\bgrant\b|--all-keys|root\s+role", run.stdout)
        for step in list_steps(run.stdout):
            targets = list_targets(step)
            assert targets, f"this covers the config's prefix: {step}"
            assert all(target.startswith(INVOICES) or target in leases for target in targets), step


def test_team_goes_from_the_mail_to_a_clean_scan_by_the_printed_steps(cluster):
    first = cluster.start_pod("payments", "invoices-7d9f8b6c5-x2x9k", "forget", f"{INVOICES}17")
    second = cluster.start_pod("payments", "invoices-7d9f8b6c5-q8m4t", "forget", f"{INVOICES}42")
    jobs = [
        cluster.start_pod("payments", "export-0", "work", "/payments/export", "--hold=1h"),
        cluster.start_pod("search", "indexer-0", "work", "/search/reindex", "--hold=1h"),
    ]
    job_keys = {key: at for key, at in cluster.list_keys().items() if not key.startswith(INVOICES)}
    assert len(job_keys) == len(jobs)
    account, cron_line = cluster.install_monitor()
    assert wait_for_mail(account, cron_line).startswith("UNKNOWN")  # the history is empty
    assert wait_for_mail(account, cron_line).startswith("RESOLVED")

    # The second mail has steps for its own lock, and for both.
    waiters = {}
    for pod in (first, second):
        waiters[pod] = cluster.start_waiter(pod.lock)
        mail = wait_for_mail(account, cron_line)
        assert f"{pod.lock} is blocking" in mail.splitlines()[0]

    listed = account.paste(find_step(mail, "scan")).stdout
    located = account.paste(find_step(listed, "scan")).stdout
    for pod in (first, second):
        assert f"app {pod.pid} in payments/{pod.name} " in located
        assert pod.logs_command in located
    shown = account.paste(find_step(mail, "show")).stdout
    assert re.findall(r"kubectl .*", shown) == [second.logs_command]

    revoke_step, keys = find_step(shown, "revoke"), cluster.list_keys()
    refused = account.paste(revoke_step, answer_as_team)
    assert refused.code == 3
    assert "--user" in refused.stdout
    assert "invoices/42" not in refused.stdout, "the refusal came after a plan"
    assert cluster.list_keys() == keys

    # The login is typed once. From then on, the printed steps carry it.
    one_left = free_lock(account, f"{revoke_step} {TEAM_LOGIN}", second, waiters[second])
    assert one_left.code == 1
    clean = free_lock(account, find_step(one_left.stdout, "revoke"), first, waiters[first])
    assert clean.code == 0
    assert wait_for_mail(account, cron_line).startswith("RESOLVED")
    quiet = account.run_from_cron(cron_line)
    assert (quiet.code, quiet.stdout) == (0, "")

    assert cluster.list_keys() == job_keys
    assert [list_events(pod.process)[-1] for pod in jobs] == ["locked", "locked"]
    assert_steps_stay_with((first, second), account.transcript)
