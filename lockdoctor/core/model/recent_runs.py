"""What a sampling run leaves for the commands that follow it, so that they need not wait again."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from lockdoctor.core.evidence.process_data import ProcessId
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import Hold

REUSED_FOR_S = 600.0
"""How long a proven keepalive, and the facts of its run, spare later commands the wait."""


class HoldFacts(Struct, frozen=True, kw_only=True):
    """What a run saw of one hold that a moment's look cannot see. The names are stored."""

    hold: Hold
    gave_up: int
    """How many waiters had given up behind this holder, at least."""
    leaks_sessions: bool = False
    family_releases: int = 0


class SessionFacts(Struct, frozen=True, kw_only=True):
    """What a run saw of the keyless leases, whatever its settings were. The names are stored."""

    first_count: tuple[float, int] | None = None
    """How long after its start the run first counted them, and the count."""
    appeared: Mapping[LeaseId, int] = {}
    """Those that were granted during the run, each with the phase of the run that listed it."""
    closed: int = 0
    """How many older sessions ended meanwhile."""
    gave_up_on: Mapping[LeaseId, bytes] = {}
    """The lock on which each gave up waiting."""
    left_open: frozenset[LeaseId] = frozenset()
    """Those that were renewed after they gave up, or after their key moved to another lease."""


class RunFacts(Struct, frozen=True, kw_only=True):
    """What a run leaves for its follow-ups. It is stored as JSON, under these names."""

    options: frozenset[str] = frozenset()
    """For `scan`, a digest of each limit and process source on its command line."""
    views: frozenset[str] = frozenset()
    """For `scan`, the flags on its command line that only show more of the report."""
    is_repeatable: bool = False
    """Whether each finding on a lock is about a hold that lasted all the run, or in `long_ttl`."""
    released: tuple[bytes, ...] = ()
    """The names of the first locks that it saw released. A moment's look may find them free."""
    long_ttl: tuple[bytes, ...] = ()
    """Those of them that it reported for their long TTL."""
    raft_index: int | None = None
    """The length of the raft log when the run began; None if its user could not read that."""
    holds: tuple[HoldFacts, ...] = ()
    sessions: SessionFacts | None = None
    """None if the run did not list the leases."""
    leak_size: SessionLeak | None = None
    """The size of the session leak that it reported. Only a run that lists no leases quotes it."""
    processes: tuple[tuple[ProcessId, frozenset[LeaseId]], ...] = ()
    """The local processes that the run found, each with the leases that it kept alive."""
    samples: Mapping[LeaseId, Sequence[LeaseSample]] = {}
    """The TTL history of the holders on screen. The history otherwise keeps only its two ends."""


class RecentRun(Struct, frozen=True, kw_only=True):
    """A sampling run of the last REUSED_FOR_S, with its times on the current run's clock."""

    started_at: float
    ended_at: float
    prefixes: tuple[bytes, ...]
    facts: RunFacts


class SeenHolder(Struct, frozen=True, kw_only=True):
    """The process that a run found to keep a hold alive."""

    hold: Hold
    process: str
    """Its name as reports show it, such as `orders (pid 4711)`."""
    host: str
    """The host on which the PID is valid; empty if the process was read over the network."""
    seen_at: float
    process_id: ProcessId | None = None
    exited_at: float | None = None
    """When a run first found that it had exited; None if it runs, or that is unknown."""


class FollowUp(Struct, frozen=True, kw_only=True):
    """What a run need not wait for, because recent runs have proven it."""

    holds: Mapping[Hold, HoldFacts] = {}
    """The holds that are proven to be kept alive, with the latest facts on each."""
    leases: frozenset[LeaseId] = frozenset()
    """The leases that need no second sample."""
    exited: frozenset[LeaseId] = frozenset()
    """Those of them whose process has exited."""
    settles_sessions: bool = False
    """Whether more samples of the keyless leases could not change their verdict."""
    released: Mapping[bytes, bool] = {}
    """To show more of earlier scans: the locks that they saw released, and if the TTL was long."""


NO_FOLLOW_UP = FollowUp()
