"""Track the holds whose verdict could still change with time. The wait rules use this as input."""

from collections.abc import Iterator

from lockdoctor.core.inference.holds import find_aging_since
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.locks import Kind, Lock, LockId, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.rules.deadlock_rules import compute_min_wait_age_s
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.scan.collector import Collector
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.request import ScanRequest
lazy from lockdoctor.scan.keys.pending_waits import PendingWaits
lazy from lockdoctor.scan.wait_rules import Outlook


def renewals_can_decide(lock: Lock) -> bool:
    """
    Return whether proof of keepalives could change the lock's verdict.

    It cannot for a key of unknown kind, or if the prefix covers only part of the lock's queue.
    """
    has_partial_queue = lock.kind is Kind.LOCK and not lock.queue_is_whole
    return not has_partial_queue and lock.kind is not Kind.UNKNOWN


def find_hold_limits(collector: Collector, policy: Policy) -> Iterator[tuple[Lock, float]]:
    """Yield each held lock that will reach its limit within the window, with the time it does."""
    for reader in collector.readers:
        for lock in reader.locks:
            if not (lock.kind is Kind.LOCK and lock.holder and renewals_can_decide(lock)):
                continue
            if (limit_s := policy.thresholds_for(lock.name).configured_limit_s) is None:
                continue
            # The hold counts from when a run first saw it, unless its TTL shows that it is older.
            seen_at = find_aging_since(lock, collector.prior_runs, reader.first.answered_at)
            limit_at = min(seen_at, collector.infer_start_from_ttl(lock)) + limit_s
            if limit_at <= collector.sampler.window_ends_at:
                yield lock, limit_at


class OpenHolds:
    """
    The holds that may be worth waiting for even after their leases are decided.

    They are chosen once, from the first read of the keys. Otherwise new holds on a busy prefix
    would keep extending the scan.
    """

    def __init__(self, collector: Collector, request: ScanRequest) -> None:
        self._collector = collector
        self._sampler = collector.sampler
        self._policy = request.policy
        self._awaits_stuck_holds = request.awaits_stuck_holds
        rewrites = self._count_rewrites()
        self._has_rewrites = bool(rewrites)
        self._limits = self._find_live_limits(rewrites)
        self._suspects = self._find_suspects() if request.full_window else []
        self._missed = next(self._find_missed_holders(), None)
        min_wait_s = compute_min_wait_age_s(request.window_s, request.policy)
        self._waits = PendingWaits(collector.readers, collector.prior_runs, min_wait_s)

    def build_outlook(self, now: float) -> Outlook:
        """Return the current state of these holds, for the wait rules."""
        has_left, window_ends_at = self._collector.leases.has_left, self._sampler.window_ends_at
        rewrites = self._count_rewrites() if self._has_rewrites else {}
        # A holder that has moved its key to a new lease still holds the lock, although its first
        # lease no longer has a key.
        limits = (
            at for lock, at in self._limits if lock.id in rewrites or not has_left(lock.keys[0])
        )
        return Outlook(
            now=now,
            started_at=self._collector.started_at,
            window_ends_at=window_ends_at,
            policy=self._policy,
            readers=self._collector.readers,
            has_suspect=not all(map(has_left, self._suspects)),
            limit_at=max(limits, default=0.0),
            deadlock_at=min(self._waits.find_decided_at(), window_ends_at),
            missed=self._missed,
            rewrites=rewrites,
        )

    def _find_live_limits(self, rewrites: dict[LockId, int]) -> list[tuple[Lock, float]]:
        """
        Return the holds that can be expected to reach their limit, with the time they will.

        The holder must be keeping the lock in one of three ways: with keepalives, by rewriting its
        key, or with a long TTL.
        """
        leadership, samples = self._collector.leadership(), self._sampler.samples
        exited = self._collector.prior_runs.follow_up.exited
        return [
            (lock, at)
            for lock, at in find_hold_limits(self._collector, self._policy)
            if (lease := lock.keys[0].lease_id) not in exited
            if lock.id in rewrites
            or (self._awaits_stuck_holds and any(map(expires_slowly, samples.get(lease, ())[-1:])))
            or build_trace(lease, samples.get(lease, ()), leadership).renewals
        ]

    def _find_missed_holders(self) -> Iterator[tuple[PrefixReader, LockKey]]:
        """
        Yield the holders of single-key locks whose lease ended before it could be sampled.

        Without a sample, it is unknown whether such a lock was released or expired.
        """
        for reader in self._collector.readers:
            for lock in reader.locks:
                if lock.kind is Kind.LOCK and lock.holder and not lock.has_queue:
                    samples = self._sampler.samples.get(lock.holder.lease_id)
                    if samples and not isinstance(samples[0], LeaseSample):
                        yield reader, lock.holder

    def _count_rewrites(self) -> dict[LockId, int]:
        """Return the number of rewrites of each holder's key that has moved to a new lease."""
        readers = self._collector.readers
        return {
            lock_id: count
            for reader in readers
            for lock_id, count in reader.count_holder_rewrites().items()
        }

    def _find_suspects(self) -> list[LockKey]:
        """
        Return the holders of the locks that have no limit.

        Such a lock stays suspect unless the scan sees it released.
        """
        return [
            lock.holder
            for reader in self._collector.readers
            for lock in reader.locks
            if lock.kind is Kind.LOCK and lock.holder and lock.holder.has_lease
            if renewals_can_decide(lock) and not self._policy.has_limit(lock.name)
        ]
