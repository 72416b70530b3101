"""The input of the session rules: what a run knows about each keyless lease."""

from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.model.prior_runs import KeylessCount
from lockdoctor.core.rules.renewal_evidence import is_renewed

PHASE_COUNT = 3
"""
The scan is divided into this many phases. Growth in only one of them may be a service starting.
"""


class ScanWindow(NamedTuple):
    """When a run began, how long it sampled, and when it counted the keyless leases."""

    started_at: float
    watched_s: float
    first_count: KeylessCount | None = None
    last_counted_at: float | None = None

    def phase_of(self, at: float) -> int:
        """Return which of PHASE_COUNT equal parts of the run a time falls into."""
        phase_s = max(self.watched_s, 1e-9) / PHASE_COUNT
        return min(PHASE_COUNT - 1, int((at - self.started_at) / phase_s))


class SessionContext(Struct, frozen=True, kw_only=True):
    """The input of the session rules: one lease whose last sample found no keys attached."""

    trace: RenewalTrace
    first_listed_at: float
    """When the lease first appeared in etcd's list of leases."""
    is_new: bool
    """The lease was not in the run's first list."""
    was_keyless: bool
    """Neither a sample nor the watch saw a key on it in this run."""
    keyless_s: float
    """A lower bound on how long the lease has been seen without keys."""
    is_kept: bool
    """
    Whether the lease was renewed after it was found keyless. Without such a renewal, its client may
    just be about to close it.
    """
    gave_up: bool
    """The session left a lock's queue during the run without acquiring the lock."""
    is_left_open: bool = False
    """
    Whether the client left the session open after it was no longer needed.

    A monitor may recall that. Otherwise this run or a recent one must have seen, in order:

    - The lease was granted.
    - Its only lock attempt gave up, or its key was moved to another lease.
    - The lease was renewed.
    """
    gave_up_on: bytes | None = None
    """The lock that this session gave up waiting for, during the run or before it."""
    needed_window_s: float
    """A scan window that would have been long enough to show a keepalive."""

    @property
    def is_alive(self) -> bool:
        """Whether the lease exists and no keepalive is overdue."""
        return not (self.trace.is_gone or is_overdue(self.trace))

    @property
    def is_unused(self) -> bool:
        """Whether the lease is new, abandoned, or had no key in this run. Any other was in use."""
        return self.is_new or self.was_keyless or self.is_left_open

    @property
    def is_idle(self) -> bool:
        """Whether the lease was renewed while keyless, and is still kept alive."""
        return self.is_kept and is_renewed(self.trace)
