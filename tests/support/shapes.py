"""The ordinary ways in which a service without a bug uses etcd's locks."""

from dataclasses import dataclass
from random import Random
from typing import Any

LEDGER = "ledger"
"""A busy lock, and the innermost one if locks are nested."""
EXPORT = "export"
"""A lock that no busy goroutine uses."""

BRIEF_S = 3.0
"""The longest average hold. With a TTL of 10s, none lasts for the two keepalives of a suspect."""

AXES: dict[str, tuple[Any, ...]] = {
    # A session for the whole process is both the most common and the easiest to misjudge.
    "session": ("hold", "goroutine", "slot", "process", "process"),
    "replicas": (1, 2, 3),
    "goroutines": (1, 3, 6),
    "locks": ("one", "several", "several", "entity"),
    "nested": (False, True),
    "call": ("lock", "timeout", "try", "rw"),
    "beside": ("nothing", "registration", "election"),
}


@dataclass(frozen=True, kw_only=True)
class Shape:
    """How a service uses locks. The fields are the flags of tests/support/clients/shapes."""

    session: str = "process"
    """What gets a session: a hold, a goroutine, a slot of a pool, or the process."""
    replicas: int = 3
    goroutines: int = 3
    """In each replica. Those that share a session never overlap on one lock."""
    locks: str = "several"
    nested: bool = False
    """Whether a job acquires the ledger while it holds its own lock."""
    call: str = "lock"
    """`Lock`, `Lock` with a timeout, `TryLock`, or a read-write lock."""
    beside: str = "nothing"
    """What else each replica's first session is for."""
    leak: str = ""
    """A lock that the first replica never unlocks, and that the others want."""

    @property
    def max_job_s(self) -> float:
        """The longest jobs that keep all holds brief. An outer one waits for the ledger's queue."""
        return BRIEF_S / (self.replicas * self.goroutines if self.nested else 1)


def draw_shape(random: Random) -> Shape:
    """Draw a service without a leak."""
    return Shape(**{axis: random.choice(values) for axis, values in AXES.items()})
