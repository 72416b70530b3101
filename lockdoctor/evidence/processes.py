"""Evidence from processes and from etcd's counters."""

from __future__ import annotations

import enum

from msgspec import Struct

from lockdoctor.evidence import Evidence

TOLERANCE = 0.05
"""The maximum difference at which two numbers agree that were not counted at the same moment."""


class KeptAliveBy(Evidence, frozen=True):
    """The process whose goroutines keep some of the verdict's leases alive."""

    process: str
    kept: int
    of: int
    """The number of leases that the verdict is about."""
    saved: bool
    """The process kept them alive when the profile was saved."""


class KeptAliveFrom(Evidence, frozen=True):
    """The address from which some of the verdict's leases are kept alive."""

    address: str
    """Host and port of the client's end."""
    times: int
    """The keep-alives in the capture."""
    every_s: float | None
    """The average time between two of them for one lease; None where each has only one."""
    kept: int
    of: int
    """The number of leases that the verdict is about."""


class WrittenFrom(Evidence, frozen=True):
    """The address from which keys with the verdict's leases were written."""

    address: str
    kept: int
    """The number of leases with such a key."""
    of: int


class OpenerPlace(Struct, frozen=True):
    """Where goroutines were that opened sessions, in the process's own code."""

    function: str
    place: str
    """The file, without its folder, and the line; empty where it is unknown."""
    sessions: int


class OpenerEnded(Evidence, frozen=True):
    """
    Sessions whose opener, a goroutine, has ended.

    Only code that keeps the session in a variable can still close it.
    """

    process: str
    sessions: int
    """The number of the verdict's leases with such a session."""
    openers: tuple[OpenerPlace, ...]
    """Where those openers were that a profile showed while they lived."""


class LeakingCode(Evidence, frozen=True):
    """A finding of the linter that explains the verdict's sessions."""

    file: str
    line: int
    function: str
    rule: str
    sessions: int
    """Those opened by goroutines seen in this function; 0 if none was seen."""
    after_line: int | None
    """The line after which a line is missing; None where more has to change."""
    add: str | None
    """That line."""


class CountComparison(str, enum.Enum):
    """How a process's sessions compare with etcd's renewed leases without keys."""

    AS_MANY = "as-many"
    FEWER = "fewer"
    MORE = "more"


class ProcessSessions(Evidence, frozen=True):
    """The sessions of one process, compared with those that etcd has."""

    process: str
    sessions: int
    before: int | None
    """At the beginning of the window; None where the process was not read then."""
    watched_s: float
    waiting: int
    """Of them, the number that wait for their turn, and so have a key."""
    keyless_leases: int
    """Renewed leases without keys that etcd has."""
    kept: int | None
    """Those of them that it keeps alive, by their IDs; None where its profile shows no IDs."""
    agreement: CountComparison
    """Of its sessions without the waiting ones, within 5 %."""
    saved: bool
    """These were the counts when the profile was saved."""

    @property
    def keeps_the_leak(self) -> bool:
        """Return whether it keeps nearly all leases of a leak alive, by their IDs."""
        leases = self.keyless_leases
        return leases > 0 and (self.kept or 0) >= leases * (1 - TOLERANCE)


class UnattributedSessions(Evidence, frozen=True):
    """Leases without keys that no goroutine names, where each names its lease."""

    leases: int
    processes: int
    """The processes that answered."""


class ServerCounted(Evidence, frozen=True):
    """etcd's own counters for the time watched, over all of its leases."""

    granted: int
    revoked: int
    """Ended for any reason, with those that expired."""
    expired: int | None
    """Expired; None where the leader was not asked."""
    watched_s: float
