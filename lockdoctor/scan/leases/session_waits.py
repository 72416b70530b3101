"""Which keyless leases a single scan waits for, to prove a session leak or rule it out."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from lockdoctor.core.inference.leftover_leases import find_leftover_leases
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS, MIN_RATE_WINDOW_S
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from lockdoctor.scan.request import ScanRequest


class PossibleSessions:
    """
    The existing keyless leases, except those that a client seems to let expire on purpose.

    python-etcd3, for example, leaves one lease behind for every attempt to acquire a lock.
    """

    def __init__(
        self, sampler: LeaseSampler, readers: Sequence[PrefixReader], request: ScanRequest
    ) -> None:
        self._sampler = sampler
        self._readers = readers
        limit_s = request.policy.thresholds_for(b"").max_idle_session_s
        self._needs_all = request.decides_all_sessions or limit_s is not None
        """Whether no lease may be left out, because each one needs a verdict or has a limit."""
        self._keyless_count = 0
        self._leftovers: set[LeaseId] = set()

    def __iter__(self) -> Iterator[LeaseId]:
        sampler = self._sampler
        # The scan iterates over this object several times a second, but the keyless leases rarely
        # change between two lease lists. So recompute the leftovers only if the number of keyless
        # leases has changed.
        if len(sampler.keyless) != self._keyless_count and not self._needs_all:
            self._keyless_count = len(sampler.keyless)
            single_use = (lease for reader in self._readers for lease in reader.single_use_leases)
            self._leftovers = find_leftover_leases(sampler.samples, sampler.keyless, single_use)
        return filter(sampler.exists, sampler.keyless - self._leftovers)


def expect_growth(sampler: LeaseSampler, sessions: PossibleSessions) -> str | None:
    """Return a reason to wait if there are several keyless leases but no growth rate yet."""
    if sampler.lists.span_s >= MIN_RATE_WINDOW_S:
        return None
    has_several = len(list(islice(sessions, MIN_NEW_SESSIONS))) == MIN_NEW_SESSIONS
    return "it is too early to tell whether keyless leases keep appearing" if has_several else None


def expect_more_sessions(sampler: LeaseSampler, used: Iterable[LeaseId]) -> str | None:
    """
    Return a reason to wait if a new session is still open, but too few are decided for a leak.

    Args:
        used: The leases that had a key under the scanned prefixes. Only these count, so that
            unrelated programs do not prolong the scan.
    """
    sessions = set(sampler.new_sessions).intersection(used)
    decided_count = sum(not sampler.is_scheduled(lease_id) for lease_id in sessions)
    if decided_count < MIN_NEW_SESSIONS and any(map(sampler.exists, sessions)):
        return "a new session is still open after its lock, and more may follow"
    return None


def await_old_sessions(sampler: LeaseSampler, sessions: PossibleSessions, policy: Policy) -> None:
    """
    Wait for a renewal of each session that existed before the run, if they might be a leak.

    They might be if there are enough keyless leases, or if new ones have appeared during the run.
    """
    default_thresholds = policy.thresholds_for(b"")  # a session has no lock name
    # `pile_up` is the number of kept-alive keyless leases that counts as a session leak.
    min_count = min(MIN_NEW_SESSIONS, default_thresholds.pile_up)
    leases = set(sessions)
    if len(leases) >= min_count or not leases <= sampler.lists.at_start:
        sampler.await_sessions(leases & sampler.lists.at_start)


def await_new_sessions(
    sampler: LeaseSampler, sessions: PossibleSessions, gave_up: Iterable[LeaseId]
) -> bool:
    """
    Await just enough sessions to prove a leak, and return whether the run has to wait.

    A few sessions that stay alive after a failed lock attempt are enough proof. If there are not
    enough of those, wait for every session that was created so far. The first few alone would look
    like a service starting up.

    Args:
        gave_up: The leases of waiters that gave up during the run.
    """
    # A lease with no sample scheduled is decided. It counts toward a leak only if it exists.
    undecided, decided_count = [], 0
    # A session from before the run proves nothing: its owner may keep it for the next attempt.
    for lease_id in set(gave_up) - sampler.lists.at_start:
        if sampler.is_scheduled(lease_id):
            undecided.append(lease_id)
        else:
            decided_count += sampler.exists(lease_id)
    # Prefer the sessions whose next sample is due first.
    undecided.sort(key=sampler.due_at)
    sampler.await_sessions(undecided[: max(0, MIN_NEW_SESSIONS - decided_count)])
    if len(undecided) + decided_count < MIN_NEW_SESSIONS:
        # Too few waiters gave up. Fall back to all keyless leases granted during the run.
        live_new_sessions = set(sessions) - sampler.lists.at_start
        sampler.await_sessions(
            live_new_sessions if len(live_new_sessions) >= MIN_NEW_SESSIONS else ()
        )
    return sampler.is_waiting
