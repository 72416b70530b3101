"""
Every command works with a least-privilege role, whichever RPCs etcd restricts to root.

A proxy restricts Status and MemberList to root, as etcd 3.4.42 to 3.4.45, 3.5.28 to 3.5.31 and
3.6.0 to 3.6.11 do. `.ci/run all_etcds` also runs these tests against real releases.
"""

import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from lockdoctor.output.messages.suggested_commands import role_commands
from tests.support.commands.revoke import Run
from tests.support.commands.scan import run_in_process
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.guarded_member import ROOT_ONLY_METHODS
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.paths import ROOT

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

PREFIX = b"/my-lock/"
NAME = "/my-lock/orders"
READER = ("lockdoctor", "reads")
WRITER = ("freer", "writes")
STRANGER = ("stranger", "knows-nothing")

PROXIES = {
    "as it is": None,
    "status for root": ROOT_ONLY_METHODS,
    "all for root": ROOT_ONLY_METHODS | {"/etcdserverpb.Lease/LeaseLeases"},
}
"""The RPCs that each proxy restricts to root. None means a direct connection."""

PROXY_SCRIPT = """
import asyncio, sys
from tests.support.etcd.guarded_member import guarded_member

async def serve():
    async with guarded_member(sys.argv[1], frozenset(sys.argv[2:])) as (endpoint, member):
        print(endpoint, flush=True)
        await asyncio.to_thread(sys.stdin.read)
        print(len(member.denied))

asyncio.run(serve())
"""

type Runner = Callable[..., Run]
"""Runs a command, given a user and the command's arguments."""

DENIED = "leader, etcd version, alarms, member list"


@pytest.fixture(scope="module")
def auth_etcd(
    etcd_binary: Path, etcdctl: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """An etcd with authentication, the role that selfcheck prints, and a held lock."""
    with EtcdServer(tmp_path_factory.mktemp("guarded"), binary=etcd_binary) as server:
        run(_create_users_and_lock(server))
        for command in role_commands([PREFIX]):
            _run_in_bash(
                command.replace("user add lockdoctor", f"user add {':'.join(READER)}"),
                etcdctl,
                server,
            )
        run(_enable_auth(server))
        yield server


async def _create_users_and_lock(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        for (name, password), prefix, may in (
            (WRITER, PREFIX, "READWRITE"),
            (STRANGER, b"/elsewhere/", "READ"),
        ):
            await writer.allow(name, password, prefix, may=may)
        lease = await writer.grant(600)
        await writer.put(NAME.encode() + b"/%x" % lease, lease_id=lease)


async def _enable_auth(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        await writer.allow("root", "root", None)
        await writer.demand_users()


def _run_in_bash(command: str, etcdctl: Path, server: EtcdServer) -> None:
    """Run a command line in bash, as an operator who pastes it would."""
    script = f'etcdctl() {{ {shlex.quote(str(etcdctl))} --endpoints={server.endpoint} "$@"; }}\n'
    done = subprocess.run(
        ["bash", "-c", script + command], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stderr}"


@pytest.fixture(params=PROXIES)
def front(request: pytest.FixtureRequest) -> str:
    """The name of the proxy in front of etcd."""
    name: str = request.param
    return name


@pytest.fixture(scope="module")
def endpoints(auth_etcd: EtcdServer) -> Iterator[dict[str, str]]:
    """The endpoint of each proxy, by name."""
    with ExitStack() as members:
        yield {
            front: members.enter_context(_start_proxy(auth_etcd, only_for_root))
            if only_for_root
            else auth_etcd.endpoint
            for front, only_for_root in PROXIES.items()
        }


@contextmanager
def _start_proxy(server: EtcdServer, only_for_root: frozenset[str]) -> Iterator[str]:
    """Start a proxy in a subprocess, and assert on exit that it denied at least one request."""
    with subprocess.Popen(
        [sys.executable, "-c", PROXY_SCRIPT, server.address, *only_for_root],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    ) as process:
        assert process.stdout is not None
        yield process.stdout.readline().strip()
        denied, _ = process.communicate("", timeout=30)
    assert int(denied) > 0


@pytest.fixture
def lockdoctor(endpoints: dict[str, str], front: str, tmp_path: Path) -> Runner:
    """Run a command as a user, through the proxy."""
    state = {"XDG_STATE_HOME": str(tmp_path), "LOCKDOCTOR_JOURNAL": str(tmp_path / "journal")}

    def run_as(user: tuple[str, str], *args: str) -> Run:
        where = ("--endpoints", endpoints[front], "--user", ":".join(user))
        return Run(**run_in_process((*args, *where), **state))

    return run_as


def _assert_denied_note(notes: list[str], front: str, server: EtcdServer) -> None:
    if PROXIES[front]:
        assert f"This etcd user is not allowed to read: {DENIED}." in notes
    else:  # it depends on the release
        assert len([note for note in notes if "may not see" in note]) <= 1, server


def test_reader_can_scan_and_denied_rpcs_are_noted(
    lockdoctor: Runner, auth_etcd: EtcdServer, front: str
) -> None:
    """The status is 3 because the window is too short to classify the lock."""
    args = ("scan", "--prefix", "/my-lock/", "--window=5s", "--format=json")
    result = lockdoctor(READER, *args)

    assert result.status == 3, result.stderr
    (lock,) = result.document["locks"]
    assert lock["name"] == NAME
    assert lock["holder"]["granted_ttl_s"] == 600
    assert int(result.document["cluster"]["cluster_id"], 16)
    assert result.document["cluster"]["raft_term"] > 0
    assert result.document["cluster"]["revision"] > 0
    _assert_denied_note(result.document["notes"], front, auth_etcd)


def test_second_check_as_reader_loads_the_first_run(
    lockdoctor: Runner, auth_etcd: EtcdServer, front: str
) -> None:
    """Without the Status RPC, the cluster is identified from response headers."""
    args = ("check", "--prefix", "/my-lock/", "--format=json")
    first = lockdoctor(READER, *args)
    second = lockdoctor(READER, *args)

    assert (first.status, second.status) == (3, 0), first.stderr + second.stderr
    assert second.document["run"]["past_runs"] == 1
    assert second.document["locks"][0]["name"] == NAME
    _assert_denied_note(second.document["notes"], front, auth_etcd)


def test_reader_can_show_a_lock(lockdoctor: Runner) -> None:
    args = ("show", NAME, "--window=0", "--format=json")
    result = lockdoctor(READER, *args)

    assert result.status == 0, result.stderr
    assert result.document["locks"][0]["name"] == NAME


def test_selfcheck_reports_root_only_rpcs_as_a_note(lockdoctor: Runner, front: str) -> None:
    args = ("selfcheck", "--prefix", "/my-lock/", "--format=json")
    result = lockdoctor(READER, *args)

    assert result.status == 0, result.stdout + result.stderr
    remarks = {remark["about"]: remark for remark in result.document["remarks"]}
    assert remarks["read the keys"]["state"] == "ok"
    if PROXIES[front]:
        assert remarks["see the cluster"]["state"] == "note"
        assert DENIED in remarks["see the cluster"]["text"]


def test_writer_can_revoke_by_key_and_by_lease(lockdoctor: Runner, auth_etcd: EtcdServer) -> None:
    for name in ("key", "lease"):
        key, lease = run(_acquire_lock(auth_etcd, f"{NAME}-{name}".encode()))
        what = ["--lock-key", key] if name == "key" else [lease]
        args = (
            "revoke",
            *what,
            "--prefix=/my-lock/",
            "--window=0",
            "--force",
            "--yes",
            "--format=json",
        )
        result = lockdoctor(WRITER, *args)

        assert result.status == 0, result.stdout + result.stderr
        assert [target["result"] for target in result.targets] == ["done"]
        assert key not in run(_keys(auth_etcd))


def test_writer_can_undo_and_restore(lockdoctor: Runner, auth_etcd: EtcdServer) -> None:
    key, _ = run(_acquire_lock(auth_etcd, f"{NAME}-restored".encode()))
    args = ("--lock-key", key, "--prefix=/my-lock/", "--force", "--yes")
    more = ("--window=0", "--format=json")

    def entry(how: str) -> str:
        result = lockdoctor(WRITER, "revoke", "--how", how, *args, *more)
        assert result.status == 0, result.stdout + result.stderr
        entry_id: str = result.targets[0]["entry"]
        return entry_id

    undone = lockdoctor(WRITER, "revoke", "--undo", entry("quarantine"), "--yes")
    assert undone.status == 0, undone.stdout + undone.stderr
    restored = lockdoctor(WRITER, "journal", "restore", entry("release"), "--yes")
    assert restored.status == 0, restored.stdout + restored.stderr
    assert key in run(_keys(auth_etcd))


async def _acquire_lock(server: EtcdServer, name: bytes) -> tuple[str, str]:
    async with connected(server.endpoint, user="root", password="root") as root:
        token = root.connection.new_attempt("write").token
        async with writing(server.address, token) as writer:
            lease = await writer.grant(600)
            await writer.put(name + b"/%x" % lease, lease_id=lease)
            return f"{name.decode()}/{lease:x}", f"{lease:016x}"


async def _keys(server: EtcdServer) -> list[str]:
    async with connected(server.endpoint, user="root", password="root") as root:
        return [key.key.decode() for key in (await root.keys(b"/")).keys]


@pytest.mark.parametrize("command", ["scan", "check"])
def test_user_without_read_permission_is_told_the_grant_command(
    lockdoctor: Runner, command: str
) -> None:
    result = lockdoctor(STRANGER, command, "--prefix=/my-lock/")

    assert result.status == 3
    grant = "Run: `etcdctl role grant-permission ROLE read --prefix -- /my-lock/`"
    assert (
        f"etcd user 'stranger' may not read '/my-lock/'. {grant}" in result.stdout + result.stderr
    )


@pytest.mark.parametrize("front", [front for front, denied in PROXIES.items() if denied])
def test_scan_without_user_says_authentication_is_required(
    endpoints: dict[str, str], front: str
) -> None:
    """tests/integration/etcd/test_auth.py covers this without a proxy."""
    args = ("--prefix=/my-lock/", "--window=0", "--no-history", "--format=json")
    result = run_in_process(("scan", "--endpoints", endpoints[front], *args))

    assert result["status"] == 3
    assert "requires authentication" in result["stderr"]
