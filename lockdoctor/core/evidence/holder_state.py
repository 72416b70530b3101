"""What the holder of a Go mutex is doing, according to the memory of its process."""

from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.locks.leases import LeaseId

MIN_SHOWN_WAIT_S = 10.0
"""A shorter wait is what any working goroutine does, so only its stack is shown."""

MIN_HANG_S = 60.0
"""A holder that has waited for this long may be hung."""


class HeldMutex(NamedTuple):
    """A lock whose holder a reader of goroutines looks for, with what is known without that."""

    key: bytes
    lease_id: LeaseId
    is_session_reused: bool = False
    """Whether another lock's key was seen to leave the lease, by this run or a recent one."""
    has_key_with_value: bool = False
    """Whether the lease also has a registration or an election."""
    has_run_recently: bool = False
    """Whether a recent run saw the holder run."""


class HolderFact(StrEnum):
    """What memory shows about a held mutex. The first that applies wins."""

    SESSION_DROPPED = "session-dropped"
    """See SessionState.DROPPED."""
    MUTEX_DROPPED = "mutex-dropped"
    """No object has the key's text, while the session goes on serving other locks."""
    WAITS_FOR_LOCK = "waits-for-lock"
    """A goroutine that has the lock is in Mutex.Lock."""
    RAN = "ran"
    """A goroutine that has the lock ran between two reads. A retry loop does that too."""
    WAITING = "waiting"
    """No goroutine that has the lock has run for `waited_s`."""


class HolderState(Struct, frozen=True, kw_only=True):
    """The fact and the stack of one hold. Having neither proves nothing, so that has no state."""

    fact: HolderFact | None = None
    stack: tuple[Frame, ...] = ()
    """The calls of a goroutine that has the lock, in the program's own code, innermost first."""
    waited_s: float = 0.0
    """For WAITING, a lower bound that is at least MIN_SHOWN_WAIT_S."""
    has_running_children: bool = False
    """For WAITING, whether goroutines that it started ran the program's code meanwhile."""

    @property
    def is_probable_leak(self) -> bool:
        """Whether the process can no longer call Unlock. A lock for life looks the same."""
        return self.fact in {HolderFact.SESSION_DROPPED, HolderFact.MUTEX_DROPPED}

    @property
    def is_possible_hang(self) -> bool:
        """Whether nothing has worked under the lock for long. A slow job looks the same."""
        is_idle = self.fact is HolderFact.WAITING and not self.has_running_children
        return is_idle and self.waited_s >= MIN_HANG_S

    @property
    def may_be_stuck(self) -> bool:
        """Whether the hold is a probable leak or a possible hang."""
        return self.is_probable_leak or self.is_possible_hang
