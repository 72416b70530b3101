"""Read what a scan does not: which holds a lease has ever had, and what its other keys are for."""

import contextlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from functools import cached_property

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, Kind, Lock, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.facts import Role
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.context import RemediationContext, read_keys, read_queue_of


class HoldHistory:
    """The holds that each lease has ever had. It replays etcd's history at most once."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._has_replayed = False
        self._holds: dict[LeaseId, set[Hold]] | None = None

    async def is_only_hold(self, key: LockKey) -> bool | None:
        """Return whether this is the only key that was ever on its lease; None if unknown."""
        if not self._has_replayed:
            self._has_replayed = True
            if (uses := await self._cluster.replay_history()) is not None:
                self._holds = defaultdict(set)
                for lease_id, hold in uses:
                    self._holds[lease_id].add(hold)
        # The replay can end within the last transaction, and so show an earlier hold, but not this.
        return None if self._holds is None else self._holds[key.lease_id] == {key.hold}


class RoleReader:
    """Finds out what a session does with each of its keys, whether or not the scan covered it."""

    def __init__(self, context: RemediationContext, report: Report, policy: Policy) -> None:
        self._context = context
        self._report = report
        self._policy = policy

    async def read_others(
        self, attached: Collection[bytes], selected: Collection[bytes]
    ) -> tuple[dict[bytes, LockKey], dict[bytes, Role]]:
        """
        Read a lease's keys that are not to be freed, and what its session does with each.

        Raises:
            AccessDeniedError: This etcd user may not read one of them.
        """
        keys = await read_keys(self._context.key_writer, sorted({*attached}.difference(selected)))
        roles = dict.fromkeys(keys, Role.HOLD)
        for key in keys.values():
            # A key whose queue may not be read might hold its lock.
            with contextlib.suppress(AccessDeniedError):
                locks = await read_queue_of(self._context, key)
                if locks is None:
                    locks = group_into_locks([key], key.key, Policy(recipes=self._context.recipes))
                roles[key.key] = self._find_role(key, locks, selected)
        return keys, roles

    @cached_property
    def _scanned(self) -> Mapping[Hold, LockReport]:
        return {key.hold: lock for lock in self._report.all_locks for key in lock.lock.owners}

    def _find_role(
        self, key: LockKey, locks: Collection[Lock], selected: Collection[bytes]
    ) -> Role:
        for lock in locks:
            if any(waiter.key == key.key for waiter in lock.waiters):
                return Role.SELF_WAIT if lock.keys[0].key in selected else Role.WAIT
        held = (lock for lock in locks if any(own.key == key.key for own in lock.contenders))
        found, report = next(held, None), self._scanned.get(key.hold)
        if found is None:  # it has left its queue since it was read
            return Role.WAIT
        # The scan knows more: some kinds follow from the keys beside this one, or from its history.
        lock = report.lock if report else found
        # Not gRPC's or go-zero's registration: that is how an ordinary replica registers.
        if lock.has_fixed_kind and self._context.recipes.by_name(lock.layout).is_product:
            return Role.PRODUCT
        is_healthy = report is not None and not (report.verdict.severity or report.is_undetermined)
        is_new = key.create_revision > self._report.cluster.revision
        return classify_work(lock, self._policy, may_be_long=not (is_healthy or is_new))


def classify_work(lock: Lock, policy: Policy, *, may_be_long: bool = True) -> Role:
    """Return what a session would lose with a key that it holds: a leadership, a job or neither."""
    kind = policy.kind_of(lock.name) or lock.kind
    if kind not in {Kind.LOCK, Kind.UNKNOWN}:
        return Role.LEADER if kind is Kind.ELECTION else Role.OTHER
    # A single key such as /app/leader has no known kind. Its table or its name counts all the same.
    if policy.settings_for(lock.name).declaring_tables:
        return Role.HOLD
    if has_leader_word(lock.name):
        return Role.LEADER
    if kind is Kind.UNKNOWN:
        return Role.OTHER
    return Role.HOLD if may_be_long else Role.HEALTHY_HOLD
