"""
Remediation against a real etcd, with hooks before and after each write.

Run as a program, it executes a saved plan and sends itself SIGKILL at the chosen step.
"""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from lockdoctor.core.interfaces import KeyWriter, StopRequest
from lockdoctor.core.locks.actions import Action, WriteResult
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import LockId, LockKey, Recipe
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.remediation.context import RemediationContext
from lockdoctor.remediation.executor import ExecutionOptions, execute_plan
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.remediation.plan.journal_entry import Actor
from lockdoctor.remediation.plan.model import ApprovedHold, RevokePlan, Target
from lockdoctor.remediation.plan.serialization import parse_plan
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected

Hook = Callable[[str], Awaitable[None]]


async def _no_hook(_: str) -> None:
    """Do nothing: the default hook."""


class SteeredKeyWriter:
    """A KeyWriter that calls a hook before and after each write."""

    def __init__(self, key_writer: KeyWriter) -> None:
        """Wrap a real key writer."""
        self.before: Hook = _no_hook
        """Awaited with the name of each write before the request is sent."""
        self.after: Hook = _no_hook
        """Awaited with the name of each write after its response arrives."""
        self._key_writer = key_writer

    async def key(self, key: bytes, revision: int | None = None) -> LockKey | None:
        """Read one key."""
        return await self._key_writer.key(key, revision)

    async def delete(self, keys: Sequence[LockKey]) -> WriteResult:
        """Delete keys in a guarded transaction."""
        return await self._with_hooks("delete", self._key_writer.delete(keys))

    async def move(self, keys: Sequence[LockKey], to: LeaseId) -> WriteResult:
        """Move keys to another lease in a guarded transaction."""
        return await self._with_hooks("move", self._key_writer.move(keys, to))

    async def create(self, keys: Sequence[LockKey], lease_id: LeaseId) -> WriteResult:
        """Create keys unless they exist."""
        return await self._with_hooks("create", self._key_writer.create(keys, lease_id))

    async def grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseId:
        """Grant a lease."""
        return await self._with_hooks("grant", self._key_writer.grant(ttl_s, lease_id))

    async def revoke(self, lease_id: LeaseId) -> WriteResult:
        """Revoke a lease."""
        return await self._with_hooks("revoke", self._key_writer.revoke(lease_id))

    async def _with_hooks[T](self, step: str, work: Awaitable[T]) -> T:
        await self.before(step)
        result = await work
        await self.after(step)
        return result


@asynccontextmanager
async def context_at(
    journal: Path, *endpoints: str, command_timeout_s: float = 8.0, look_up_s: float = 15.0
) -> AsyncIterator[tuple[RemediationContext, SteeredKeyWriter]]:
    """Connect to etcd and yield a remediation context and its hooked key writer."""
    clock = SystemClock()
    async with connected(*endpoints, command_timeout_s=command_timeout_s) as cluster:
        key_writer = SteeredKeyWriter(EtcdWriter(cluster.connection, clock))
        context = RemediationContext(
            cluster=cluster,
            key_writer=key_writer,
            journal=FileJournal(journal),
            clock=clock,
            actor=Actor(user="ops", host="bastion", pid=os.getpid()),
            recipes=load_built_in_recipes(),
            read_back_timeout_s=look_up_s,
        )
        yield context, key_writer


async def plan_for(
    context: RemediationContext, name: bytes, lease_id: LeaseId, action: Action
) -> RevokePlan:
    """Plan the remediation of the Go mutex that this lease holds, as if it had leaked."""
    hold = await context.key_writer.key(name + b"/%x" % lease_id)
    assert hold is not None
    status = await context.cluster.status()
    (lease,) = [r async for r in context.cluster.read_leases([lease_id], with_keys=False)]
    assert isinstance(lease, LeaseSample)
    target = Target(
        action=action,
        lease_id=lease_id,
        granted_ttl_s=lease.granted_ttl_s,
        approved_holds=(
            ApprovedHold(lock=LockId(name, Recipe.GO_MUTEX), hold=hold, is_holder=True),
        ),
        verdict=VerdictKind.LEAKED_LOCK,
        confidence=Confidence.PROVEN,
        evidence=(),
    )
    return RevokePlan(
        made_at=context.clock.now(),
        cluster_id=status.cluster_id,
        raft_term=status.raft_term,
        prefixes=(name,),
        quarantine_s=60,
        targets=(target,),
    )


async def end_at(step: str, moment: str, plan: RevokePlan, journal: Path, endpoint: str) -> None:
    """Execute a saved plan, and kill this process with SIGKILL before or after a step."""

    async def die(current_step: str) -> None:
        if current_step == step:
            os.kill(os.getpid(), signal.SIGKILL)

    async with context_at(journal, endpoint) as (context, key_writer):
        setattr(key_writer, moment, die)
        await execute_plan(context, plan, ExecutionOptions(), StopRequest())


if __name__ == "__main__":
    _, kill_step, kill_moment, file, journal_path, etcd_endpoint = sys.argv
    saved = parse_plan(Path(file).read_text(encoding="utf-8"))
    asyncio.run(end_at(kill_step, kill_moment, saved, Path(journal_path), etcd_endpoint))
