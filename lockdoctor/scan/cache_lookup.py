"""Let `check` skip the locks whose verdicts cannot have changed since an earlier check."""

import contextlib
from collections.abc import Iterable, Sequence
from itertools import chain
from random import Random

from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.verdict_cache import (
    is_refresh_due,
    pick_spot_checks,
    select_skippable_locks,
)
from lockdoctor.core.inference.deadlines import is_expired_unrevoked
from lockdoctor.core.inference.earlier_waiters import SearchTurn, choose_holders
from lockdoctor.core.interfaces import Cluster, LeaseList, MemberStatus
from lockdoctor.core.locks.leases import FailedSample, LeaseId
from lockdoctor.core.locks.locks import KeySnapshot
from lockdoctor.core.model.cached_verdicts import CachedLock, CacheUpdate, StoredCache
from lockdoctor.errors import ClusterError
from lockdoctor.scan.history_access import RunHistory
from lockdoctor.scan.request import ScanRequest

MAX_RECHECKED_LEASES = 500
"""
If at most this many leases have keys outside the prefixes, every check samples all of them.

Any such lease may have lost its keys since the last check, and it is not counted as keyless until
it is sampled again. If there are more of these leases, they are sampled in rotation.
"""


class VerdictCache:
    """Loads the verdict cache for one check, and decides which locks the check can skip."""

    def __init__(self, cluster: Cluster, request: ScanRequest, history: RunHistory) -> None:
        self.lookup_count = 0
        self.leases: frozenset[LeaseId] = frozenset()
        """
        The leases that need no sample: those of skipped locks, and of keys outside the prefixes.
        """
        self.listed: LeaseList | None = None
        """The cluster's lease list, if the run also scans keyless leases."""
        self.search = SearchTurn()
        """The cached locks whose turn it is to be searched for waiters that gave up."""
        self._cluster = cluster
        self._request = request
        self._history = history
        self._stored = StoredCache()
        self._skipped: Sequence[CachedLock] = ()

    async def skip_cached_locks(
        self, status: MemberStatus, snapshots: Sequence[KeySnapshot]
    ) -> list[KeySnapshot]:
        """
        Return the snapshots without the keys of locks whose cached verdicts are still valid.

        The cache assumes that a lease has been kept alive if it still exists. If a spot check finds
        a lease that has expired but was not revoked, no lock is skipped.
        """
        if self._request.scans_sessions:
            with contextlib.suppress(ClusterError):  # `list_leases` retries, and reports it
                self.listed = await self._cluster.leases()
        self._stored = stored = self._history.load_cached_verdicts(status, snapshots)
        now = min(snapshot.asked_at for snapshot in snapshots)
        keys = [key for snapshot in snapshots for key in snapshot.keys]
        lease_ids = self.listed.lease_ids if self.listed else None
        revision = min(snapshot.revision for snapshot in snapshots)
        mutexes = ((key, cached.kind) for key, cached in stored.locks if not key.value_size)
        self.search = choose_holders(mutexes, keys, revision, stored.turn)
        skippable = select_skippable_locks(
            stored, keys, lease_ids, self._request.policy, now, self.search.chosen
        )
        spot_checks = pick_spot_checks(skippable, status.raft_term, now, Random(now))  # noqa: S311 - not a secret
        if await self._fails_spot_check(spot_checks):
            return list(snapshots)
        self._skipped = skippable
        # The leases of skipped locks need no sample. If many leases have keys outside the prefixes,
        # each check samples only some of them, in rotation (`turn` counts the checks).
        rotated = stored.in_use if len(stored.in_use) > MAX_RECHECKED_LEASES else ()
        elsewhere = (lease for lease in rotated if not is_refresh_due(lease, stored.turn))
        self.leases = frozenset(chain((key.lease_id for key, _ in skippable), elsewhere))
        names = {key.key for key, _ in skippable}
        return (
            [_remove_keys(snapshot, names) for snapshot in snapshots] if names else list(snapshots)
        )

    def build_update(self) -> CacheUpdate:
        """Return the cache update: skipped locks stay cached, and all others are dropped."""
        kept = {key.key for key, _ in self._skipped}
        rescanned = (key.key for key, _ in self._stored.locks if key.key not in kept)
        return CacheUpdate(
            # The update count of the cache when it was read, to detect a concurrent check.
            turn=self._stored.turn,
            skipped=self._skipped,
            # Stale keys were rewritten or deleted since their verdict was cached.
            dropped=(*self._stored.stale_keys, *rescanned),
        )

    async def _fails_spot_check(self, lease_ids: Iterable[LeaseId]) -> bool:
        """Sample the leases. Return True if any is unreadable, or has expired but still exists."""
        chosen = list(lease_ids)
        if not chosen:
            return False
        self.lookup_count += len(chosen)
        try:
            responses = [
                response async for response in self._cluster.read_leases(chosen, with_keys=False)
            ]
        except ClusterError:
            return True
        return any(
            isinstance(response, FailedSample) or is_expired_unrevoked(response)
            for response in responses
        )


def _remove_keys(snapshot: KeySnapshot, names: set[bytes]) -> KeySnapshot:
    """Return a snapshot without the named keys, which are added to its count of dropped keys."""
    keys = tuple(key for key in snapshot.keys if key.key not in names)
    left_out_count = snapshot.dropped_count + len(snapshot.keys) - len(keys)
    return replace(snapshot, keys=keys, dropped_count=left_out_count)
