"""Keep checking, while a plan runs, that each lease to revoke has served only one hold."""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager

from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.errors import ClusterError
from lockdoctor.remediation.lease_use import HoldHistory
from lockdoctor.remediation.plan.model import RevokePlan

logger = logging.getLogger(__name__)

CATCH_UP_TIMEOUT_S = 5.0


class ProofWatch:
    """
    The leases that are still proven to have served only their planned hold.

    One watch of all keys serves a whole plan. Replaying the history before each write would add up
    to 100ms per lease, because etcd serves a watch that starts in the past only that often.
    """

    def __init__(
        self, proven: dict[LeaseId, Hold], events: AsyncGenerator[WatchEvent], revision: int
    ) -> None:
        self._proven = proven
        self._events = events
        self._revision = revision
        """The revision up to which the proofs have been checked."""

    async def check(self, lease_id: LeaseId, revision: int) -> bool:
        """Return whether the lease is known to have had no other key up to this revision."""
        try:
            async with asyncio.timeout(CATCH_UP_TIMEOUT_S):
                # Every revision changes a key, so a watch of all keys has an event for each.
                while lease_id in self._proven and self._revision < revision:
                    self._apply(await anext(self._events))
        except (TimeoutError, ClusterError) as error:
            logger.info("The watch for other holds has failed: %r", error)
            self._proven.clear()
        return lease_id in self._proven

    def _apply(self, event: WatchEvent) -> None:
        if isinstance(event, WatchGap):
            self._proven.clear()
        if isinstance(event, KeyPut) and self._proven.get(event.key.lease_id) != event.key.hold:
            self._proven.pop(event.key.lease_id, None)
        if isinstance(event, KeyPut | KeyDeleted):
            self._revision = event.revision


@asynccontextmanager
async def watch_proofs(
    cluster: Cluster, plan: RevokePlan, revision: int
) -> AsyncIterator[ProofWatch]:
    """Check a plan's proofs up to the current revision, and follow them from there."""
    keys = [key for target in plan.targets if target.needs_proof for key in target.holds]
    # A session may have served other holds while the plan was saved, or on the screen.
    if revision != plan.revision:
        history = HoldHistory(cluster)
        keys = [key for key in keys if await history.is_only_hold(key)]
    # The stream opens on its first read, so only for a proven lease, after etcd has changed. The
    # proof has shown that the cluster is small, and that the role may read every key.
    async with aclosing(cluster.watch(b"", revision + 1)) as events:
        yield ProofWatch({key.lease_id: key.hold for key in keys}, events, revision)
