"""Read old revisions to find the previous holds of contended locks, and previous leaders."""

import contextlib
from collections.abc import Iterator, Sequence
from itertools import islice

from lockdoctor.core.analysis.scan_data import PrefixData
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import PastUnread, UnreadReason
from lockdoctor.core.inference.holds_in_revisions import PreviousHoldsSearch
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.interfaces import Clock, Cluster
from lockdoctor.core.locks.locks import KeySnapshot, Kind, Lock, LockId, LockKey, Recipe
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.core.model.prior_runs import RevisionTime
from lockdoctor.errors import ClusterError

MAX_LOCKS = 20
"""The maximum number of locks whose history is read. Those with the most waiters come first."""

FIRST_WRITE_REVISION = 2
"""The revision of the first write to a new cluster. Nothing can have been held before it."""

MAX_READS = 200
"""The maximum number of reads for one lock."""

MAX_SEARCH_S = 1.0
"""The time budget for all reads of old revisions by one reader."""

MAX_EXTRA_READ_S = 0.02
"""
How much longer than a trivial read it may take to read a lock's queue at an old revision.

Each such read makes etcd walk every key that the lock has had since the last compaction, which
delays other clients' requests.
"""

MAX_PROBES = 8
"""How many times to measure a read's speed. A busy host delays some reads, but rarely all."""


class PreviousHoldsReader:
    """Searches old revisions for previous holds and leaders."""

    def __init__(
        self, cluster: Cluster, clock: Clock, *, include_uncontended: bool = False
    ) -> None:
        """
        Prepare to read from a cluster.

        Args:
            include_uncontended: Also search locks without waiters, because the user named them.
        """
        self._include_uncontended = include_uncontended
        self._cluster = cluster
        self._clock = clock
        self._give_up_at = 0.0

    async def read(
        self, prefixes: Sequence[PrefixData], revision_times: Sequence[RevisionTime]
    ) -> dict[LockId, Evidence]:
        """
        Return evidence on the previous holds of each contended lock, or on why they are unknown.

        Args:
            revision_times: From this run and earlier ones. They convert revisions to seconds.
        """
        self._give_up_at = self._clock.now() + MAX_SEARCH_S
        timed_revisions = sorted({timed.revision for timed in revision_times})
        candidates = [
            (lock, prefix) for prefix in prefixes for lock in self._find_candidates(prefix)
        ]
        # In the order of the table: the most waiters, then the oldest.
        candidates.sort(key=lambda pair: (-len(pair[0].waiters), pair[0].keys[0].create_revision))
        evidence: dict[LockId, Evidence] = {}
        for lock, prefix in candidates[:MAX_LOCKS]:
            assert lock.holder  # noqa: S101 - see _find_candidates
            hold, end_revision = lock.holder.hold, prefix.latest.revision
            search = PreviousHoldsSearch(hold, lock.name, prefix.first.revision, end_revision)
            # `_run_search` adds its reads to `search`, and returns a reason only if it had to give
            # up.
            if why_unread := await self._run_search(search, lock.name + b"/", timed_revisions):
                evidence[lock.id] = why_unread
                continue
            search.note_still_held(end_revision)
            previous_holds = search.result(revision_times)
            if previous_holds is not None:
                evidence[lock.id] = previous_holds
            # Without a result, the earlier revisions must have been compacted. The exception is a
            # hold that began with the cluster's first write.
            elif search.held_since_revision > FIRST_WRITE_REVISION:
                evidence[lock.id] = PastUnread(UnreadReason.COMPACTED)
        return evidence

    async def read_previous_leaders(
        self, prefix: PrefixData, registry: RecipeRegistry
    ) -> dict[LockId, LockKey]:
        """
        Return the previous leader's key for each election whose keys identify the leader.

        Only the keys of known software, such as Patroni, identify the leader. If a read fails,
        return what was found until then.
        """
        elections = (
            (lock, lock.holder)
            for lock in prefix.first_locks
            if lock.kind is Kind.ELECTION and lock.holder
            # The owner is who wrote the key, according to the key's name or value.
            if (entry := registry.product_key(lock)) and entry.owner
        )
        previous_leaders = {}
        with contextlib.suppress(ClusterError):
            for lock, holder in islice(elections, MAX_LOCKS):
                recipe, now_revision = registry.by_name(lock.layout), prefix.first.revision
                if key := await self._find_previous_leader(holder, lock.name, recipe, now_revision):
                    previous_leaders[lock.id] = key
        return previous_leaders

    async def _find_previous_leader(
        self, holder: LockKey, name: bytes, recipe: LockRecipe, now_revision: int
    ) -> LockKey | None:
        """Return the previous leader's key, skipping back over any period without a leader."""
        prefix, distance = recipe.queue_prefix(name), 1
        if self._clock.now() >= self._give_up_at or await are_old_reads_slow(
            self._cluster, prefix, holder.mod_revision
        ):
            return None
        led_since = holder.create_revision
        if recipe.has_queue:  # the key may have waited before it became the leader
            led_since = await self._find_takeover_revision(holder, prefix, now_revision)
        # Step back by growing distances, until a revision has keys or is compacted (None).
        while distance < led_since and self._clock.now() < self._give_up_at:
            snapshot = await self._cluster.oldest_keys(prefix, led_since - distance)
            if snapshot is None or snapshot.keys:
                keys = snapshot.keys if snapshot else ()
                return next((key for key in keys if recipe.lock_name(key) == name), None)
            distance += 1 + distance // 2
        return None

    async def _find_takeover_revision(
        self, holder: LockKey, prefix: bytes, now_revision: int
    ) -> int:
        """
        Bisect for the revision at which a key reached the front of its queue.

        Its create revision says only when it joined, which can be several leaders earlier.
        """
        not_leading, leading = holder.create_revision - 1, now_revision
        while leading - not_leading > 1 and self._clock.now() < self._give_up_at:
            middle = (not_leading + leading) // 2
            snapshot = await self._cluster.oldest_keys(prefix, middle)
            if snapshot and snapshot.keys and snapshot.keys[0].hold == holder.hold:
                leading = middle
            else:
                not_leading = middle
        return leading

    async def _run_search(
        self, search: PreviousHoldsSearch, prefix: bytes, timed_revisions: Sequence[int]
    ) -> PastUnread | None:
        """
        Feed old revisions to a search until it is done. Return None, or why it was abandoned.

        Args:
            prefix: The prefix of the lock's queue.
            timed_revisions: The revisions whose times are known, sorted. Reading one from before a
                hold bounds that hold in seconds.
        """
        try:
            if await are_old_reads_slow(self._cluster, prefix, search.latest_revision):
                return PastUnread(UnreadReason.SLOW)
            for read_count, revision in enumerate(search.revisions(timed_revisions)):
                if read_count == MAX_READS:
                    break
                if self._clock.now() >= self._give_up_at:
                    return PastUnread(UnreadReason.NO_TIME)
                snapshot = await self._cluster.oldest_keys(prefix, revision)
                if snapshot is not None:  # None if the revision was compacted
                    # The oldest key held the lock at that revision; without keys, it was free.
                    search.add(revision, snapshot.keys[0].hold if snapshot.keys else None)
        except ClusterError as error:
            return PastUnread(str(error))
        return None

    def _find_candidates(self, prefix: PrefixData) -> Iterator[Lock]:
        """Yield the contended Go mutexes that had the same holder throughout the run."""
        written_keys = (event.key.key for event in prefix.events if isinstance(event, KeyPut))
        # A Go mutex's key is <lock name>/<lease ID>.
        names_with_arrivals = {key.rpartition(b"/")[0] for key in written_keys}
        contended = [
            lock
            for lock in prefix.first_locks
            if self._include_uncontended or lock.waiters or lock.name in names_with_arrivals
        ]
        final_holds = {key.hold for key in prefix.latest.keys} if contended else set()
        for lock in contended:
            is_mutex = lock.kind is Kind.LOCK and lock.recipe is Recipe.GO_MUTEX
            is_still_held = (
                lock.holder and lock.holder.hold in final_holds and not lock.foreign_holder
            )
            has_history = lock.holder and lock.holder.create_revision > FIRST_WRITE_REVISION
            if is_mutex and is_still_held and has_history:
                yield lock


async def are_old_reads_slow(cluster: Cluster, prefix: bytes, revision: int) -> bool:
    """Return whether reading a lock's queue is consistently much slower than a trivial read."""
    spent_s = 0.0
    for probe in range(MAX_PROBES):
        baseline = await cluster.read_revision(prefix)
        queue_read = await cluster.oldest_keys(prefix, revision)
        # None means that the revision was compacted, which leaves no read to time.
        if queue_read is None or _took_s(queue_read) <= _took_s(baseline) + MAX_EXTRA_READ_S:
            return False
        spent_s += _took_s(queue_read)
        if probe and spent_s >= MAX_SEARCH_S:  # such slow reads delay other clients, so stop
            break
    return True


def _took_s(snapshot: KeySnapshot) -> float:
    return snapshot.answered_at - snapshot.asked_at
