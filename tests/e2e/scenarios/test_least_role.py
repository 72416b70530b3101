"""
Every command with the least role that it needs, whatever etcd keeps for root.

A member stands in between that shows its status and its members to root alone, as etcd 3.4.42 to
3.4.45, 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 do; `make test-matrix` runs this on real ones, too.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TypeAlias

import pytest

from lockdoctor.output.messages.suggested_commands import role_commands
from tests.support.commands.revoke import Run
from tests.support.commands.scan import run_here
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.guarded_member import ONLY_FOR_ROOT
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.paths import ROOT

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

PREFIX = b"/my-lock/"
NAME = "/my-lock/orders"
READER = ("lockdoctor", "reads")
WRITER = ("freer", "writes")
STRANGER = ("stranger", "knows-nothing")

FRONTS = {
    "as it is": None,
    "status for root": ONLY_FOR_ROOT,
    "all for root": ONLY_FOR_ROOT | {"/etcdserverpb.Lease/LeaseLeases"},
}
"""What the member in between keeps for root; None for none in between."""

MEMBER = """
import asyncio, sys
from tests.support.etcd.guarded_member import guarded_member

async def serve():
    async with guarded_member(sys.argv[1], frozenset(sys.argv[2:])) as (endpoint, member):
        print(endpoint, flush=True)
        await asyncio.to_thread(sys.stdin.read)
        print(len(member.denied))

asyncio.run(serve())
"""

Runner: TypeAlias = Callable[..., Run]
"""Takes a user and the words of a command."""

DENIED = "leader, etcd version, alarms, member list"


@pytest.fixture(scope="module")
def guarded(
    etcd_binary: Path, etcdctl: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """A server that demands users, with the very role that selfcheck prints, and a held lock."""
    with EtcdServer(tmp_path_factory.mktemp("guarded"), binary=etcd_binary) as server:
        run(_appoint(server))
        for command in role_commands([PREFIX]):
            _typed(
                command.replace("user add lockdoctor", f"user add {':'.join(READER)}"),
                etcdctl,
                server,
            )
        run(_demand_users(server))
        yield server


async def _appoint(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        for (name, password), prefix, may in (
            (WRITER, PREFIX, "READWRITE"),
            (STRANGER, b"/elsewhere/", "READ"),
        ):
            await writer.allow(name, password, prefix, may=may)
        lease = await writer.grant(600)
        await writer.put(NAME.encode() + b"/%x" % lease, lease_id=lease)


async def _demand_users(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        await writer.allow("root", "root", None)
        await writer.demand_users()


def _typed(command: str, etcdctl: Path, server: EtcdServer) -> None:
    """Run a command line in bash, as an operator would who copies it."""
    script = f'etcdctl() {{ {shlex.quote(str(etcdctl))} --endpoints={server.endpoint} "$@"; }}\n'
    done = subprocess.run(
        ["bash", "-c", script + command], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stderr}"


@pytest.fixture(params=FRONTS)
def front(request: pytest.FixtureRequest) -> str:
    """What stands in between."""
    name: str = request.param
    return name


@pytest.fixture(scope="module")
def endpoints(guarded: EtcdServer) -> Iterator[dict[str, str]]:
    """Where each of them is reached."""
    with ExitStack() as members:
        yield {
            front: members.enter_context(_member(guarded, only_for_root))
            if only_for_root
            else guarded.endpoint
            for front, only_for_root in FRONTS.items()
        }


@contextmanager
def _member(server: EtcdServer, only_for_root: frozenset[str]) -> Iterator[str]:
    """Start a member in between, in a process of its own, which must deny something."""
    with subprocess.Popen(
        [sys.executable, "-c", MEMBER, server.address, *only_for_root],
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
    """Run a command as a user, through what stands in between."""
    state = {"XDG_STATE_HOME": str(tmp_path), "LOCKDOCTOR_JOURNAL": str(tmp_path / "journal")}

    def run_as(user: tuple[str, str], *words: str) -> Run:
        where = ("--endpoints", endpoints[front], "--user", ":".join(user))
        return Run(**run_here((*words, *where), **state))

    return run_as


def _says_what_is_not_seen(notes: list[str], front: str, server: EtcdServer) -> None:
    if FRONTS[front]:
        assert f"This etcd user is not allowed to read: {DENIED}." in notes
    else:  # it depends on the release
        assert len([note for note in notes if "may not see" in note]) <= 1, server


def test_scan(lockdoctor: Runner, guarded: EtcdServer, front: str) -> None:
    """The lock is seen, too short to judge it, and one line says what is not."""
    words = ("scan", "--prefix", "/my-lock/", "--window=5s", "--format=json")
    found = lockdoctor(READER, *words)

    assert found.status == 3, found.stderr
    (lock,) = found.document["locks"]
    assert lock["name"] == NAME
    assert lock["holder"]["granted_ttl_s"] == 600
    assert int(found.document["cluster"]["cluster_id"], 16)
    assert found.document["cluster"]["raft_term"] > 0
    assert found.document["cluster"]["revision"] > 0
    _says_what_is_not_seen(found.document["notes"], front, guarded)


def test_check_twice(lockdoctor: Runner, guarded: EtcdServer, front: str) -> None:
    """OK, and the second run builds on the first: the cluster is told from its headers."""
    words = ("check", "--prefix", "/my-lock/", "--format=json")
    first = lockdoctor(READER, *words)
    second = lockdoctor(READER, *words)

    assert (first.status, second.status) == (0, 0), first.stderr + second.stderr
    assert second.document["run"]["past_runs"] == 1
    assert second.document["locks"][0]["name"] == NAME
    _says_what_is_not_seen(second.document["notes"], front, guarded)


def test_show(lockdoctor: Runner) -> None:
    """By the lock's name."""
    words = ("show", NAME, "--window=0", "--format=json")
    found = lockdoctor(READER, *words)

    assert found.status == 0, found.stderr
    assert found.document["locks"][0]["name"] == NAME


def test_selfcheck(lockdoctor: Runner, front: str) -> None:
    """What only root may see is a note, and the status stays 0."""
    words = ("selfcheck", "--prefix", "/my-lock/", "--format=json")
    found = lockdoctor(READER, *words)

    assert found.status == 0, found.stdout + found.stderr
    remarks = {each["about"]: each for each in found.document["remarks"]}
    assert remarks["read the keys"]["state"] == "ok"
    if FRONTS[front]:
        assert remarks["see the cluster"]["state"] == "note"
        assert DENIED in remarks["see the cluster"]["text"]


def test_revoke(lockdoctor: Runner, guarded: EtcdServer) -> None:
    """A user who may write the prefix frees a lock, by its key and by its lease."""
    for name in ("key", "lease"):
        key, lease = run(_take(guarded, f"{NAME}-{name}".encode()))
        what = ["--lock-key", key] if name == "key" else [lease]
        words = (
            "revoke",
            *what,
            "--prefix=/my-lock/",
            "--window=0",
            "--even-if-healthy",
            "--yes",
            "--format=json",
        )
        found = lockdoctor(WRITER, *words)

        assert found.status == 0, found.stdout + found.stderr
        assert [target["result"] for target in found.targets] == ["done"]
        assert key not in run(_keys(guarded))


def test_undo_and_restore(lockdoctor: Runner, guarded: EtcdServer) -> None:
    """What was put into quarantine comes back, and so does what was deleted."""
    key, _ = run(_take(guarded, f"{NAME}-restored".encode()))
    words = ("--lock-key", key, "--prefix=/my-lock/", "--even-if-healthy", "--yes")
    more = ("--window=0", "--format=json")

    def entry(how: str) -> str:
        found = lockdoctor(WRITER, "revoke", "--how", how, *words, *more)
        assert found.status == 0, found.stdout + found.stderr
        told: str = found.targets[0]["entry"]
        return told

    undone = lockdoctor(WRITER, "revoke", "--undo", entry("quarantine"), "--yes")
    assert undone.status == 0, undone.stdout + undone.stderr
    restored = lockdoctor(WRITER, "journal", "restore", entry("release"), "--yes")
    assert restored.status == 0, restored.stdout + restored.stderr
    assert key in run(_keys(guarded))


async def _take(server: EtcdServer, name: bytes) -> tuple[str, str]:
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
def test_a_user_who_may_not_read_the_prefix(lockdoctor: Runner, command: str) -> None:
    """The sentence names the user, the prefix and the permission that is wanted."""
    found = lockdoctor(STRANGER, command, "--prefix=/my-lock/")

    assert found.status == 3
    grant = "Run: `etcdctl role grant-permission ROLE read --prefix -- /my-lock/`"
    assert f"etcd user 'stranger' may not read '/my-lock/'. {grant}" in found.stdout + found.stderr


@pytest.mark.parametrize("front", [front for front, denied in FRONTS.items() if denied])
def test_no_user(endpoints: dict[str, str], front: str) -> None:
    """tests/integration/etcd/test_auth.py covers the same for an unmodified member."""
    words = ("--prefix=/my-lock/", "--window=0", "--no-history", "--format=json")
    found = run_here(("scan", "--endpoints", endpoints[front], *words))

    assert found["status"] == 3
    assert "requires authentication" in found["stderr"]
