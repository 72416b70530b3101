"""
The reasons to keep sampling after every lease is decided, when more time could change a verdict.

Each rule is a pure function of an `Outlook`, which includes the current time. The scan stops when
none of `WAIT_RULES` returns a reason, or when its window ends.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from lockdoctor.core.inference.sample_schedule import ROUND_TRIP_S
from lockdoctor.core.locks.locks import LockId, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.rules.orphaned_leases import MIN_RENEWALS_TO_SUSPECT
from lockdoctor.scan.keys.prefix_reader import PrefixReader

WHOLE_HOLD_WAIT_S = 10.0
"""How long after its start a scan may keep sampling in order to see one hold from start to end."""


class Outlook(Struct, frozen=True, kw_only=True):
    """The state of a scan's unresolved holds at one moment. This is the only input of the rules."""

    now: float
    started_at: float
    window_ends_at: float
    policy: Policy
    readers: Sequence[PrefixReader] = ()
    has_suspect: bool = False
    """Whether a lock without a limit is still held. Only set with an explicit --window."""
    limit_at: float = 0.0
    """When the last live holder reaches its limit; 0 if none does within the window."""
    deadlock_at: float = 0.0
    """When the holders that wait for other locks will have waited long enough; 0 if none waits."""
    missed: tuple[PrefixReader, LockKey] | None = None
    """A single-key hold whose lease ended before its first sample, and the reader of its prefix."""
    rewrites: Mapping[LockId, int] = {}
    """How often each holder has rewritten its key on a new lease."""

    @property
    def is_early(self) -> bool:
        """Whether the scan started recently enough to keep waiting for a hold to begin or end."""
        return self.now - self.started_at < WHOLE_HOLD_WAIT_S

    @property
    def expected_end_at(self) -> float:
        """The expected end of the wait, assuming that no key changes."""
        return self.window_ends_at if self.has_suspect else max(self.limit_at, self.deadlock_at)


def expect_release(outlook: Outlook) -> str | None:
    """With an explicit --window, wait for each suspect's release until the window ends."""
    return "a suspect may still release its lock" if outlook.has_suspect else None


def expect_limit(outlook: Outlook) -> str | None:
    """Wait for a hold to exceed --max-hold, which proves a leak."""
    is_ahead = outlook.now < outlook.limit_at + ROUND_TRIP_S
    return "a hold is about to reach its limit" if is_ahead else None


def expect_deadlock(outlook: Outlook) -> str | None:
    """Wait until a cycle of waiting holders has lasted long enough to be a deadlock."""
    is_ahead = outlook.now < outlook.deadlock_at + ROUND_TRIP_S
    return "a holder is waiting for another lock" if is_ahead else None


def expect_whole_hold(outlook: Outlook) -> str | None:
    """
    Wait for a newly acquired lock to be released.

    If each job uses a new lock name, it is not enough to see the old locks disappear. Only a hold
    that is seen from start to end shows that the new locks are short-lived too.
    """
    if outlook.is_early and any(reader.awaits_whole_hold() for reader in outlook.readers):
        return "no new lock has been released yet"
    return None


def expect_next_hold(outlook: Outlook) -> str | None:
    """
    Wait for a key's next hold if the previous one ended before its lease was sampled.

    Without a sample, the scan cannot tell whether that hold was released or expired.
    """
    if outlook.is_early and outlook.missed:
        reader, key = outlook.missed
        if reader.awaits_next_hold(key):
            return "a hold ended before its first sample"
    return None


def expect_rewrites(outlook: Outlook) -> str | None:
    """
    Wait for more rewrites by a client that renews its lock by moving the key to a new lease.

    Such a client never resets a TTL, so its rewrites take the place of keepalives.
    """
    is_short = any(
        count < MIN_RENEWALS_TO_SUSPECT and not outlook.policy.has_limit(lock_id.name)
        for lock_id, count in outlook.rewrites.items()
    )
    return "a holder may rewrite its key again" if is_short else None


type WaitRule = Callable[[Outlook], str | None]

WAIT_RULES: tuple[WaitRule, ...] = (
    expect_release,
    expect_limit,
    expect_deadlock,
    # These come last because they are more expensive: they iterate over the events or the locks.
    expect_whole_hold,
    expect_next_hold,
    expect_rewrites,
)
"""The reasons to keep sampling, in the order in which they are tried."""


def find_reason_to_wait(outlook: Outlook) -> str | None:
    """Return the reason of the first rule that keeps the scan waiting; None if it may stop."""
    return next((reason for rule in WAIT_RULES if (reason := rule(outlook))), None)
