"""Clusters whose clients react to lockdoctor's writes, and the addresses that lead to them."""

import heapq
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.interfaces import MemberStatus
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import KeySnapshot
from lockdoctor.core.locks.plain_keys import MayMatter
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.connection.connection import Connection
from lockdoctor.etcd.connection.errors import read_denied_error
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.processes.server_metrics.expiry_count import ExpiryCounter
from tests.golden.record.machine import _act_as
from tests.simulation.obedient.services import Service, is_healthy
from tests.simulation.play import PlayedCluster
from tests.simulation.truth import KeyLife, Truth
from tests.support.fakes.cluster import FakeClock
from tests.support.fakes.key_writer import FakeKeyWriter

MONITOR = "monitor"
"""The etcd user with the read-only role."""
PASSWORD = "secret"

_BEFORE_EXPIRIES = -(10**9)
"""Sorts the clients' calls before the cluster's own events of the same moment, as in Truth."""


class LiveCluster(PlayedCluster):
    """A cluster whose ground truth advances with the clock, instead of being recorded first."""

    def __init__(self, clock: FakeClock, truth: Truth, services: Sequence[Service]) -> None:
        """Follow a ground truth, starting with the calls that it has already recorded."""
        super().__init__(clock, truth)
        self._agenda.clear()  # `_settle` replays them, and a second grant would drop a lease's keys
        self.truth, self.services = truth, services
        self.latency_s = 0.0  # so that no timestamp depends on event loop iterations
        self.address = ""
        """The address of the latest connection."""
        self.user: str | None = None
        """The etcd user of the latest connection."""
        self.readable: tuple[str, ...] | None = None
        """The prefixes that users other than root may read; None if authentication is off."""
        self.read_prefixes: set[str] = set()
        self.ended: list[tuple[KeyLife, bool]] = []
        """Each key that lockdoctor has deleted, and whether it was healthy."""
        self._replayed = 0

    async def status(self) -> MemberStatus:
        """Return the status, with the address that was dialed."""
        return replace(await super().status(), endpoint=self.address)

    async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
        """Read keys, and record the prefix unless the read is denied."""
        snapshot = await super().keys(prefix, may_matter)
        self.read_prefixes.add(prefix.decode())
        return snapshot

    def revoke(self, lease_id: LeaseId) -> None:
        """Replay a revoke, or pass lockdoctor's own to the ground truth first."""
        if self._is_settling:
            super().revoke(lease_id)
            return
        lease = self.truth.leases[lease_id]
        self._record_ends(sorted(lease.keys))
        self.truth.revoke(lease)
        self._settle()

    def delete(self, key: bytes) -> None:
        """Replay a delete, or pass lockdoctor's own to the ground truth first."""
        if self._is_settling:
            super().delete(key)
            return
        self._record_ends([key])
        self.truth.delete(key)
        self._settle()

    def _refuse_denied(self, prefix: bytes) -> None:
        if self.readable is None or self.user == "root":
            return
        if not prefix.decode().startswith(self.readable):
            raise read_denied_error(self.user, prefix, is_prefix=True)

    def _record_ends(self, keys: Sequence[bytes]) -> None:
        lives = [self.truth.keys[key] for key in keys]
        self.ended += [(life, is_healthy(self.truth, life)) for life in lives]

    def _settle(self) -> None:
        if not self._is_settling:
            self.truth.run(self.clock.now())
            for act in self.truth.acts[self._replayed :]:
                self._replayed += 1
                call = partial(getattr(self, act.name), *act.args)
                heapq.heappush(self._agenda, (act.at, _BEFORE_EXPIRIES + self._replayed, call))
        super()._settle()


def route(patch: pytest.MonkeyPatch, clusters: Mapping[str, LiveCluster]) -> None:
    """Lead each connection to the cluster at its first endpoint. Use it inside `machine`."""
    create = Connection.__init__

    def create_with_user(connection: Any, settings: Any, clock: FakeClock) -> None:
        create(connection, settings, clock)
        connection.login = settings.user

    async def connect(connection: Any) -> None:
        address = connection.endpoints[0].removeprefix("http://")
        cluster = clusters[address]
        cluster.address, cluster.user = address, connection.login
        connection.identity.require(cluster.cluster_id, address)
        _act_as(patch, EtcdCluster, cluster)
        _act_as(patch, EtcdWriter, FakeKeyWriter(cluster, cluster.clock))
        connected[:] = [cluster]

    connected: list[LiveCluster] = []
    patch.setattr(Connection, "__init__", create_with_user)
    patch.setattr(Connection, "open", connect)
    patch.setattr(
        ExpiryCounter, "read_state", lambda _, status: connected[0].read_expiry_state(status)
    )
