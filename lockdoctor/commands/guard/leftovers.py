"""Compare snapshots of etcd from before and after a command, to find what it left behind."""

import enum
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.code import LeakingCode
from lockdoctor.core.evidence.coverage import CoverageGap
from lockdoctor.core.evidence.process_data import SessionCreator
from lockdoctor.core.inference.ttl_resets import RenewalTrace, Traces
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, LeaseSample
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, Kind, Lock, LockKey
from lockdoctor.core.report.code_list import CodeList

KEEPALIVE_TTL_FRACTION = 1 / 3
"""etcd clients send a keepalive after this fraction of the TTL. Source: clientv3 lease.go."""

TTL_ROUNDING_S = 2.0
"""TTLs are whole seconds, so two samples prove a keepalive only if it added this much."""

MAX_KEEPALIVE_DELAY_S = 1.0
"""How late a live client's keepalive can be. Go's client checks twice a second."""

_LOCK_WORD = re.compile(rb"lock|mutex", re.IGNORECASE)
"""Matches every name that any release takes for that of a hand-made lock."""


class LeftoverKind(enum.Enum):
    """The kind of thing that was left behind. The values appear in JSON and in baselines."""

    LOCK = "lock"
    """A lock or an election that is still held."""
    WAITER = "waiter"
    """The key of a client that is still waiting for a lock."""
    KEY = "key"
    """A leased key that is not a lock, such as a service registration."""
    SESSION = "session"
    """A keyless lease."""


class Snapshot(Struct, frozen=True, kw_only=True, dict=True):
    """The keys under the guarded prefixes, and the cluster's leases, at one moment."""

    cluster_id: int
    revision: int
    raft_term: int
    locks: tuple[Lock, ...]
    leases: frozenset[LeaseId]
    """All leases in the cluster; empty if the user may not list them."""
    may_list_leases: bool

    @cached_property
    def holds(self) -> frozenset[Hold]:
        """Return the identity of each key; a recreated key has a new one."""
        return frozenset(key.hold for lock in self.locks for key in lock.contenders)

    @cached_property
    def used_leases(self) -> frozenset[LeaseId]:
        leases = (key.lease_id for lock in self.locks for key in lock.contenders)
        return frozenset(leases) - {NO_LEASE}


class Leftover(Struct, frozen=True, kw_only=True):
    """A key or a session that a command left behind."""

    kind: LeftoverKind
    name: bytes = b""
    """The lock's name, or the whole key; empty for a session."""
    lock: Lock | None = None
    """The lock that the key belongs to."""
    key: LockKey | None = None
    lease_id: LeaseId = NO_LEASE
    trace: RenewalTrace | None = None
    """What the samples of its lease prove; None if it has no lease, or that was not sampled."""
    has_guessed_kind: bool = False
    """It is a lock or a key by its name alone, so another release may have called it the other."""
    has_expired: bool = False
    """It is gone, because its lease expired before anyone released it."""
    was_closed: bool = False
    """It is gone, because its shared session was closed before anyone released it."""

    @property
    def identity(self) -> Hold | LeaseId:
        """Return the key's hold or the session's lease ID, which identifies it across snapshots."""
        return self.key.hold if self.key else self.lease_id

    @property
    def last_sample(self) -> LeaseSample | None:
        """Return the last sample that found its lease."""
        return self.trace.last if self.trace else None

    @property
    def keepalive_period_s(self) -> float:
        """Return how often a live client sends a keepalive; 0 if the lease was not sampled."""
        return self.last_sample.granted_ttl_s * KEEPALIVE_TTL_FRACTION if self.last_sample else 0.0

    @property
    def is_renewed(self) -> bool | None:
        """Return whether the lease is kept alive; None if it was sampled too briefly."""
        if self.has_expired:
            return False
        if self.trace is None or self.trace.last is None:
            return None
        # A keepalive is overdue, so the client has stopped, even if it sent some earlier.
        if self.trace.unrenewed_for_s > self.keepalive_period_s + MAX_KEEPALIVE_DELAY_S:
            return False
        return True if self.trace.renewals else None


def leftover_sort_key(leftover: Leftover) -> tuple[int, bytes, LeaseId]:
    """Return the sort key for a report: locks first, then by name."""
    return list(LeftoverKind).index(leftover.kind), leftover.name, leftover.lease_id


def find_new_leases(
    before: Snapshot, after: Snapshot, written: Collection[LeaseId]
) -> set[LeaseId]:
    """
    Return the leases that are known to have been granted between two snapshots.

    Args:
        written: The leases of all keys that were written between the snapshots.
    """
    return {*after.leases, *after.used_leases, *written} - before.leases - before.used_leases


def find_leftover_keys(
    before: Snapshot, after: Snapshot, latest: Snapshot, traces: Traces
) -> Iterator[Leftover]:
    """
    Yield the keys that appeared during the command and still exist.

    Args:
        before: Taken before the command started.
        after: Taken as soon as it exited.
        latest: Taken later, when clients have had time to close their sessions.
        traces: What the lease samples prove.
    """
    for lock in latest.locks:
        for key in lock.contenders:
            is_new = key.hold in after.holds and key.hold not in before.holds
            if is_new and (leftover := build_leftover(lock, key, traces.get(key.lease_id))):
                yield leftover


def build_leftover(lock: Lock, key: LockKey, trace: RenewalTrace | None) -> Leftover | None:
    """Describe a new key of a lock; None for plain data, which a test may leave behind."""
    kind = _classify_key(lock, key)
    if kind is None:
        return None
    return Leftover(
        kind=kind,
        name=lock.name,
        lock=lock,
        key=key,
        lease_id=key.lease_id,
        trace=trace,
        has_guessed_kind=_has_guessed_kind(lock, key),
    )


def find_leftover_sessions(
    leases: Iterable[LeaseId], latest: Snapshot, traces: Traces
) -> Iterator[Leftover]:
    """Yield a session leftover for each lease that was alive and keyless at its last sample."""
    for lease_id in sorted(set(leases) - latest.used_leases):
        trace = traces.get(lease_id)
        last = trace.samples[-1] if trace else None
        if isinstance(last, LeaseSample) and not last.attached_keys:
            yield Leftover(kind=LeftoverKind.SESSION, lease_id=lease_id, trace=trace)


def _classify_key(lock: Lock, key: LockKey) -> LeftoverKind | None:
    if lock.kind in {Kind.DATA, Kind.IGNORE}:
        return None
    if lock.kind in CONTENDED_KINDS:
        return LeftoverKind.LOCK if key in lock.owners else LeftoverKind.WAITER
    return LeftoverKind.KEY if key.has_lease else None


def _has_guessed_kind(lock: Lock, key: LockKey) -> bool:
    is_plain_key = not (lock.has_queue or lock.basis.is_certain)
    return is_plain_key and _LOCK_WORD.search(key.key) is not None


class BaselineEntry(Struct, frozen=True, kw_only=True):
    """One line of a baseline: accepted leftovers of one kind and name."""

    count: int
    """How many such leftovers are accepted."""
    kind: LeftoverKind
    name: str = ""
    """The name as a report prints it, where `*` matches any text. Empty for sessions."""

    @property
    def line(self) -> str:
        return f"{self.count} {self.kind.value} {self.name}".rstrip()


class ReplayGap(enum.Enum):
    """Why the writes of a command could not all be replayed."""

    COMPACTED = enum.auto()
    """etcd has compacted some. A suite may do that on purpose, so by itself it fails no run."""
    PROXIED = enum.auto()
    """etcd's gRPC proxy may have dropped some, without a sign."""
    NO_WATCH = enum.auto()
    """None was replayed, because a watch with a login through that proxy can overload etcd."""
    UNFINISHED = enum.auto()
    """etcd stopped sending them, or was too slow."""


class GuardReport(Struct, frozen=True, kw_only=True):
    """What a command left behind in etcd."""

    prefixes: tuple[bytes, ...]
    leftovers: tuple[Leftover, ...]
    """The leftovers that the baseline does not accept."""
    watched_s: float
    """How long the leftovers were sampled."""
    has_written: bool | None
    """Whether any guarded key was written during the command; None if a gap hides that."""
    replay_gap: ReplayGap | None = None
    """Why some writes may be unknown; None if all were replayed."""
    may_have_missed_sessions: bool = False
    """Whether that gap matters: a new keyless lease remains, and only a write shows whose it is."""
    expired: tuple[Leftover, ...] = ()
    """The locks that expired without a release. By default, they are moved to `leftovers`."""
    maybe_closed: tuple[Leftover, ...] = ()
    """The mutexes that only their session's Close may have freed. Those proven are `leftovers`."""
    expired_unknown_keys: tuple[bytes, ...] = ()
    """The keys of unknown kind that expired. They may be locks, or data with a TTL."""
    may_have_missed_expiries: bool = False
    """Whether the locks were not watched for the whole command."""
    has_no_watch: bool = False
    """Whether they were not watched at all, because of a login through etcd's gRPC proxy."""
    unattributed_count: int = 0
    """The number of new keyless leases that are left out because they may be other clients'."""
    accepted_count: int = 0
    """The number of leftovers that the baseline accepts."""
    unused_entries: tuple[BaselineEntry, ...] = ()
    """The baseline entries that matched no leftover."""
    creators: Mapping[LeaseId, SessionCreator] = {}
    """The goroutine that created each session, where a profile shows it."""
    last_keys: Mapping[LeaseId, LockKey] = {}
    """The last key that was written on each lease. It shows what a keyless session locked."""
    suspect_code: tuple[LeakingCode, ...] = ()
    """The source locations that probably caused the leftovers, according to the linter."""
    lock_code: Mapping[bytes, CodeList] = {}
    """The places in --source for each leftover lock, by its name. They are only for display."""
    source_root: str = ""
    has_unusable_source: bool = False
    """Whether --source has no Go or Python code that uses etcd's locks or sessions."""
    coverage_gaps: tuple[CoverageGap, ...] = ()
    """The processes, and the parts of --source, that could not be read."""

    def with_leftovers(self, more: Iterable[Leftover]) -> GuardReport:
        leftovers = sorted((*self.leftovers, *more), key=leftover_sort_key)
        return replace(self, leftovers=tuple(leftovers))
