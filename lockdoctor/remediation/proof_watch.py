"""Keep checking, while a plan runs, that each lease to revoke has served only one hold."""

from contextlib import AbstractAsyncContextManager

from lockdoctor.remediation.context import RemediationContext
from lockdoctor.remediation.lease_use import HoldHistory
from lockdoctor.remediation.plan.model import RevokePlan, Target
from lockdoctor.scan.leases.lease_use_watch import LeaseUseWatch


class ProofWatch(AbstractAsyncContextManager["ProofWatch"]):
    """
    Checks that the leases of a plan are still proven to have served only their planned hold.

    One watch of all keys serves a whole plan. Replaying the history before each write would add up
    to 100ms per lease, because etcd serves a watch that starts in the past only that often.
    """

    def __init__(self, context: RemediationContext, plan: RevokePlan, revision: int) -> None:
        """Follow the leases from the cluster's current revision."""
        self._context = context
        self._revision = revision
        # A session may have served other holds while the plan was saved, or on the screen.
        self._history = None if revision == plan.revision else HoldHistory(context.cluster)
        self._watch: LeaseUseWatch | None = None

    async def check(self, target: Target, revision: int) -> bool:
        """Return whether a lease is known to have had no other key up to this revision."""
        for key in target.holds:
            if self._history and not await self._history.is_only_hold(key):
                return False
        if revision <= self._revision:
            return True
        # The watch opens only for a proven lease, after etcd has changed. The proof has shown that
        # the cluster is small, and that the role may read every key.
        cluster, clock = self._context.cluster, self._context.clock
        self._watch = self._watch or LeaseUseWatch(cluster, clock, self._revision)
        await self._watch.catch_up(revision)
        return not (self._watch.gap or target.lease_id in self._watch.used_at)

    async def __aexit__(self, *_: object) -> None:
        """Stop watching."""
        if self._watch:
            await self._watch.close()
