"""
Watch all keys to see which leases are in use: during `revoke --sessions`, and while a plan runs.

A lease belongs to no prefix. A session that locks under /billing/ for 10ms at a time is keyless in
every sample, so a scan of /orders/ alone would take it for a leaked one.
"""

import asyncio
from contextlib import aclosing

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchGap
from lockdoctor.core.interfaces import Clock, Cluster
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import AccessDeniedError, ClusterError

MAX_WATCHED_BYTES = 20_000_000
"""etcd sends every value to a watcher, so a busy cluster's watch is closed after this much."""

EVENT_OVERHEAD_BYTES = 30
"""About what an event's revisions and lease ID take. Without it, tiny writes would be free."""

CATCH_UP_TIMEOUT_S = 5.0


class LeaseUseWatch:
    """Records when each lease last got a key, anywhere in the cluster. It keeps no key or value."""

    def __init__(self, cluster: Cluster, clock: Clock, revision: int) -> None:
        """Start watching after the cluster's current revision."""
        self.used_at: dict[LeaseId, float] = {}
        self.gap: CoverageGapReason | str | None = None
        """Why writes were missed. A lease that is not in `used_at` may then be in use too."""
        self._cluster = cluster
        self._clock = clock
        self._revision = revision
        self._task = asyncio.ensure_future(self._run())

    async def catch_up(self, revision: int = 0) -> None:
        """
        Wait for the writes up to a revision, by default all. Record a gap if they do not arrive.

        Raises:
            WrongClusterError: The watch reached a different cluster.
        """
        # Every revision changes a key, so a watch of all keys gets an event for the latest one.
        revision = revision or (await self._cluster.status()).revision
        give_up_at = self._clock.now() + CATCH_UP_TIMEOUT_S
        while self._revision < revision and not (self.gap or self._task.done()):
            if self._clock.now() > give_up_at:
                self.gap = CoverageGapReason.WATCH_FELL_BEHIND
            await self._clock.sleep(0.02)
        if self._task.done():
            self._task.result()

    async def close(self) -> None:
        """Stop watching."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _run(self) -> None:
        try:
            await self._read_events()
        except AccessDeniedError:
            self.gap = CoverageGapReason.KEYS_HIDDEN
        except ClusterError as error:
            self.gap = str(error)

    async def _read_events(self) -> None:
        watched_bytes = 0
        async with aclosing(self._cluster.watch(b"", self._revision + 1)) as events:
            async for event in events:
                match event:
                    case WatchGap():
                        self.gap = event.why
                    case KeyPut(key=key):
                        self._revision = event.revision
                        self.used_at[key.lease_id] = event.seen_at
                        watched_bytes += EVENT_OVERHEAD_BYTES + len(key.key) + key.value_size
                    case KeyDeleted():
                        self._revision = event.revision
                        watched_bytes += EVENT_OVERHEAD_BYTES + len(event.key)
                if watched_bytes >= MAX_WATCHED_BYTES:
                    self.gap = CoverageGapReason.TOO_MANY_WRITES
                    return
