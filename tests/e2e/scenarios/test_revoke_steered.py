"""Races, crashes and failures at each step of a remediation, against a real etcd."""

import contextlib
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from lockdoctor.commands.revoke.json_output import write_plan_file
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.files.safe_writes import PLAN, write_file
from lockdoctor.remediation.executor import ExecutionOptions, execute_plan
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.remediation.plan.model import RevokePlan
from tests.e2e.scenarios.scripted_remediation import context_at, plan_for
from tests.support.commands.revoke import Operator
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer, EtcdServers
from tests.support.etcd.writer import Writer
from tests.support.eventually import run

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(180)]

ACTIONS = [Action.REVOKE, Action.RELEASE, Action.QUARANTINE]


class Lock:
    """A Go mutex that one session holds and another waits for."""

    def __init__(self, writer: Writer, name: bytes) -> None:
        """Remember the writer and the lock name; nothing is written yet."""
        self.writer = writer
        self.name = name
        self.holder = LeaseId(0)
        self.waiter = LeaseId(0)

    async def take(self) -> None:
        """Create the holder's key, then the waiter's."""
        self.holder, self.waiter = await self.writer.grant(600), await self.writer.grant(600)
        await self.contend(self.holder)
        await self.contend(self.waiter)

    async def contend(self, lease: LeaseId) -> None:
        """Write a contender's key."""
        await self.writer.put(self.key(lease), lease_id=lease)

    def key(self, lease: LeaseId) -> bytes:
        """Return a contender's key."""
        return self.name + b"/%x" % lease

    async def release(self) -> None:
        """Unlock as the holder, so that the waiter acquires the lock."""
        await self.writer.delete(self.key(self.holder))

    async def lock_again(self) -> None:
        """Unlock and lock again as the holder: the same key, now queued behind the waiter."""
        await self.release()
        await self.contend(self.holder)

    async def write_again(self) -> None:
        """Rewrite the holder's key, as a heartbeat does."""
        await self.writer.put(self.key(self.holder), b"alive", self.holder)

    async def end(self) -> None:
        """Close the holder's session."""
        await self.writer.revoke(self.holder)


Race = Callable[[Lock], Awaitable[None]]
RACES = [Lock.release, Lock.lock_again, Lock.write_again, Lock.end]


async def keys_under(server: EtcdServer, prefix: bytes) -> dict[bytes, int]:
    async with connected(server.endpoint) as cluster:
        return {key.key: key.mod_revision for key in (await cluster.keys(prefix)).keys}


@pytest.mark.parametrize("moment", ["after the plan", "before the write"])
@pytest.mark.parametrize("action", ACTIONS, ids=lambda action: str(action.value))
@pytest.mark.parametrize("race", RACES, ids=lambda race: str(race.__name__))
def test_client_that_races_the_remediation_wins_and_keeps_its_keys(
    race: Race, action: Action, moment: str, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:

    async def scenario() -> None:
        journal = tmp_path / "journal.jsonl"
        async with (
            writing(etcd.address) as writer,
            context_at(journal, etcd.endpoint) as (context, key_writer),
        ):
            lock = Lock(writer, prefix + b"orders")
            await lock.take()
            plan = await plan_for(context, lock.name, lock.holder, action)
            keys_after_race: list[dict[bytes, int]] = []

            async def run_race(step: str) -> None:
                if step in {"plan", "delete", "move"} and not keys_after_race:
                    await race(lock)
                    keys_after_race.append(await keys_under(etcd, prefix))

            if moment == "after the plan":
                await run_race("plan")
            else:
                key_writer.before = run_race
            (treated,) = (
                await execute_plan(context, plan, ExecutionOptions(), StopRequest())
            ).results

            assert treated.result in {Result.REFUSED, Result.ALREADY_GONE}
            assert await keys_under(etcd, prefix) == keys_after_race[0]
            entries = FileJournal(journal).entries()
            assert len(entries) == (0 if moment == "after the plan" else 1)
            assert all(entry.possibly_deleted_keys == () for entry in entries)

    run(scenario())


def test_key_recreated_between_delete_and_revoke_survives(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:

    async def scenario() -> None:
        async with (
            writing(etcd.address) as writer,
            context_at(tmp_path / "journal", etcd.endpoint) as (context, key_writer),
        ):
            lock = Lock(writer, prefix + b"orders")
            await lock.take()
            plan = await plan_for(context, lock.name, lock.holder, Action.REVOKE)

            async def relock(step: str) -> None:
                if step == "delete":
                    await lock.contend(lock.holder)

            key_writer.after = relock
            (treated,) = (
                await execute_plan(context, plan, ExecutionOptions(), StopRequest())
            ).results

            assert treated.result is Result.PARTLY
            assert lock.key(lock.holder) in await keys_under(etcd, prefix)

    run(scenario())


KILLS = [
    (Action.REVOKE, "delete", "before", False),
    (Action.REVOKE, "delete", "after", True),
    (Action.REVOKE, "revoke", "before", True),
    (Action.REVOKE, "revoke", "after", True),
    (Action.QUARANTINE, "grant", "after", False),
    (Action.QUARANTINE, "move", "before", False),
    (Action.QUARANTINE, "move", "after", False),
]


@pytest.mark.parametrize(("action", "step", "moment", "is_deleted"), KILLS)
def test_sigkill_at_any_step_journals_unknown(
    action: Action,
    step: str,
    moment: str,
    is_deleted: bool,  # noqa: FBT001  # a column of the table
    etcd: EtcdServer,
    prefix: bytes,
    tmp_path: Path,
) -> None:
    plan_file, journal = tmp_path / "plan.json", tmp_path / "journal.jsonl"

    async def prepare() -> RevokePlan:
        async with (
            writing(etcd.address) as writer,
            context_at(journal, etcd.endpoint) as (context, _),
        ):
            lock = Lock(writer, prefix + b"orders")
            await lock.take()
            return await plan_for(context, lock.name, lock.holder, action)

    plan = run(prepare())
    hold = plan.targets[0].holds[0]
    write_file(plan_file, PLAN, lambda out: write_plan_file(plan, out))
    args = [
        "-m",
        "tests.e2e.scenarios.scripted_remediation",
        step,
        moment,
        plan_file,
        journal,
        etcd.endpoint,
    ]
    killed = subprocess.run([sys.executable, *map(str, args)], check=False, timeout=60)

    assert killed.returncode == -signal.SIGKILL
    entries = FileJournal(journal).entries()
    assert (hold.key not in run(keys_under(etcd, prefix))) is is_deleted
    (entry,) = entries
    assert (entry.outcome, entry.result) == (None, Result.UNKNOWN)
    assert [key.key for key in entry.possibly_deleted_keys] == [hold.key]
    assert entry.intent.keys[0].create_revision == hold.create_revision


@pytest.fixture
def three_members(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServers]:
    """A three-member cluster, which survives the loss of one member."""
    with EtcdServers(tmp_path / "three", binary=etcd_binary) as servers:
        yield servers


@pytest.mark.slow
def test_leader_lost_during_a_write_is_resolved_from_other_members(
    three_members: EtcdServers, tmp_path: Path
) -> None:

    async def scenario(relays: dict[str, Relay]) -> None:
        journal = tmp_path / "journal.jsonl"
        member = three_members.members[0]
        async with (
            writing(member.address) as writer,
            context_at(journal, *relays, command_timeout_s=3.0, look_up_s=5.0) as (context, _),
        ):
            lock = Lock(writer, b"/l/orders")
            await lock.take()
            plan = await plan_for(context, lock.name, lock.holder, Action.REVOKE)
            status = await context.cluster.status()
            relay = relays[status.endpoint]
            leader = next(m for m in three_members.members if m.address == relay.upstream)
            assert status.leader_id == status.member_id

            def lose(request: bytes) -> None:
                if b"KV/Txn" in request:
                    leader.freeze()  # the request reaches it, and is never answered
                    threading.Timer(1.0, leader.kill).start()

            relay.on_request = lose
            (treated,) = (
                await execute_plan(context, plan, ExecutionOptions(), StopRequest())
            ).results

            held = await context.key_writer.key(lock.key(lock.holder))
            (entry,) = FileJournal(journal).entries()
            assert entry.result is treated.result
            assert treated.was_looked_up
            if held is None:
                assert treated.result is Result.DONE
            else:
                assert treated.result is Result.UNKNOWN
                assert held == plan.targets[0].holds[0]
            waiting = await context.key_writer.key(lock.key(lock.waiter))
            assert waiting is not None

    with contextlib.ExitStack() as stack:
        relays = [stack.enter_context(Relay(member.address)) for member in three_members.members]
        run(scenario({relay.address: relay for relay in relays}))


def test_full_journal_disk_prevents_any_write(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path, small_disk: Path
) -> None:

    async def take() -> bytes:
        async with writing(etcd.address) as writer:
            lock = Lock(writer, prefix + b"orders")
            await lock.take()
            return lock.key(lock.holder)

    key = run(take())
    filler = small_disk / "filler"
    operator = Operator(tmp_path, etcd.endpoint)
    operator.journal = small_disk / "journal.jsonl"
    operator.journal.touch(0o600)
    with contextlib.suppress(OSError):
        filler.write_bytes(b"x" * shutil.disk_usage(small_disk).total)
    named = [b"--prefix", prefix, b"--lock-key", key]
    result = operator.revoke(*named, "--force", "--window=0", "--yes")

    assert (result.status, result.stdout) == (3, "")
    assert "No space left on device" in result.stderr
    assert key in run(keys_under(etcd, prefix))


@pytest.mark.slow
def test_read_only_user_fails_and_is_told_write_access_is_needed(
    etcd_binary: Path, tmp_path: Path
) -> None:

    async def prepare(server: EtcdServer) -> bytes:
        async with writing(server.address) as writer:
            lock = Lock(writer, b"/l/orders")
            await lock.take()
            await writer.allow("root", "secret", None)
            await writer.allow("reader", "secret", b"/l/")
            await writer.demand_users()
            return lock.key(lock.holder)

    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        key = run(prepare(server))
        operator = Operator(tmp_path, server.endpoint)
        flags = ["--user=reader:secret", "--prefix=/l/", "--window=0", "--force"]
        result = operator.revoke(*flags, "--yes", "--lock-key", key)

        (target,) = result.targets
        assert (result.status, target["result"]) == (1, "failed")
        assert "use --user" in target["failure"]
        assert [line["line"] for line in operator.lines] == ["intent", "outcome"]
        assert operator.lines[1]["result"] == "failed"
        again = operator.revoke(*flags, "--lock-key", key)
        assert len(again.planned) == 1
