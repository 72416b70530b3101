"""Track holders that wait for other locks, until each wait ends or has lasted long enough."""

from collections.abc import Sequence

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.rules.wait_graph import Link, list_links
from lockdoctor.scan.keys.prefix_reader import PrefixReader


class PendingWaits:
    """
    The waits in the first read that may turn out to be a deadlock, or may block another lock.

    Between healthy replicas such waits end almost immediately, so they do not prolong the scan.
    """

    def __init__(
        self, readers: Sequence[PrefixReader], prior_runs: PriorRuns, min_wait_s: float
    ) -> None:
        self._readers = readers
        self._prior_runs = prior_runs
        self._min_wait_s = min_wait_s
        self._links = list_links(lock for reader in readers for lock in reader.locks)
        self._read_at = max((reader.first.answered_at for reader in readers), default=0.0)

    def find_decided_at(self) -> float:
        """Return when all remaining waits will be old enough to report; 0 if none remain."""
        return max(map(self._find_reportable_at, self._links), default=0.0)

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
