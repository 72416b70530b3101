"""What a report contains about client processes and about etcd's own counters."""

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.processes import CountComparison
from lockdoctor.core.locks.leases import LeaseId

MIN_KEYLESS_LEASES = 3
"""
Name a process only if it keeps at least this many keyless leases alive. One or two are normal.
"""


class Frame(NamedTuple):
    """One call on a stack."""

    function: str
    """The name as Go prints it: main.request, github.com/acme/jobs.(*Queue).Take."""
    place: str
    """The file name and line; empty if the dump has neither."""
    directory: str = ""
    """The file's directory at build time."""

    @property
    def file(self) -> str:
        """The file name, without its directory."""
        return self.place.rpartition(":")[0]

    @property
    def line(self) -> int:
        """The line number; 0 if it is unknown."""
        digits = self.place.rpartition(":")[2]
        return int(digits) if digits.isdecimal() and len(digits) < 10 else 0  # noqa: PLR2004

    @property
    def text(self) -> str:
        """The call for display: `main.request (main.go:42)`."""
        return f"{self.function} ({self.place})" if self.place else self.function


class Wait(NamedTuple):
    """How long a goroutine has been blocked, and on what."""

    reason: str = ""
    """As Go prints it: `select`, `sync.WaitGroup.Wait`."""
    at_least_s: int = 0
    """Whole minutes. Go dates a wait only from a garbage collection, so 0 proves nothing."""


class Goroutine(NamedTuple):
    """A goroutine that is in the application's code, and not in a lock call of etcd's client."""

    frames: tuple[Frame, ...]
    """Its calls outside the standard library and etcd's client, innermost first."""
    started_at: Frame | None = None
    """The `go` statement that started it."""
    wait: Wait = Wait()
    parent_number: int | None = None
    """The ID of the goroutine that ran that statement."""


class LockWaiters(NamedTuple):
    """The goroutines that wait in Mutex.Lock with the same stack."""

    frames: tuple[Frame, ...]
    """Their calls in the application's code, innermost first."""
    goroutines: int
    numbers: frozenset[int]
    """Their IDs, if the dump has any."""
    wait: Wait
    """The longest wait among them."""


class CallSite(NamedTuple):
    """A call in the application's own code, and the number of goroutines that made it."""

    call: str
    """The function called there: Lock, Campaign or NewSession."""
    frame: Frame
    goroutines: int


class Creator(NamedTuple):
    """A goroutine that created sessions."""

    sessions: int
    """The number of sessions that it created and that are still open."""
    has_ended: bool
    """Whether it is known to have exited, which only a whole dump shows."""
    frames: tuple[Frame, ...]
    """
    The goroutine's stack within the application's own code, innermost call first. If the goroutine
    has exited, this is where it created the sessions (requires GODEBUG=tracebackancestors=1).
    """
    parked_in: str = ""
    """The statement that blocks the goroutine forever, such as `select {}`; empty if it can run."""
    stack: tuple[Frame, ...] | None = None
    """
    The whole current stack in the application's code.

    None if the goroutine has exited, or the dump lacks any of its frames.
    """
    wait: Wait = Wait()


class SessionCreator(NamedTuple):
    """The goroutine that created the session of one lease."""

    process: str
    goroutine_id: int
    """The goroutine's ID, which Go never reuses."""
    has_ended: bool
    """Whether it is known to have exited, which only a whole dump shows."""
    frames: tuple[Frame, ...]
    """The goroutine's stack in the last dump that showed it, innermost first; empty if none did."""
    parked_in: str = ""
    """The statement that blocks the goroutine forever, such as `select {}`; empty if it can run."""
    stack: tuple[Frame, ...] | None = None
    """
    The whole current stack in the application's code.

    None if the goroutine has exited, or the dump lacks any of its frames.
    """
    sessions: int = 1
    """The number of sessions that the goroutine created and that are still open."""
    later_sessions: int | None = None
    """How many of those sessions were created after this one; None if their order is unknown."""
    origin: tuple[Frame, ...] = ()
    """The stack at the time the session was created. Requires GODEBUG=tracebackancestors=1."""
    wait: Wait = Wait()


class CreatorSite(Struct, frozen=True, kw_only=True):
    """A place in the application's code where goroutines that created sessions were seen."""

    frame: Frame | None
    """None for goroutines whose stack was never seen."""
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
    The number of leases that the process keeps alive, including those of sessions. Since etcd
    client 3.4.28 and 3.5.10, a keepalive whose context cannot be canceled does not appear in a
    dump.
    """
    named_keepalives: int
    """
    The number of keepalives whose arguments show the lease ID. That depends on the versions of Go
    and of the etcd client.
    """
    clients: int
    """Clients that have ever kept a lease alive."""
    lock_waiters: int
    candidates: int
    """Goroutines that are waiting to win an election."""
    oldest_keepalive_s: int | None
    """
    A lower bound on the age of the oldest keepalive, rounded to whole minutes; None if the dump has
    no times.
    """
    callers: tuple[CallSite, ...]
    argument_values: frozenset[LeaseId]
    """
    The argument values that the dump shows: the IDs of the leases kept alive, mixed with pointers.
    A pointer is very unlikely to equal a lease ID, so a value that matches a lease in etcd
    identifies that lease.
    """
    is_whole: bool
    """False if the dump is cut short or filtered, so that every count is a lower bound."""
    creators: Mapping[int, Creator] = {}
    """The goroutines that created sessions, by ID. Needs Go 1.21+ and a debug=2 dump."""
    opened_by: Mapping[LeaseId, int] = {}
    """The ID of the goroutine that created each lease's session. This needs Go 1.22 or later."""
    origins: Mapping[LeaseId, tuple[Frame, ...]] = {}
    """The stack that created each lease's session. This needs GODEBUG=tracebackancestors=1."""
    waiting_frames: frozenset[Frame] = frozenset()
    """The frames in the application's own code that are in a call or blocked."""
    working: Mapping[int, Goroutine] = {}
    """The goroutines that may be working under a lock, by ID. Needs a debug=2 dump."""
    in_lock: Sequence[LockWaiters] = ()

    @property
    def waiting(self) -> int:
        """The number of sessions waiting for a lock or an election. Each has a key in etcd."""
        return self.lock_waiters + self.candidates

    @property
    def names_all_leases(self) -> bool:
        """Whether the dump shows the ID of every lease that the process keeps alive."""
        return self.is_whole and 0 < self.keepalives == self.named_keepalives

    @property
    def keepalives_without_session(self) -> int:
        """A lower bound on the number of leases that are kept alive without a session."""
        return max(0, self.keepalives - self.sessions)


class LeaseCounters(Struct, frozen=True, kw_only=True):
    """etcd's lease counters, from its metrics. Each is None if it is unknown."""

    granted: int | None
    revoked: int | None
    """Leases that ended for any reason, including those that expired."""
    expired: int | None
    """Leases that expired; only a leader counts them."""
    renewed: int | None
    """Keepalives handled; only a leader counts them."""
    leader_changes: int | None
    keepalive_streams: int | None
    """Currently open keepalive streams. A client uses one for all its leases."""


class MemberCounters(LeaseCounters, frozen=True, kw_only=True):
    """The counters of one member at one moment."""

    member: str
    """The address that they were read from, without any password."""
    read_at: float
    started_at: float | None
    """When the member's process started, which is also when its counters were reset."""
    is_leader: bool | None


class MemberCounterChanges(LeaseCounters, frozen=True, kw_only=True):
    """How much one member's counters grew during the scan. The stream count is the final one."""

    member: str
    watched_s: float
    was_restarted: bool
    """The member restarted and reset its counters, so their growth is unknown."""


class CounterChanges(LeaseCounters, frozen=True, kw_only=True):
    """How much the counters of all members that were read grew during the scan."""

    members: tuple[MemberCounterChanges, ...]
    watched_s: float
    """The shortest time between the two reads of a member."""


class ProcessReport(Struct, frozen=True, kw_only=True):
    """The goroutines of one process, compared with etcd."""

    name: str
    source: str
    counts: GoroutineCounts
    is_saved: bool
    """The dump comes from a file, so its counts are not current."""
    sessions_before: int | None
    """Live sessions at the start of the window; None if the process was not read then."""
    goroutines_before: int | None = None
    """Goroutines at the start of the window; None if the process was not read then."""
    working_before: Mapping[int, Goroutine] | None = None
    """`counts.working` at the start of the window; None without a debug=2 dump from then."""
    watched_s: float
    """The time from its first dump to its last."""
    keyless_kept: int | None
    """
    How many of etcd's keyless, renewed leases this process keeps alive, matched by ID. None if the
    leases could not be read, or the dump does not show every lease ID.
    """
    locks_held: int | None
    """
    How many of the report's locks the process holds; None unless the dump shows every lease ID.
    """
    agreement: CountComparison | None
    """How its session count compares with etcd's keyless leases; None if those are unknown."""
    creators: tuple[CreatorSite, ...] = ()
    """Where its live sessions were created."""
    profiles: int = 0
    """The number of dumps for which Go paused the process."""
    paused_at_most_s: float = 0.0
    """An upper bound on the total of those pauses."""


class ProcessId(NamedTuple):
    """A unique identity for a process, even though PIDs are reused. The history stores it."""

    scope: str
    """The boot and the namespaces in which the other two fields are valid."""
    pid: int
    start_ticks: int
    """When the process started, in clock ticks since boot."""


class SeenReplies(Struct, frozen=True, kw_only=True):
    """The leases that have a keepalive reply from etcd in a process's memory."""

    new: frozenset[LeaseId] = frozenset()
    """
    The leases whose keepalive reply arrived during the search.

    The process either renews these leases itself, or is a proxy for the client that does.
    """
    unproven: frozenset[LeaseId] = frozenset()
    """
    The leases whose keepalive reply does not prove that this process renews them.

    The reply may be old, for example if a forked child inherited it. Or it may be meant for a
    client of this process.
    """


class LogLocation(Struct, frozen=True):
    """Where a process writes its log."""

    words: tuple[str, ...]
    """A path, or a `journalctl` or `kubectl` command, as shell words."""
    is_guess: bool = False


class PodName(NamedTuple):
    """The name of a Kubernetes pod."""

    namespace: str
    name: str

    @property
    def text(self) -> str:
        return f"{self.namespace}/{self.name}"


class Listener(NamedTuple):
    """A TCP port on which a process accepts connections."""

    port: int
    host: str = ""
    """An address that reaches it from here, as in a URL; empty in another network namespace."""


class SessionState(StrEnum):
    """What a Go process's memory says about the concurrency.Session of a lease. Never stored."""

    KEPT = "kept"
    """It survived a collection, as does a leak that is still in a map."""
    UNREAD = "unread"
    """Time ran out before it was judged, so it may be kept."""
    TOO_NEW = "too-new"
    """No collection has examined it yet. Go runs the next one within two minutes."""
    ID_KEPT = "id-kept"
    """It was collected, but the program may still have the lease's ID, or its Done or Ctx."""
    NOT_KNOWN = "not-known"
    """The lease has no Session, or see `LocalProcess.why_unread` and `has_never_collected`."""
    DROPPED = "dropped"
    """
    It was collected, and the program no longer has the lease's ID. So it can neither use nor end
    the lease. A leader that locks for life does this too.
    """

    @property
    def may_have_survived(self) -> bool:
        """Whether even a script spares its lease."""
        return self in {SessionState.KEPT, SessionState.UNREAD}

    @classmethod
    def combine(cls, states: Iterable[SessionState]) -> SessionState:
        """Return the first of several states, since any copy or process can use the session."""
        found = set(states)
        return next((state for state in cls if state in found), cls.NOT_KNOWN)


class LocalProcess(Struct, frozen=True, kw_only=True):
    """A process on this host that --pid named or --local found."""

    pid: int
    """The PID in lockdoctor's own PID namespace."""
    program: str
    """The name of the executable, without its directory or arguments."""
    script: str | None = None
    """The script, module, jar or main class, if the executable is Python, Java or Node."""
    user: str
    """The user's name on this host, or the numeric ID."""
    container: str | None = None
    """The first 12 digits of the container ID, from the cgroup."""
    pod: str | None = None
    """The UID of the Kubernetes pod, from the cgroup."""
    pod_name: PodName | None = None
    """That pod's name, from the node's log directory."""
    hostname: str | None = None
    """Its container's host name, unless that is this host's name or the container's ID."""
    addresses: tuple[str, ...] = ()
    """For a process in a container, its own end of each connection to etcd: `10.0.3.7:41234`."""
    unit: str | None = None
    """The systemd service, from the cgroup."""
    logs: tuple[LogLocation, ...] = ()
    """Where its stdout and stderr go, and the log files that it has open."""
    leases: frozenset[LeaseId] = frozenset()
    """The scanned leases that a Go client in this process keeps alive."""
    pprof_listeners: tuple[Listener, ...] = ()
    """All the ports of a Go client that contains net/http/pprof. Any of them may serve it."""
    abandoned_leases: frozenset[LeaseId] = frozenset()
    """
    Those of `leases` for which the client closed the keepalive channel when etcd lost its leader.
    """
    sessions: Mapping[LeaseId, SessionState] = frozendict()
    """Those of `leases` whose session has a known state, whatever their keys are."""
    why_unread: str = ""
    """
    Why the sessions and goroutines of a Go client could not be read; empty if they were.

    It is a clause that is safe to print, such as `it was built with Go 1.28, which is not tested`.
    """
    is_cut_short: bool = False
    """Whether that was a failure, such as a timeout, and not a property of the program."""
    has_never_collected: bool = False
    """Whether Go's collector has yet to run. In a heap of under 4 MB, it never does."""
    int_leases: frozenset[LeaseId] = frozenset()
    """
    The leases whose IDs a Python process has as live `int` objects.

    A waiter or a reader of the keys has them too, so they are used only to list candidates.
    """
    is_go: bool = False
    """Whether it has Go code, and so was searched for the keepalive map of etcd's client."""
    is_server: bool = False
    """Whether it is an etcd member, or a proxy through which lockdoctor reaches one."""
    is_proxy: bool = False
    """
    Whether the process is a known proxy, which holds no locks itself. etcd's own proxy keeps
    `leases` alive on behalf of its clients.
    """
    is_candidate: bool = False
    """Whether it is connected to etcd, is not a Go program, and has no known lease."""
    replies: SeenReplies | None = None
    """
    The keepalive replies found in the process's memory; None if the run did not look for any. They
    are used only to name a lock's holder.
    """
    process_id: ProcessId | None = None
    """
    The identity by which a later run can check whether the process has exited; None if unknown.
    """

    def get_session_state(self, lease: LeaseId) -> SessionState:
        """Return whether this process still has the Session of a lease."""
        return self.sessions.get(lease, SessionState.NOT_KNOWN)

    @property
    def reply_leases(self) -> frozenset[LeaseId]:
        """The leases whose keepalive replies the process was seen to receive."""
        return self.replies.new if self.replies else frozenset()

    @property
    def old_replies(self) -> frozenset[LeaseId]:
        """The leases for which it has a keepalive reply that may be old, or meant for another."""
        return self.replies.unproven if self.replies else frozenset()

    @property
    def is_etcdctl(self) -> bool:
        """Whether it locks for the program that started it, which may be in any language."""
        return self.program == "etcdctl"

    @property
    def is_cpython(self) -> bool:
        return self.program.startswith("python")

    @property
    def title(self) -> str:
        """What the process runs: `orders`, or `java orders.jar`."""
        return f"{self.program} {self.script}" if self.script else self.program

    @property
    def location(self) -> str:
        """Its container's best name: `pod shop/orders-7f` or `host web-1`; empty if it has none."""
        if self.pod_name:
            return f"pod {self.pod_name.text}"
        return f"host {self.hostname}" if self.hostname else ""

    @property
    def identity(self) -> str:
        """What distinguishes it from its replicas: `pid 4711`, or `pid 4711, host web-1`."""
        return f"pid {self.pid}, {self.location}" if self.location else f"pid {self.pid}"

    @property
    def name(self) -> str:
        """The name that reports use: `orders (pid 4711)`."""
        return f"{self.title} ({self.identity})"
