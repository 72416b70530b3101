"""Track holders that wait for other locks, until each wait ends or has lasted long enough."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Lock, LockId, LockKey
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.rules.wait_graph import Link, WaitEdge, list_links, list_waits_in_cycles
from lockdoctor.scan.keys.prefix_reader import PrefixReader


class PendingWaits:
    """
    The waits in the first read that may turn out to be a deadlock, or may block another lock.

    Between healthy replicas such waits end almost immediately, so they do not prolong the scan.
    """

    def __init__(
        self,
        readers: Sequence[PrefixReader],
        prior_runs: PriorRuns,
        min_wait_s: float,
        *,
        with_retries: bool,
    ) -> None:
        self._readers = readers
        self._prior_runs = prior_runs
        self._min_wait_s = min_wait_s
        self._links = list_links(lock for reader in readers for lock in reader.locks)
        self._read_at = max((reader.first.answered_at for reader in readers), default=0.0)
        self._retry_cycles = list(self._find_retry_cycles()) if with_retries else []

    def find_decided_at(self) -> float:
        """Return when all remaining waits will be old enough to report; 0 if none remain."""
        retried = (at for holders, at in self._retry_cycles if all(map(self._exists, holders)))
        return max((*map(self._find_reportable_at, self._links), *retried), default=0.0)

    def _find_retry_cycles(self) -> Iterator[tuple[list[LockKey], float]]:
        """Yield the holders of each cycle of retrying waiters, and when it counts as a deadlock."""
        waits: list[WaitEdge] = []
        since: dict[tuple[LockId, LeaseId], float] = {}
        for reader in self._readers:
            for lock, session, at in self._list_attempts(reader):
                holder = lock.keys[0]
                waits.append(WaitEdge(session, lock, holder.lease_id))
                queued_at = self._prior_runs.queued_since.get(holder.hold, {}).get(session, at)
                held_at = self._prior_runs.held_since(holder, self._read_at)
                since.setdefault((lock.id, session), max(queued_at, held_at))
        for cycle in list_waits_in_cycles(waits):
            began_at = max(since[wait.lock.id, wait.waiter] for wait in cycle)
            yield [wait.lock.keys[0] for wait in cycle], began_at + self._min_wait_s

    def _list_attempts(self, reader: PrefixReader) -> Iterator[tuple[Lock, LeaseId, float]]:
        """Yield (lock, session, start time) for each attempt to acquire a still-held lock."""
        activities = reader.replay()
        puts = (event.key for event in reader.events if isinstance(event, KeyPut))
        lease_of = {key.hold: key.lease_id for key in puts}
        for lock in reader.locks:
            if lock.holder and reader.still_has(lock.holder):
                activity = activities.for_lock(lock)
                for session, attempts in activity.attempts.items():
                    yield from ((lock, session, first.joined_at) for first in attempts[:1])
                for key in filter(reader.still_has, lock.waiters):
                    yield lock, key.lease_id, self._read_at
                for hold, joined_at in activity.joined_at.items():
                    yield lock, lease_of[hold], joined_at

    def _find_reportable_at(self, link: Link) -> float:
        """Return when a link's holds and waits will have lasted long enough; 0 if it has ended."""
        holds = list(filter(self._exists, link.holds))
        waits = [keys for keys in link.waits if all(map(self._exists, keys))]
        if not (holds and waits):
            return 0.0
        # Count from when an earlier run first saw these keys, so that the user need not wait again.
        holders = (*holds, *(holder for _, holder in waits))
        held_since = max(self._prior_runs.held_since(key, self._read_at) for key in holders)
        sightings = (self._prior_runs.holds.get(waiter.hold) for waiter, _ in waits)
        waited_since = max(seen.first_answered_at if seen else self._read_at for seen in sightings)
        return max(held_since, waited_since) + self._min_wait_s

    def _exists(self, key: LockKey) -> bool:
        return any(reader.still_has(key) for reader in self._readers)
