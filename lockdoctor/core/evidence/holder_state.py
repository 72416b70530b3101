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


class HolderFact(StrEnum):
    """What memory shows about a held mutex. The first that applies wins."""

    SESSION_DROPPED = "session-dropped"
    """See SessionState.DROPPED."""
    MUTEX_DROPPED = "mutex-dropped"
    """No object has the key's text, while the session goes on serving other locks."""
    WAITS_FOR_LOCK = "waits-for-lock"
    """The goroutine that has the lock is in Mutex.Lock."""
    RAN = "ran"
    """The goroutine that has the lock ran between two reads. A retry loop does that too."""
    WAITING = "waiting"
    """The goroutine that has the lock is waiting, and has not run for `waited_s`."""


class StartedGroup(NamedTuple):
    """The goroutines that a holder started, and that are at one line for the same reason."""

    goroutines: int
    wait: str
    stack: tuple[Frame, ...]
    """Their innermost call in the program's own code, unless they are on the CPU."""
    has_run: bool = False


class HolderState(Struct, frozen=True, kw_only=True):
    """
    The fact and the stack of one hold. Having neither proves nothing, so that has no state.

    The history keeps it for follow-up commands, by its field names.
    """

    fact: HolderFact | None = None
    stack: tuple[Frame, ...] = ()
    """The calls of a goroutine that has the lock, in the program's own code, innermost first."""
    waited_s: float = 0.0
    """A lower bound on its wait."""
    may_have_busy_children: bool = False
    """Whether a goroutine that it started is not known to have waited for MIN_HANG_S."""
    wait: str = ""
    """What it waits for, from `name_wait`."""
    timer_s: float | None = None
    """The time until a timer wakes it. None proves nothing, since most timeouts cannot be seen."""
    started: tuple[StartedGroup, ...] = ()
    """If it waits for other goroutines, those that it started. Otherwise only those that ran."""
    has_more_started: bool = False
    """Whether it started too many to read them all."""
    run_count: int = 0
    """The sum of its own and those goroutines' counts. A follow-up sees by it that one has run."""
    age_s: float = 0.0
    """If the fact is that of an earlier run, how long ago that saw it."""

    @property
    def is_probable_leak(self) -> bool:
        """Whether the process can no longer call Unlock. A lock for life looks the same."""
        return self.fact in {HolderFact.SESSION_DROPPED, HolderFact.MUTEX_DROPPED}

    @property
    def is_possible_hang(self) -> bool:
        """Whether nothing has worked under the lock for long. A slow job looks the same."""
        is_idle = self.fact is HolderFact.WAITING and not self.may_have_busy_children
        return is_idle and self.waited_s >= MIN_HANG_S

    @property
    def is_running(self) -> bool:
        """
        Whether its goroutine ran, or soon will, so that a loop that sleeps keeps its group.

        After a long wait, the timer may be the timeout of a hang.
        """
        is_brief = self.timer_s is not None and max(self.waited_s, self.timer_s) < MIN_HANG_S
        return self.fact is HolderFact.RAN or is_brief

    @property
    def may_be_stuck(self) -> bool:
        """Whether the hold is a probable leak or a possible hang."""
        return self.is_probable_leak or self.is_possible_hang


class HeldMutex(NamedTuple):
    """A lock whose holder a reader of goroutines looks for, with what is known without that."""

    key: bytes
    lease_id: LeaseId
    is_session_reused: bool = False
    """Whether another lock's key was seen to leave the lease, by this run or a recent one."""
    has_key_with_value: bool = False
    """Whether the lease also has a registration or an election."""
    create_revision: int = 0
    is_in_question: bool = True
    """Whether a report may show its holder's state, which is costly to read."""
    recent: HolderState | None = None
    """What a recent run saw its holder do."""
