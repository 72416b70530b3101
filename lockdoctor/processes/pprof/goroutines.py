"""Counts a Go process's etcd sessions, keepalives and lock waiters from its goroutine stacks."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import dropwhile, islice

from msgspec import Struct

from lockdoctor.core.evidence.process_data import (
    CallSite,
    Creator,
    Frame,
    Goroutine,
    GoroutineCounts,
    LockWaiters,
    Wait,
)
from lockdoctor.core.locks.leases import LeaseId

CLIENT_PACKAGE = (
    r"(?<![\w.-])(?:github\.com/coreos/etcd/clientv3"  # up to 3.3
    r"|go\.etcd\.io/etcd/(?:v\d+/)?clientv3"  # 3.4
    r"|go\.etcd\.io/etcd/client/v\d+)"  # 3.5 and later
)
"""
The import path of etcd's Go client, which may follow a vendor directory.

Source: the packages of each release, and goroutine dumps of clients 3.4.23, 3.5.1, 3.6.8 and 3.7.5.
"""

_SESSION = re.compile(CLIENT_PACKAGE + r"/concurrency\.(?:[\w.]+\.)?NewSession\.func\d+$")
_KEEP_ALIVE = re.compile(CLIENT_PACKAGE + r"\.\(\*lessor\)\.keepAliveCtxCloser$")
_CLIENT_LOOP = re.compile(CLIENT_PACKAGE + r"\.\(\*lessor\)\.recvKeepAliveLoop$")
_WAITING = re.compile(CLIENT_PACKAGE + r"/concurrency\.waitDeletes?$")
_LOCK = re.compile(CLIENT_PACKAGE + r"/concurrency\.\(\*Mutex\)\.\w+$")
_CAMPAIGN = re.compile(CLIENT_PACKAGE + r"/concurrency\.\(\*Election\)\.\w+$")
_LIBRARY_CODE = re.compile(
    r"(?:^|/)(?:go\.etcd\.io/etcd|github\.com/coreos/etcd)/"
    r"|^(?:runtime|sync|internal|context|time|syscall|os|io|net|bufio|fmt|reflect)[./]"
    r"|^google\.golang\.org/grpc[./]"
)

_PARKED_FOREVER = {
    "select (no cases)": "select {}",
    "chan receive (nil chan)": "a receive from a nil channel",
    "chan send (nil chan)": "a send on a nil channel",
}
"""The states that a goroutine never leaves. Source: waitReasonStrings in runtime/runtime2.go."""

_SCANNED = " (scan)"
"""Follows the state while the garbage collector reads the goroutine's stack."""

_LEAKED = " (leaked)"
"""
Follows the state of a goroutine that nothing can wake, once Go's goroutineleak profile has run.

Source: goroutineheader in runtime/traceback.go of Go 1.26.
"""
_WAITS = {"chan receive": "a channel receive", "chan send": "a channel send", "select": "a select"}

MAX_CALLERS = 3
"""The maximum number of call sites reported for each of Lock, Campaign and NewSession."""

MAX_CALLS = 12
"""The most frames kept from the stack of a session's creator: enough to get past its helpers."""

MIN_LEASE_ID = 1 << 48
"""
A value this large is a lease ID rather than a pointer, since addresses fit in 48 bits.

etcd puts 16 bits of the member ID above the other 48, so few lease IDs are smaller. Source:
NewGenerator in etcd's pkg/idutil/id.go.
"""


class Stack(Struct, frozen=True, kw_only=True):
    """One goroutine's stack, or a stack that several goroutines share."""

    frames: tuple[Frame, ...]
    """The calls, innermost first."""
    count: int = 1
    """How many goroutines have this stack."""
    number: int | None = None
    """The goroutine's ID, or None if the dump's format has no IDs."""
    parent_number: int | None = None
    """The ID of the parent goroutine."""
    started_at: Frame | None = None
    """The `go` statement that started it."""
    parent_frames: tuple[Frame, ...] = ()
    """The parent's stack when it started this goroutine. Needs GODEBUG=tracebackancestors=1."""
    state: str = ""
    """The wait reason, as Go prints it: `select`, `chan receive`."""
    blocked_s: int | None = None
    """The minimum time blocked (Go prints whole minutes), or None if the format omits it."""
    is_complete: bool = True
    """False if frames may be missing. Go itself omits the middle of a stack of over 100."""
    keepalive_arguments: frozenset[int] = frozenset()
    """
    The raw arguments of a keepalive call, which are the lease ID and some pointers.

    Go 1.17 to 1.21 print another value in place of the ID, and all but 1.17 mark it with `?`.
    Marked values are left out.
    """

    @property
    def wait(self) -> Wait:
        return Wait(self.state.removesuffix(_SCANNED), self.blocked_s or 0)

    @property
    def lease_ids(self) -> list[LeaseId]:
        """The keepalive call's arguments that are large enough to be a lease ID."""
        return [_to_lease_id(word) for word in self.keepalive_arguments if word >= MIN_LEASE_ID]


def is_keepalive_function(function: str) -> bool:
    """Return whether a Go function is the one that clientv3 runs for each kept-alive lease."""
    return _classify_function(function) == "keep-alive"


def count_goroutines(stacks: Iterable[Stack], *, is_complete: bool = True) -> GoroutineCounts:
    """
    Count the goroutines that belong to sessions, keepalives and lock waiters.

    A session's creator can be identified only if the dump has goroutine IDs. Its stack is known
    only while it is running, or with GODEBUG=tracebackancestors.

    Args:
        is_complete: Whether the dump has every goroutine. If not, a missing creator may still be
            running, so it has neither ended nor a stack.
    """
    counts: Counter[str] = Counter()
    callers: Counter[tuple[str, Frame]] = Counter()
    stacks_by_number: dict[int, Stack] = {}
    origins: dict[int, tuple[Frame, ...]] = {}
    sessions_by_creator: Counter[int] = Counter()
    opened_by: dict[LeaseId, int] = {}
    lease_origins: dict[LeaseId, tuple[Frame, ...]] = {}
    waiting_frames: set[Frame] = set()
    by_role: dict[str, list[Stack]] = defaultdict(list)
    words: set[int] = set()
    oldest_keepalive_s: int | None = None
    for stack in stacks:
        counts["all"] += stack.count
        role = _classify_stack(stack.frames)
        counts[role] += stack.count
        by_role[role].append(stack)
        if stack.number is not None:
            stacks_by_number[stack.number] = stack
        if role in _CALL_BY_WAITER_ROLE and (own := _list_callers(stack)):
            callers[_CALL_BY_WAITER_ROLE[role], own[0]._replace(directory="")] += stack.count
        if role == "session" and stack.parent_number is not None:
            sessions_by_creator[stack.parent_number] += stack.count
            origins[stack.parent_number] = stack.parent_frames
        words |= stack.keepalive_arguments
        waiting_frames.update(_list_waiting_frames(stack))
        if role == "keep-alive":
            counts["named"] += stack.count * bool(stack.lease_ids)
            if stack.blocked_s is not None:
                oldest_keepalive_s = max(oldest_keepalive_s or 0, stack.blocked_s)
            if stack.parent_number is not None:
                opened_by |= dict.fromkeys(stack.lease_ids, stack.parent_number)
                origin = _application_frames(stack.parent_frames)
                lease_origins |= dict.fromkeys(stack.lease_ids, origin)
    session_creators = {
        number: _describe_creator(
            sessions, stacks_by_number.get(number), origins[number], is_complete=is_complete
        )
        for number, sessions in sessions_by_creator.items()
    }
    for number, creator in session_creators.items():
        if creator.frames and number in stacks_by_number:
            callers["NewSession", creator.frames[0]._replace(directory="")] += creator.sessions
    return GoroutineCounts(
        goroutines=counts["all"],
        sessions=counts["session"],
        keepalives=counts["keep-alive"],
        named_keepalives=counts["named"],
        clients=counts["client"],
        lock_waiters=counts["lock-waiter"],
        candidates=counts["candidate"],
        oldest_keepalive_s=oldest_keepalive_s,
        callers=_top_call_sites(callers),
        argument_values=frozenset(map(_to_lease_id, words)),
        is_whole=is_complete,
        creators=session_creators,
        opened_by={
            lease: number for lease, number in opened_by.items() if number in session_creators
        },
        origins=lease_origins,
        waiting_frames=frozenset(waiting_frames),
        working=dict(_list_working(stacks_by_number)),
        in_lock=_group_lock_waiters(by_role["lock-waiter"]),
    )


def _group_lock_waiters(stacks: Iterable[Stack]) -> tuple[LockWaiters, ...]:
    """Group the goroutines that wait in Lock by their calls in the application's code."""
    by_frames: dict[tuple[Frame, ...], list[Stack]] = defaultdict(list)
    for stack in stacks:
        by_frames[_list_callers(stack)].append(stack)
    return tuple(
        LockWaiters(
            frames,
            goroutines=sum(stack.count for stack in group),
            numbers=frozenset(stack.number for stack in group if stack.number is not None),
            wait=max((stack.wait for stack in group), key=lambda wait: wait.at_least_s),
        )
        for frames, group in by_frames.items()
        if frames
    )


def _list_callers(waiter: Stack) -> tuple[Frame, ...]:
    """Return the application's calls that led to Lock or Campaign."""
    # Inside that call, a request runs other code too: protobuf, or an interceptor.
    outer = dropwhile(
        lambda frame: _classify_function(frame.function) not in _CALL_BY_WAITER_ROLE, waiter.frames
    )
    return _application_frames(tuple(outer))


def _list_working(stacks: Mapping[int, Stack]) -> Iterator[tuple[int, Goroutine]]:
    """Yield the goroutines in the application's code, except those inside a Mutex or Election."""
    for number, stack in stacks.items():
        frames = _application_frames(stack.frames, limit=None)
        labels = (_classify_function(frame.function) for frame in stack.frames)
        if frames and not any(label in _CALL_BY_WAITER_ROLE for label in labels):
            yield number, Goroutine(frames, stack.started_at, stack.wait, stack.parent_number)


_CALL_BY_WAITER_ROLE = {"lock-waiter": "Lock", "candidate": "Campaign"}

_FUNCTION_LABELS = (
    ("session", _SESSION),
    ("keep-alive", _KEEP_ALIVE),
    ("client", _CLIENT_LOOP),
    ("waits", _WAITING),
    ("lock-waiter", _LOCK),
    ("candidate", _CAMPAIGN),
    ("library", _LIBRARY_CODE),
)


@lru_cache(maxsize=1 << 14)
def _classify_function(function: str) -> str | None:
    """
    Return a function's part in etcd's client; "library" for other non-application code.

    The result is None for the application's own code.
    """
    return next((label for label, pattern in _FUNCTION_LABELS if pattern.search(function)), None)


def _classify_stack(frames: tuple[Frame, ...]) -> str:
    """Classify a stack as a session, keep-alive, client, lock-waiter, candidate or other."""
    is_waiting = False
    for frame in frames:
        label = _classify_function(frame.function)
        if label in ("session", "keep-alive", "client"):
            return label
        # A goroutine in Lock or Campaign is a waiter only if an inner frame is waitDelete(s).
        is_waiting = is_waiting or label == "waits"
        if is_waiting and label in _CALL_BY_WAITER_ROLE:
            return label
    return "other"


def _describe_creator(
    sessions: int, stack: Stack | None, origin: tuple[Frame, ...], *, is_complete: bool
) -> Creator:
    """Describe the goroutine that created some sessions. `stack` is None if the dump lacks it."""
    if stack is None:
        return Creator(sessions, has_ended=is_complete, frames=_application_frames(origin))
    parked_in = _name_endless_wait(stack.state)
    frames = stack.frames if parked_in else origin or stack.frames
    # After SIGQUIT, a goroutine that is running on another thread has no frames at all.
    is_known = stack.is_complete and bool(stack.frames)
    return Creator(
        sessions,
        has_ended=False,
        frames=_application_frames(frames),
        parked_in=parked_in,
        stack=_application_frames(stack.frames, limit=None) if is_known else None,
        wait=stack.wait,
    )


def _name_endless_wait(state: str) -> str:
    """Name what blocks a goroutine in this state forever; empty if it can still wake."""
    reason, leaked, _ = state.removesuffix(_SCANNED).partition(_LEAKED)
    if reason in _PARKED_FOREVER or not leaked:
        return _PARKED_FOREVER.get(reason, "")
    return f"{_WAITS.get(reason, reason)} that Go reports as leaked"


def _list_waiting_frames(stack: Stack) -> Iterator[Frame]:
    """Yield a stack's frames in the application's code that are in a call or blocked."""
    is_waiting = stack.state.startswith(("select", "chan "))
    for frame in stack.frames:
        if is_waiting and _classify_function(frame.function) is None:
            yield frame
        # Any statement can enter the runtime, for example to allocate.
        is_waiting = not frame.function.startswith(("runtime", "internal/", "panic"))


def _to_lease_id(word: int) -> LeaseId:
    """Reinterpret an unsigned 64-bit word as a lease ID, which is signed."""
    return LeaseId(word - (word >> 63 << 64))


def _application_frames(
    frames: tuple[Frame, ...], limit: int | None = MAX_CALLS
) -> tuple[Frame, ...]:
    """Return the innermost frames that are in the application's own code."""
    own = (frame for frame in frames if _classify_function(frame.function) is None)
    return tuple(islice(own, limit))


def _top_call_sites(callers: Counter[tuple[str, Frame]]) -> tuple[CallSite, ...]:
    """Return the MAX_CALLERS most frequent call sites of each kind, most frequent first."""
    sites_per_call: Counter[str] = Counter()
    sites: list[CallSite] = []
    for (call, frame), goroutines in sorted(
        callers.items(), key=lambda caller: (-caller[1], caller[0])
    ):
        sites_per_call[call] += 1
        if sites_per_call[call] <= MAX_CALLERS:
            sites.append(CallSite(call, frame, goroutines))
    return tuple(sites)
