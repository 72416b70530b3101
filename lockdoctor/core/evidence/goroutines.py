"""What a read of a Go process shows around one held mutex. It has no data of the program's."""

from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.holder_state import HeldMutex
from lockdoctor.core.evidence.process_data import Frame

MAIN_GOROUTINE = 1


class Worker(Struct, frozen=True, kw_only=True):
    """A goroutine that runs the application's code."""

    id: int
    stack: tuple[Frame, ...] = ()
    """Its calls in the program's own code, innermost first; none if it is on the CPU."""
    is_new: bool = False
    """Whether it started after the run's first read."""
    has_run: bool = False
    """Whether it ran between the run's two reads, or is on the CPU."""
    run_count: int = 0
    """How often it has been scheduled, modulo 256."""
    waited_s: float = 0.0
    """A lower bound on the time for which it has not run. A system call counts as no wait."""
    wait: str = ""
    """What it waits for, from `name_wait`."""
    timer_s: float | None = None
    """The time until a timer wakes it, if one is known."""
    is_in_lock: bool = False
    awaits_done: bool = False
    """Whether it waits for Session.Done of a session that holds a lock."""
    is_dependency: bool = False
    """Whether it runs only other modules' code, although the program has code of its own."""
    started: tuple[Worker, ...] = ()
    """The goroutines that it started, directly or not. Of very many, the most recently active."""
    has_more_started: bool = False


class End(Enum):
    """Where a path leads."""

    MUTEX = auto()
    """To the key's text, through a Mutex."""
    TEXT = auto()
    """To the key's text, as after Mutex.Key."""
    SESSION = auto()
    """To the Session, without passing any Mutex."""


class Path(NamedTuple):
    """A chain of pointers from a goroutine's live variable to a lock."""

    worker: Worker
    end: End
    wrappers: int = 0
    """How many objects of the heap it passes, apart from the Mutex or the Session."""
    is_deferred: bool = False
    """Whether it starts at a deferred call."""
    is_on_stack: bool = False
    """Whether the Mutex itself is a variable of the goroutine."""
    is_private: bool | None = True
    """
    Whether no other goroutine has its wrappers; None if that was not searched.

    Nor may a global variable or another object have one, unless that wrapper is a closure.
    """


class MutexRead(Struct, frozen=True, kw_only=True):
    """One held mutex in one process. A field that is None was not searched, or not in full."""

    mutex: HeldMutex
    maker_id: int
    """The goroutine that called NewSession."""
    is_maker_alive: bool = True
    is_maker_on_cpu: bool = False
    is_collected: bool = False
    """Whether its Session and its lease's ID are gone."""
    is_watched: bool = False
    """Whether the program has Session.Done or Session.Ctx."""
    paths: tuple[Path, ...] | None = None
    has_text: bool | None = None
    """Whether the program may still have the key's text."""
