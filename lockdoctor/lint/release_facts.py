"""How a function releases its lock. These facts are no findings, and healthy code has them too."""

import enum
from typing import NamedTuple


class Handling(enum.IntEnum):
    """What a function does about the release, in the order in which leaks are likely."""

    NOT_RELEASED = enum.auto()
    NOT_DEFERRED = enum.auto()
    """A panic or an exception skips the release."""
    CALLERS_CONTEXT = enum.auto()
    """The release is deferred, but fails if its context has ended."""
    HANDED_ON = enum.auto()
    UNKNOWN = enum.auto()
    DEFERRED = enum.auto()


class ReleaseFact(NamedTuple):
    """One fact about a function's release, with the words that follow the function's name."""

    handling: Handling
    text: str


NO_FACT = ReleaseFact(Handling.UNKNOWN, "")
NOT_RELEASED = ReleaseFact(Handling.NOT_RELEASED, "does not release it")
HANDED_ON = ReleaseFact(Handling.HANDED_ON, "hands it to other code")
