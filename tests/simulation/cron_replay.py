"""Plays a lock's holds on a fake etcd, and runs lockdoctor's own `check` every five minutes."""

import asyncio
import math
import tempfile
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult, Health
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.simulation.companies import NEVER, LockUse, Use
from tests.simulation.cron_model import CRON_S
from tests.simulation.play import MEMORY
from tests.support.fakes.cluster import REVOKED_AFTER_S, START, FakeClock, FakeCluster

CHECK = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(is_alerting=True),
    window_s=0.0,
    mode=ScanMode.CHECK,
    scans_sessions=True,
    uses_verdict_cache=True,
)


def replay(
    lock: LockUse, wanted_s: float, settings: Limits | None = None
) -> dict[Use, list[tuple[float, bool]]]:
    """
    Return the time of each check during each hold, and whether it warned.

    Args:
        wanted_s: How long after the start of each hold another client first wants the lock.
        settings: Those of its table.
    """
    request = replace(CHECK, policy=Policy(overrides=settings or Limits(), is_alerting=True))
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory:
        return asyncio.run(_Replay(lock, wanted_s, request).run(Path(directory) / "history"))


class _Cluster(FakeCluster):
    """Computes the TTL of a session when it is read: days of keepalives would be too slow."""

    def open_session(self, ttl_s: int) -> LeaseId:
        lease_id = self.grant(ttl_s)
        self._leases[lease_id].deadline = math.inf
        return lease_id

    def _read(self, lease_id, asked_at, answered_at, *, with_keys):
        lease = self._leases.get(lease_id)
        if lease is None or lease.deadline < math.inf:
            return super()._read(lease_id, asked_at, answered_at, with_keys=with_keys)
        lease.deadline = asked_at + lease.granted_ttl_s - asked_at % (lease.granted_ttl_s / 3)
        sample = super()._read(lease_id, asked_at, answered_at, with_keys=with_keys)
        lease.deadline = math.inf
        return sample


class _Replay:
    """One lock on a fake etcd. Times are seconds from the first check."""

    def __init__(self, lock: LockUse, wanted_s: float, request: ScanRequest) -> None:
        self._lock, self._request = lock, request
        self._clock = FakeClock()
        self._cluster = _Cluster(self._clock)
        self._cluster.put(b"/l/config", b"x")
        for use in lock.uses:
            self._at(use.start - use.waited_s, self._hold, use)
            at = use.start + wanted_s
            while at < use.end - CRON_S / 10:
                self._at(at, self._attempt, use)
                at += 1 / lock.per_s if lock.per_s and lock.patience_s < NEVER else NEVER

    async def run(self, history: Path) -> dict[Use, list[tuple[float, bool]]]:
        checks: dict[Use, list[tuple[float, bool]]] = {use: [] for use in self._lock.uses}
        for number in range(math.ceil(self._lock.uses[-1].end / CRON_S)):
            at = number * CRON_S
            await self._clock.sleep(START + at - self._clock.now())
            warns = await self._check(history)
            for use in (use for use in self._lock.uses if use.start < at < use.end):
                checks[use].append((at, warns))
        return checks

    def _at(self, moment: float, action, *args) -> None:
        self._cluster.at(START + moment, partial(action, *args))

    def _enqueue(self, use: Use) -> tuple[bytes, LeaseId]:
        lease = self._cluster.open_session(self._lock.own.ttl_s)
        key = b"/l/orders-%d/%x" % (use.name, lease)
        self._cluster.put(key, lease_id=lease)
        return key, lease

    def _hold(self, use: Use) -> None:
        key, lease = self._enqueue(use)
        if use.has_lapsed:  # this last keepalive gives the lease a deadline again
            expires_in_s = self._lock.own.ttl_s + REVOKED_AFTER_S
            self._at(use.end - expires_in_s, self._cluster.keep_alive, lease)
        elif self._lock.own.per_attempt:
            self._at(use.end, self._cluster.revoke, lease)
        else:  # its process keeps the session until after the next check
            self._at(use.end, self._cluster.delete, key)
            self._at(use.end + CRON_S, self._cluster.revoke, lease)

    def _attempt(self, use: Use) -> None:
        """Queue a client that times out, or that leaves just before the hold ends."""
        _, lease = self._enqueue(use)
        gives_up_at = min(self._cluster.now - START + self._lock.patience_s, use.end - 1.0)
        self._at(gives_up_at, self._cluster.revoke, lease)

    async def _check(self, history_path: Path) -> bool:
        cluster, now = self._cluster, self._clock.now()
        anchor = ClockAnchor(wall_at=now, boot_id="a", steady_at=now)
        with open_history(history_path, anchor) as history:
            environment = ScanEnvironment(
                cluster, self._clock, history=history, read_expiry_state=cluster.read_expiry_state
            )
            report = await scan(self._request, environment)
        limits = MetricLimits(warning={}, critical={})
        result = CheckResult(report=report, took_s=0.0, limits=limits, first_run_unknown=False)
        return result.health in {Health.WARNING, Health.CRITICAL}
