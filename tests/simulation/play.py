"""Replays a world's calls on the fake cluster while lockdoctor's real workflows scan it."""

import asyncio
import tempfile
from collections.abc import AsyncIterator, Iterable
from dataclasses import asdict, dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any
from unittest import mock

from msgspec.structs import replace

from lockdoctor.core.inference.watch_events import WatchEvent
from lockdoctor.core.interfaces import LeaseList, MemberStatus, StopRequest
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import FailedSample, LeaseId, Sample
from lockdoctor.core.locks.locks import KeySnapshot, Kind, LockKey
from lockdoctor.core.locks.plain_keys import MayMatter
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, TreatSettings
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ClusterUnreachableError, WrongClusterError
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.remediation.context import RemediationContext
from lockdoctor.remediation.plan.model import Selection, Target
from lockdoctor.remediation.planner import plan_revocation
from lockdoctor.remediation.unattended import remediate_unattended
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.simulation.clients.aged import LockWithPast
from tests.simulation.clients.locking import Client, Holder
from tests.simulation.clients.products import Readers
from tests.simulation.clients.serving import Election, Registrations, Reregistering, Writer
from tests.simulation.earlier_runs import EarlierRuns
from tests.simulation.endings import read_past_holds
from tests.simulation.truth import START, Truth
from tests.simulation.world import PREFIX, RunSpec, World
from tests.simulation.world import Limits as Stated
from tests.support.factories.remediation import OPERATOR
from tests.support.fakes import cluster as fakes
from tests.support.fakes.cluster import FakeClock, FakeCluster, FakeJournal
from tests.support.fakes.key_writer import FakeKeyWriter

MEMBERS = frozenset({0x8E9E05C52164694D, 2, 3})
MIN_HELD_S = 20.0
MEMORY = Path("/dev/shm")  # noqa: S108  # only the parent of a randomly named directory


@dataclass
class Run:
    """One run of lockdoctor and its report."""

    look: RunSpec
    limits: Stated
    """The limits configured for this run."""
    started_at: float
    """On the true clock, like every time in this class."""
    request: ScanRequest
    report: Report = field(init=False)
    keys_read_at: list[float] = field(default_factory=list)
    last_read_at: dict[bytes, float] = field(default_factory=dict)
    """When each prefix was last read."""

    @property
    def judged_by(self) -> str:
        """Return the settings that the run's verdicts depend on."""
        return self.request.judged_by

    @property
    def policy(self) -> Policy:
        """Return the configured policy."""
        return self.request.policy

    @property
    def read_at(self) -> float:
        """Return when the keys were last read."""
        return self.keys_read_at[-1]

    def true(self, moment: float) -> float:
        """Convert a time on the run's clock to the true time."""
        return moment - self.look.clock_s

    @cached_property
    def ended_at(self) -> float:
        """Return when the run finished reading."""
        return self.true(self.report.started_at) + self.report.watched_s


@dataclass
class Played:
    """The result of playing a world: its ground truth, reports and remediations."""

    world: World
    truth: Truth
    runs: list[Run] = field(default_factory=list)
    treated: list[tuple[float, LockKey]] = field(default_factory=list)
    """Every key that the last run deleted or changed, and when."""
    targets: list[tuple[Run, Target]] = field(default_factory=list)
    """Every target that was planned by default or remediated."""
    past_holds: list[PastHold] = field(default_factory=list)
    """What the history has recorded of ended holds after the last run."""
    denied_leases: frozenset[int] = frozenset()
    difference: str | None = None
    """How the fake cluster differs from the model. Any difference invalidates the predicates."""


class PlayedCluster(FakeCluster):
    """A fake cluster that replays the recorded calls and records when keys are read."""

    def __init__(self, clock: FakeClock, truth: Truth) -> None:
        """Schedule all recorded calls."""
        super().__init__(clock)
        self.run: Run | None = None
        self.rebuilds = 0
        acts = {
            "grant": self.grant,
            "put": self.put,
            "delete": self.delete,
            "revoke": self.revoke,
            "keep_alive": self.keep_alive,
            "keep": self._keep,
            "write_elsewhere": self._write_elsewhere,
            "change_leader": lambda lag: self.change_leader(term_lag_s=lag),
            "compact": self.compact,
            "lose": self.lose,
            "haunt": self.ghosts.add,
            "rebuild": self._rebuild,
            "break_revokes": lambda: setattr(self, "is_unable_to_revoke", True),
        }
        self._agenda = [
            (act.at, number - len(truth.acts), lambda a=act: acts[a.name](*a.args))  # type: ignore[misc, operator]
            for number, act in enumerate(truth.acts)
        ]

    async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
        """Read keys, and record the time in the current run."""
        snapshot = await super().keys(prefix, may_matter)
        if self.run is not None:
            self.run.keys_read_at.append(snapshot.answered_at)
            self.run.last_read_at[prefix] = snapshot.answered_at
        return snapshot

    async def members(self) -> frozenset[int]:
        """Return the members, including the one that the lease IDs encode."""
        await super().members()
        return MEMBERS

    async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
        """Watch a prefix, and fail once the cluster has been rebuilt."""
        before = self.rebuilds
        async for event in super().watch(prefix, from_revision):
            if self.rebuilds != before:
                raise ClusterUnreachableError("etcd does not answer")
            yield event

    def _keep(self, lease_id: LeaseId, until: float) -> None:
        lease = self._leases[lease_id]
        lease.deadline = until + lease.granted_ttl_s
        self._plan_expiry(lease_id)

    def _write_elsewhere(self, writes: int) -> None:
        self._revision += writes

    def _rebuild(self, is_another: bool) -> None:  # noqa: FBT001  # replayed positionally
        self.rebuilds += 1
        self.cluster_id += is_another
        if is_another and self.run is not None:  # each answer's cluster ID is compared
            self.unreachable = WrongClusterError("another cluster has answered")
        self._keys, self._leases, self._log = {}, {}, []
        self.ghosts, self._compacted = set(), 0
        self._revision, self._term, self._term_before = 1, 2, 2
        self._expired += 1  # as the start time of a new process changes the count's state


class ShiftedClock(FakeClock):
    """A host clock with a fixed offset from the world's clock."""

    def __init__(self, clock: FakeClock, by_s: float) -> None:
        """Offset the world's clock by `by_s` seconds."""
        super().__init__()
        self._true, self._by_s = clock, by_s

    def now(self) -> float:
        """Return the shifted time."""
        return self._true.now() + self._by_s

    async def sleep(self, seconds: float) -> None:
        """Sleep in the world's time."""
        await self._true.sleep(seconds)


class ShiftedCluster:
    """The cluster as seen from a host whose wall clock is offset."""

    def __init__(self, cluster: PlayedCluster, by_s: float) -> None:
        """Offset every timestamp in every response by `by_s` seconds."""
        self._cluster, self._by_s = cluster, by_s
        self.notes: list[str] = []

    async def status(self) -> MemberStatus:
        """Read the status."""
        return self._shifted(await self._cluster.status())

    async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
        """Read keys."""
        return self._shifted(await self._cluster.keys(prefix, may_matter))

    async def count_keys(self, prefix: bytes, *, outside: bool = False, revision: int = 0) -> int:
        """Count keys."""
        return await self._cluster.count_keys(prefix, outside=outside, revision=revision)

    async def read_revision(self, prefix: bytes) -> KeySnapshot:
        """Read the revision."""
        return self._shifted(await self._cluster.read_revision(prefix))

    async def oldest_keys(
        self, prefix: bytes, revision: int, limit: int = 1, *, keys_only: bool = False
    ) -> KeySnapshot | None:
        """Read the oldest keys at a revision."""
        snapshot = await self._cluster.oldest_keys(prefix, revision, limit, keys_only=keys_only)
        return snapshot and self._shifted(snapshot)

    async def replay_history(self):
        """List every key that was ever written."""
        return await self._cluster.replay_history()

    async def leases(self) -> LeaseList:
        """List the leases."""
        return self._shifted(await self._cluster.leases())

    async def members(self) -> frozenset[int]:
        """Read the members."""
        return await self._cluster.members()

    async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
        """Watch a prefix."""
        async for event in self._cluster.watch(prefix, from_revision):
            yield replace(event, seen_at=event.seen_at + self._by_s)

    async def read_leases(
        self, lease_ids: Iterable[LeaseId], *, with_keys: bool
    ) -> AsyncIterator[Sample | FailedSample]:
        """Look up leases."""
        async for sample in self._cluster.read_leases(lease_ids, with_keys=with_keys):
            yield self._shifted(sample)

    async def close(self) -> None:
        """Do nothing."""

    def _shifted(self, answer: Any) -> Any:
        moments = {
            name: getattr(answer, name) + self._by_s
            for name in ("asked_at", "answered_at")
            if hasattr(answer, name)
        }
        return replace(answer, **moments)


KIND_OF = {
    Registrations: Kind.REGISTRATION,
    Reregistering: Kind.REGISTRATION,
    Readers: Kind.REGISTRATION,
    Election: Kind.ELECTION,
}
"""The kind to configure for each client type. It never overrides a product's known kinds."""


def _kind(client: Client) -> Kind:
    if isinstance(client, Writer):
        return Kind.REGISTRATION if client.what == "beat" else Kind.IGNORE
    return KIND_OF.get(type(client), Kind.LOCK)


def _configured_prefix(client: Client) -> bytes:
    """Return the prefix to configure a kind for. A holder's other keys are not locks."""
    return client.lock if isinstance(client, Holder | LockWithPast) else client.prefix


def policy_of(world: World, look: RunSpec) -> Policy:
    """Return the policy that the operator configured for one run."""
    configured = {k: v for k, v in asdict(world.limits[look.limits]).items() if v is not None}
    overrides = Limits(**configured)  # type: ignore[typeddict-item]  # the same names
    treatment = TreatSettings(
        how=Action.RELEASE, min_held_s=MIN_HELD_S, min_runs=2, max_per_run=9, max_per_day=9
    )
    tables = [ConfigTable(PREFIX, {}, treatment if world.treats else None)]
    if world.kinds_stated:
        for client in world.clients:
            client_limits = Limits(kind=_kind(client))
            tables.append(
                ConfigTable(_configured_prefix(client), client_limits, tables[0].remediation)
            )
    return Policy(tables=tuple(tables), overrides=overrides, is_alerting=not look.window_s)


def request_of(world: World, look: RunSpec) -> ScanRequest:
    """Return the scan request for one run."""
    return ScanRequest(
        prefixes=world.prefixes,
        policy=policy_of(world, look),
        window_s=look.window_s,
        mode=ScanMode.SCAN if look.window_s else ScanMode.CHECK,
        uses_verdict_cache=not (look.window_s or world.examines_all),
        scans_sessions=look.sessions,
        may_follow_up=look.follows_up,
        options=frozenset({str(look.at_s)} if look.follows_up else ()),
    )


def play(world: World) -> Played:
    """Simulate a world and run lockdoctor against it."""
    played = Played(world, world.lived())
    parent_dir = MEMORY if MEMORY.is_dir() else None
    # Watches need no finer resolution here, and each poll costs CPU time.
    coarse_polling = mock.patch.object(fakes, "POLL_S", 0.5)
    with coarse_polling, tempfile.TemporaryDirectory(dir=parent_dir) as directory:
        asyncio.run(_play(played, Path(directory) / "history"))
    return played


async def _play(played: Played, history: Path) -> None:
    world, truth = played.world, played.truth
    clock = FakeClock(truth.began_at)
    cluster = PlayedCluster(clock, truth)
    deny(played, cluster)
    for look in world.looks:
        await clock.sleep(START + look.at_s - clock.now())
        run = Run(look, world.limits[look.limits], clock.now(), request_of(world, look))
        try:
            await _run_scan(run, cluster, clock, history, truth)
        except WrongClusterError:
            continue  # the run failed, so there is no report to check
        played.runs.append(run)
        await _remediate(
            played, run, cluster, clock, treats=world.treats and look is world.looks[-1]
        )
        if not played.treated:
            played.difference = played.difference or difference(truth, cluster)
    played.past_holds = read_past_holds(history, cluster.cluster_id, clock.now())


def deny(played: Played, cluster: PlayedCluster) -> None:
    """Apply the world's permission restrictions to the cluster."""
    world = played.world
    cluster.lease_list_denied = world.lease_list_denied
    cluster.attached_keys_denied = world.keys_of_leases_denied
    if world.leases_denied:
        played.denied_leases = frozenset(list(played.truth.leases)[:: world.leases_denied])
        cluster.denied_leases = {LeaseId(lease_id) for lease_id in played.denied_leases}


async def _run_scan(
    run: Run, cluster: PlayedCluster, clock: FakeClock, history: Path, truth: Truth
) -> None:
    by_s, boot = run.look.clock_s, f"boot-{run.look.boot}"
    own_clock = ShiftedClock(clock, by_s) if by_s else clock
    host_cluster = ShiftedCluster(cluster, by_s) if by_s else cluster
    anchor = ClockAnchor(wall_at=own_clock.now(), boot_id=boot, steady_at=clock.now())
    cluster.run = run
    counter = cluster.read_expiry_state if run.request.mode is ScanMode.CHECK else None
    try:
        with open_history(history, anchor) as store:
            earlier = EarlierRuns(store, truth, own_clock, clock.now()) if truth.aged else store
            run.report = await scan(
                run.request,
                ScanEnvironment(
                    host_cluster, own_clock, history=earlier, read_expiry_state=counter
                ),
            )
    finally:
        cluster.run = cluster.unreachable = None


async def _remediate(
    played: Played, run: Run, cluster: PlayedCluster, clock: FakeClock, *, treats: bool
) -> None:
    """Build the default plans and, if `treats`, remediate what the policy allows."""
    by_s = run.look.clock_s
    key_writer = FakeKeyWriter(cluster, clock)
    context = RemediationContext(
        cluster=ShiftedCluster(cluster, by_s) if by_s else cluster,
        key_writer=key_writer,
        journal=FakeJournal(),
        clock=ShiftedClock(clock, by_s) if by_s else clock,
        actor=OPERATOR,
        recipes=load_built_in_recipes(),
    )
    for selection in (Selection(), Selection(sessions=True)):  # the holds, then the sessions
        plan = await plan_revocation(context, run.report, selection)
        played.targets += [(run, target) for target in plan.targets]
    if treats:
        done = await remediate_unattended(context, run.report, run.policy, StopRequest())
        played.targets += [(run, result.target) for result in done.results]
        played.treated += [(clock.now(), key) for _, key in key_writer.touched]


def difference(truth: Truth, cluster: FakeCluster) -> str | None:
    """Describe how the fake cluster differs from the model, or return None."""
    cluster._settle()
    now = cluster.now
    model_keys = {
        life.key: (life.create_revision, life.lease_at(now)) for life in truth.keys_at(now)
    }
    fake_keys = {
        key: (stored.create_revision, stored.lease_id) for key, stored in cluster._keys.items()
    }
    if model_keys != fake_keys:
        return f"keys at {now - START}: {model_keys} and {fake_keys}"
    live_leases = {lease.id for lease in truth.leases.values() if lease.lives_at(now)}
    if live_leases != set(cluster._leases):
        return f"leases at {now - START}: {live_leases ^ set(cluster._leases)}"
    if truth.revision_at(now) != cluster.revision:
        return f"revision at {now - START}: {truth.revision_at(now)} and {cluster.revision}"
    return None
