"""What a report holds about client processes and about etcd's own counters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.evidence.processes import CountComparison
from lockdoctor.locks.leases import LeaseId


class Frame(NamedTuple):
    """One call on a stack."""

    function: str
    """As Go writes it: main.request, github.com/acme/jobs.(*Queue).Take."""
    place: str
    """The file name and line; empty if the dump has neither."""
    folder: str = ""
    """The file's directory at build time; kept only for the creators of sessions."""

    @property
    def text(self) -> str:
        """Return the call as text for people."""
        return f"{self.function} ({self.place})" if self.place else self.function


class CallSite(NamedTuple):
    """A place in the process's own code, and the number of goroutines from there."""

    call: str
    """The function called there: Lock, Campaign or NewSession."""
    frame: Frame
    goroutines: int


class Opener(NamedTuple):
    """A goroutine that created sessions."""

    sessions: int
    """The number of its sessions that are still open."""
    has_ended: bool
    frames: tuple[Frame, ...]
    """
    Where it is in the process's own code, the innermost call first. Of one that has ended: where it
    opened them, if GODEBUG=tracebackancestors=1 is set.
    """
    parked_in: str = ""
    """The statement that blocks it forever, such as `select {}`; empty if it can still run."""


class SessionOpener(NamedTuple):
    """The goroutine that created the session of one lease."""

    process: str
    number: int
    """The goroutine's ID, which Go never reuses."""
    has_ended: bool
    frames: tuple[Frame, ...]
    """Its stack in the last dump that showed it, innermost first; empty if none did."""
    parked_in: str = ""
    """The statement that blocks it forever, such as `select {}`; empty if it can still run."""


class OpenerSite(Struct, frozen=True, kw_only=True):
    """A place in the process's code whose goroutines opened sessions."""

    frame: Frame | None
    """None for openers that were never seen."""
    sessions: int
    added: int | None
    """Sessions created since the first dump; None if there was only one dump."""
    ended: int
    """Sessions whose creator has exited."""


class GoroutineCounts(Struct, frozen=True, kw_only=True):
    """What one goroutine dump shows of etcd sessions, keepalives and locks."""

    goroutines: int
    sessions: int
    """Live sessions, each with a lease that this process renews."""
    keepalives: int
    """
    Leases that it keeps alive, with those of the sessions. Newer clients hide some others (from
    3.4.28 and 3.5.10 on, those whose context cannot be cancelled).
    """
    named_keepalives: int
    """
    Of the keepalives, those whose arguments show the lease's ID. Which Go shows it depends on its
    version and on the client's.
    """
    clients: int
    """Clients that have ever kept a lease alive."""
    lock_waiters: int
    candidates: int
    """Goroutines that wait to win an election."""
    oldest_keepalive_s: int | None
    """
    The minimum time that the oldest keepalive has run, in whole minutes; None where the profile
    has no time.
    """
    callers: tuple[CallSite, ...]
    words: frozenset[LeaseId]
    """
    Where the profile shows arguments: numbers that include the IDs of all leases kept alive, and
    pointers. One that is also a lease of etcd is no coincidence.
    """
    is_whole: bool
    """False if the dump is truncated, so that every count is a lower bound."""
    openers: Mapping[int, Opener] = {}
    """By their goroutine numbers; Go 1.21 and later have them, in a whole profile with debug=2."""
    opened_by: Mapping[LeaseId, int] = {}
    """The number of the goroutine that opened the lease's session; from Go 1.22 on."""

    @property
    def waiting(self) -> int:
        """Return the number of sessions that wait for their turn; each has a key in etcd."""
        return self.lock_waiters + self.candidates

    @property
    def names_all_leases(self) -> bool:
        """Return whether the profile names every lease that the process keeps alive."""
        return self.is_whole and 0 < self.keepalives == self.named_keepalives

    @property
    def beyond_sessions(self) -> int:
        """Return the minimum number of leases kept alive without a session."""
        return max(0, self.keepalives - self.sessions)


class LeaseCounters(Struct, frozen=True, kw_only=True):
    """Counters of etcd; None where they are unknown."""

    granted: int | None
    revoked: int | None
    """Leases that ended for any reason, with those that expired."""
    expired: int | None
    """Leases that expired; only a leader counts them."""
    renewed: int | None
    """Only a leader counts them."""
    leader_changes: int | None
    keepalive_streams: int | None
    """Streams on which clients renew leases, open now; a client has one for all its leases."""


class MemberCounters(LeaseCounters, frozen=True, kw_only=True):
    """The counters of one member at one moment."""

    member: str
    """Where they were read, without any password."""
    read_at: float
    started_at: float | None
    """When the member's process began to count."""
    is_leader: bool | None


class MemberCounterChanges(LeaseCounters, frozen=True, kw_only=True):
    """The counts of one member in the time watched; the streams are open at its end."""

    member: str
    watched_s: float
    was_restarted: bool
    """It restarted its counters meanwhile, so that its counts for that time are unknown."""


class CounterChanges(LeaseCounters, frozen=True, kw_only=True):
    """The counts of all members that were read, in the time watched."""

    members: tuple[MemberCounterChanges, ...]
    watched_s: float
    """The shortest time between a member's two readings, in seconds."""


class ProcessReport(Struct, frozen=True, kw_only=True):
    """The goroutines of one process, compared with etcd."""

    name: str
    source: str
    counts: GoroutineCounts
    is_saved: bool
    """The profile was saved earlier, so that its counts are not of this moment."""
    sessions_before: int | None
    """Live sessions at the beginning of the window; None where the process was not read then."""
    goroutines_before: int | None = None
    """Goroutines at the start of the window; None if the process was not read then."""
    watched_s: float
    """Seconds from the first reading of it to the last."""
    keyless_kept: int | None
    """
    The number of etcd's renewed leases without keys that it keeps alive, by their IDs; None where
    the leases could not be read, or the profile does not show the ID of each lease kept alive.
    """
    locks_held: int | None
    """The report's locks that it holds; None unless the dump shows every lease ID."""
    agreement: CountComparison | None
    """How its session count compares with etcd's keyless leases; None if those are unknown."""
    openers: tuple[OpenerSite, ...] = ()
    """Where its live sessions were opened."""
    profiles: int = 0
    """The number of dumps for which Go paused the process."""
    paused_at_most_s: float = 0.0
    """An upper bound on the total of those pauses."""


class LocalProcess(Struct, frozen=True, kw_only=True):
    """A process on this host that --pid named or --local found."""

    pid: int
    """In lockdoctor's own PID namespace."""
    program: str
    """The name of the executable, without its directory or arguments."""
    user: str
    """The user's name on this host, or the numeric ID."""
    container: str | None = None
    """The first 12 digits of the container ID, from the cgroup."""
    pod: str | None = None
    """The UID of the Kubernetes pod, from the cgroup."""
    unit: str | None = None
    """The systemd service, from the cgroup."""
    leases: frozenset[LeaseId] = frozenset()
    """The scanned leases that a Go client in this process keeps alive."""
    is_candidate: bool = False
    """It is connected to etcd but is not a Go program, so its leases are unknown."""

    @property
    def name(self) -> str:
        """Return the name that reports use: `orders (pid 4711)`."""
        return f"{self.program} (pid {self.pid})"
