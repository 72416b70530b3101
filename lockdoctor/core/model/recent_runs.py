"""The evidence that a scan stores so that follow-up commands need not sample for as long again."""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HolderState
from lockdoctor.core.evidence.process_data import ProcessId
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import Hold

REUSED_FOR_S = 600.0
"""How long later commands may reuse a proven keepalive, and the other facts from its run."""


class HoldFacts(Struct, frozen=True, kw_only=True):
    """Facts about a hold that one sample cannot show. Field names are stored in the history."""

    hold: Hold
    gave_up: int
    """A lower bound on the number of waiters that gave up behind this holder."""
    leaks_sessions: bool = False
    family_releases: int = 0
    is_session_reused: bool = False
    """Whether another lock's key was seen to leave the hold's lease."""
    holder: HolderState | None = None
    """What --local or --pid saw the holder's goroutine do, with only its innermost call."""

    def age_by(self, seconds: float) -> HoldFacts:
        """Return the facts as a later run has them. A repeated state expires like its first run."""
        if self.holder is None:
            return self
        holder = replace(self.holder, age_s=self.holder.age_s + seconds)
        return replace(self, holder=holder if holder.age_s <= REUSED_FOR_S else None)


class SessionFacts(Struct, frozen=True, kw_only=True):
    """What a run saw of the keyless leases, regardless of its settings. Field names are stored."""

    first_count: tuple[float, int] | None = None
    """The run's first count of keyless leases, as (seconds since the run began, count)."""
    appeared: Mapping[LeaseId, int] = {}
    """The leases granted during the run, each with the phase of the run in which it appeared."""
    closed: int = 0
    """How many sessions that existed when the run began ended during it."""
    gave_up_on: Mapping[LeaseId, bytes] = {}
    """For each lease that gave up waiting, the name of the lock."""
    left_open: frozenset[LeaseId] = frozenset()
    """The leases that were renewed after giving up, or after their key moved to another lease."""


class RunFacts(Struct, frozen=True, kw_only=True):
    """The facts that a run stores for follow-up commands. Field names are stored as JSON keys."""

    options: frozenset[str] = frozenset()
    """For `scan`, a digest of each limit and process source on its command line."""
    views: frozenset[str] = frozenset()
    """For `scan`, the flags it was given that only show more of the report, such as --all."""
    is_repeatable: bool = False
    """
    Whether a follow-up scan could show the same findings on locks without sampling again.

    It can if each finding is about a hold that lasted the whole run, or about a lock in `long_ttl`.
    """
    released: tuple[bytes, ...] = ()
    """
    The names of the locks that the run saw released, up to MAX_RELEASED_NAMES.

    A follow-up reads the keys only once, and would miss such a lock if it is free at that moment.
    """
    long_ttl: tuple[bytes, ...] = ()
    """The locks in `released` whose only finding was a long TTL."""
    raft_index: int | None = None
    """The raft log index when the run began; None if the etcd user could not read it."""
    holds: tuple[HoldFacts, ...] = ()
    sessions: SessionFacts | None = None
    """The facts about keyless leases; None if the run did not list the leases."""
    leak_size: SessionLeak | None = None
    """The size of the session leak that was reported, for follow-ups that do not list leases."""
    processes: tuple[tuple[ProcessId, frozenset[LeaseId]], ...] = ()
    """The local processes that the run found, each with the leases that it kept alive."""
    samples: Mapping[LeaseId, Sequence[LeaseSample]] = {}
    """The holders' samples, for showing their TTL history. Normally only the ends are stored."""


class RecentRun(Struct, frozen=True, kw_only=True):
    """A sampling run of the last REUSED_FOR_S, with its times on the current run's clock."""

    started_at: float
    ended_at: float
    prefixes: tuple[bytes, ...]
    facts: RunFacts


class SeenHolder(Struct, frozen=True, kw_only=True):
    """The process that a run identified as keeping a hold's lease alive."""

    hold: Hold
    process: str
    """The process's name as shown in reports, such as `orders (pid 4711)`."""
    program: str = ""
    """Its executable, such as `java`; empty if that is not known."""
    script: str = ""
    """What an interpreter runs: a script, a module or a main class."""
    host: str
    """The host on which the PID is valid; empty if the process was read over the network."""
    seen_at: float
    process_id: ProcessId | None = None
    exited_at: float | None = None
    """When a run first found that the process had exited; None if it is running or not known."""


class FollowUp(Struct, frozen=True, kw_only=True):
    """What recent runs have already proven, so that this run need not wait for it."""

    holds: Mapping[Hold, HoldFacts] = {}
    """The holds that are proven to be kept alive, with the latest facts on each."""
    leases: frozenset[LeaseId] = frozenset()
    """The leases that need no second sample."""
    exited: frozenset[LeaseId] = frozenset()
    """The subset of `leases` whose process has exited."""
    is_session_verdict_final: bool = False
    """Whether the verdict on the keyless leases is final, so that more samples cannot change it."""
    released: Mapping[bytes, bool] = {}
    """
    The locks that recent scans saw released, each mapped to whether it had a long-TTL finding.

    Set only for a scan with a flag that shows more output, such as --all.
    """


NO_FOLLOW_UP = FollowUp()
