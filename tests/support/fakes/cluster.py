"""A fake clock, a fake etcd cluster that runs on it, and an in-memory journal."""

import asyncio
import heapq
import itertools
import math
import threading
from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.inference.watch_events import (
    KeyDeleted,
    KeyPut,
    WatchEvent,
    WatchGap,
    WatchProgress,
)
from lockdoctor.core.interfaces import LeaseList, MemberStatus
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import (
    NO_LEASE,
    FailedSample,
    LeaseId,
    LeaseNotFound,
    LeaseSample,
    NoSampleReason,
    Sample,
)
from lockdoctor.core.locks.locks import Hold, KeySnapshot, LockKey
from lockdoctor.core.locks.plain_keys import MayMatter, PlainKeyFilter
from lockdoctor.errors import AccessDeniedError, ClusterError, JournalError, WrongClusterError
from lockdoctor.etcd.connection.errors import RevisionCompactedError
from lockdoctor.etcd.replay import MAX_REVISION
from lockdoctor.remediation.plan.journal_entry import (
    Entry,
    EntryId,
    Line,
    join_entries,
)

START = 1_790_000_000.0
IDLE_TURNS = 25
"""Event loop iterations before the clock advances even though a task keeps polling."""
ELECTION_TIMEOUT_S = 1.0
REVOKED_AFTER_S = 0.3
"""The delay between expiry and revocation; etcd checks for expired leases every 500ms."""
MIN_TTL_S = 2
LOOK_UP_S = 1e-6
"""Subtracted from each TTL so that a lookup never coincides exactly with a renewal."""
LOOKUP_BATCH_SIZE = 32
POLL_S = 0.05
PROGRESS_S = 1.0


class FakeClock:
    """A clock that jumps to the next wakeup whenever all tasks are waiting."""

    def __init__(self, now: float = START) -> None:
        self._now = now
        self._end = math.inf
        self._paused = threading.Event()
        self._numbers = itertools.count()
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []
        self._driver: asyncio.Task[None] | None = None

    def now(self) -> float:
        """Seconds since the Unix epoch."""
        return self._now

    async def sleep(self, seconds: float) -> None:
        """Wait until the clock has advanced, which happens once all other tasks are idle."""
        loop = asyncio.get_running_loop()
        wakeup: asyncio.Future[None] = loop.create_future()
        until = self._now + max(0.0, seconds)
        heapq.heappush(self._sleepers, (until, next(self._numbers), wakeup))
        if self._driver is None or self._driver.done():
            self._driver = loop.create_task(self._drive())
        await wakeup

    def advance(self, seconds: float) -> None:
        """Advance the clock without waking sleepers."""
        self._now += seconds

    def stand_at(self, moment: float) -> threading.Event:
        """Stop the clock at `moment`; return an event that is set when it gets there."""
        self._end = moment
        return self._paused

    async def _drive(self) -> None:
        others = asyncio.get_running_loop()._ready  # type: ignore[attr-defined]  # not in its API
        while self._sleepers:
            for _ in range(IDLE_TURNS):
                await asyncio.sleep(0)
                if not others:
                    break
            if self._sleepers[0][0] > self._end:
                self._paused.set()
                await asyncio.sleep(POLL_S)
                continue
            until, _, wakeup = heapq.heappop(self._sleepers)
            if not wakeup.done():  # the sleeper may have been cancelled
                self._now = max(self._now, until)
                wakeup.set_result(None)


@dataclass
class FakeLease:
    """A lease as etcd's lessor keeps it."""

    granted_ttl_s: int
    deadline: float
    renewal_period_s: float | None = None
    """The keepalive interval, or None if the lease is not kept alive."""
    keys: set[bytes] = field(default_factory=set)


class SentKey(NamedTuple):
    """A key as etcd sends it."""

    key: bytes
    lease: int
    create_revision: int
    mod_revision: int
    version: int
    whole: LockKey


def _numbers(key: LockKey) -> tuple[bytes, int, int, int, int]:
    return key.key, key.lease_id, key.create_revision, key.mod_revision, key.version


def sifted(keys: Iterable[LockKey], may_matter: MayMatter) -> tuple[list[LockKey], Counter[bytes]]:
    """Drop most plain keys; return the remaining keys, sorted, and counts of the dropped ones."""
    plain = PlainKeyFilter(may_matter)
    sent = plain.filter_page(SentKey(*_numbers(key), key) for key in keys)
    kept = [*(sent_key.whole for sent_key in sent), *plain.take_blocking_keys()]
    return sorted(kept, key=lambda key: key.key), plain.dropped_counts


class FakeCluster:
    """
    A Cluster backed by a simulated lessor and key-value store.

    The async methods are what lockdoctor reads. The methods from `grant` onward act as other
    clients, at the clock's current time. Set the public attributes to inject faults.

    Modeled on etcd's server/lease/lessor.go; the contract tests compare it with a real etcd.
    """

    def __init__(self, clock: FakeClock) -> None:
        """Start empty, at revision 1 and raft term 2, as etcd does."""
        self.latency_s = 0.001
        """The simulated duration of each request."""
        self.unreachable: ClusterError | WrongClusterError | None = None
        """If set, every request raises this error."""
        self.cluster_id = 0xC1
        self.notes: list[str] = []
        self.lease_list_denied = False
        self.member_list_denied = False
        self.is_grpc_proxy = False
        self.has_login = False
        self.status_denied = False
        self.alarms: tuple[ClusterAlarm, ...] | None = ()
        self.attached_keys_denied = False
        """Lookups omit attached keys, as for a role that cannot read all of them."""
        self.unlisted_leases: set[LeaseId] = set()
        """The same, for only these leases."""
        self.denied_prefixes: set[bytes] = set()
        self.denied_leases: set[LeaseId] = set()
        self.is_unable_to_revoke = False
        """Expired leases stay, as when etcd's own revoke requests fail."""
        self.ghosts: set[LeaseId] = set()
        """IDs that appear in the lease list but cannot be looked up."""
        self.lookups = 0
        """The number of lease lookups so far."""
        self.lookups_with_keys = 0
        """The number of lease lookups that also requested keys."""
        self.old_reads = 0
        """The number of reads at past revisions."""
        self.replays = 0
        self.is_closed = False
        self.new_ids: Iterator[int] = itertools.count(0x1000)
        """The source of IDs for new leases."""
        self.clock = self._clock = clock
        self._moment = clock.now()
        self._is_settling = False
        self._revision = 1
        self._compacted = 0
        self._expired = 0
        self._term = 2
        self._log_began_at = 0
        self._term_before = 2
        self._term_shown_at = -math.inf
        self._leader_id = 1
        self._leases: dict[LeaseId, FakeLease] = {}
        self._keys: dict[bytes, LockKey] = {}
        self._log: list[tuple[int, bytes, LockKey | None]] = []
        self._agenda: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = itertools.count()

    async def status(self) -> MemberStatus:
        """Return the status of the answering member."""
        asked_at, answered_at = await self._answer()
        return MemberStatus(
            asked_at=asked_at,
            answered_at=answered_at,
            endpoint="fake:2379",
            cluster_id=self.cluster_id,
            member_id=1,
            leader_id=None if self.status_denied else self._leader_id,
            raft_term=self._shown_term,
            revision=self._revision,
            version="" if self.status_denied else "3.5.1",
            alarms=self.alarms,
            raft_index=None if self.status_denied else self._revision - self._log_began_at + 4,
        )

    async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
        """Return the keys under a prefix, dropping most plain ones if `may_matter` is given."""
        asked_at, answered_at = await self._answer()
        self._refuse_denied(prefix)
        keys = [key for name, key in sorted(self._keys.items()) if name.startswith(prefix)]
        left_out: Counter[bytes] = Counter()
        if may_matter is not None:
            keys, left_out = sifted(keys, may_matter)
        return KeySnapshot(
            asked_at=asked_at,
            answered_at=answered_at,
            revision=self._revision,
            raft_term=self._shown_term,
            keys=tuple(keys),
            dropped_count=left_out.total(),
            plain_counts=left_out,
        )

    async def count_keys(self, prefix: bytes, *, outside: bool = False, revision: int = 0) -> int:
        """Count the keys with this prefix."""
        await self._answer()
        self._refuse_denied(b"" if outside else prefix)
        if 0 < revision < self._compacted:
            raise RevisionCompactedError("The revision has been compacted")
        return sum(key.key.startswith(prefix) != outside for key in self._list_keys_at(revision))

    def _list_keys_at(self, revision: int) -> list[LockKey]:
        if not revision:
            return list(self._keys.values())
        then = {name: key for written_at, name, key in self._log if written_at <= revision}
        return list(filter(None, then.values()))

    async def read_revision(self, prefix: bytes) -> KeySnapshot:
        """Return the current revision without any keys."""
        asked_at, answered_at = await self._answer()
        self._refuse_denied(prefix)
        return KeySnapshot(
            asked_at=asked_at,
            answered_at=answered_at,
            revision=self._revision,
            raft_term=self._shown_term,
            keys=(),
        )

    async def oldest_keys(
        self, prefix: bytes, revision: int, limit: int = 1, *, keys_only: bool = False
    ) -> KeySnapshot | None:
        """Return the oldest keys at a past revision, or None if it was compacted."""
        asked_at, answered_at = await self._answer()
        self._refuse_denied(prefix)
        if revision:
            self.old_reads += 1
            if revision < self._compacted:
                return None
        existing = [key for key in self._list_keys_at(revision) if key.key.startswith(prefix)]
        oldest = sorted(existing, key=lambda key: key.create_revision)[:limit]
        if keys_only:  # as in etcd 3.7, which leaves out the most
            oldest = [replace(key, value=b"", value_size=0, lease_id=NO_LEASE) for key in oldest]
        return KeySnapshot(
            asked_at=asked_at,
            answered_at=answered_at,
            revision=self._revision,
            raft_term=self._shown_term,
            keys=tuple(oldest),
        )

    async def leases(self) -> LeaseList:
        """List every lease."""
        asked_at, answered_at = await self._answer()
        if self.lease_list_denied:
            raise AccessDeniedError("This etcd user is not allowed to list the leases")
        return LeaseList(
            asked_at=asked_at,
            answered_at=answered_at,
            lease_ids=frozenset(self._leases.keys() | self.ghosts),
        )

    async def members(self) -> frozenset[int]:
        """Return the IDs of all members. The gRPC proxy lists none."""
        await self._answer()
        if self.member_list_denied:
            raise AccessDeniedError("This etcd user is not allowed to list the members")
        return frozenset() if self.is_grpc_proxy else frozenset({1, 2, 3})

    async def client_urls(self) -> tuple[str, ...]:
        """Advertise no URL."""
        return ()

    async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
        """Yield the watch events for a prefix."""
        await self._answer()
        if self.is_grpc_proxy and self.has_login:
            yield WatchGap(seen_at=self._clock.now(), why=CoverageGapReason.LOGIN_THROUGH_PROXY)
            return
        self._refuse_denied(prefix)
        position, progress_at = from_revision, self._clock.now() + PROGRESS_S
        while True:
            self._settle()
            if position <= self._compacted:
                yield WatchGap(seen_at=self._clock.now(), why="etcd was compacted")
                position = self._compacted + 1
            # The reader may pause between two events. What is written meanwhile comes next round.
            revision = self._revision
            for event in self._events(prefix, position):
                progress_at = self._clock.now() + PROGRESS_S
                yield event
            position = max(position, revision + 1)
            if self._clock.now() >= progress_at:
                progress_at = self._clock.now() + PROGRESS_S
                yield WatchProgress(seen_at=self._clock.now(), revision=position - 1)
            await self._clock.sleep(POLL_S)
            self._fail_if_unreachable()

    async def replay_history(self) -> set[tuple[LeaseId, Hold]] | None:
        """Return every key that was ever written, unless some may not be read or are compacted."""
        await self._answer()
        self.replays += 1
        is_denied = self.denied_prefixes or self.status_denied
        if is_denied or self._compacted > 1 or self._revision >= MAX_REVISION:
            return None
        return {(key.lease_id, key.hold) for _, _, key in self._log if key}

    async def read_leases(
        self, lease_ids: Iterable[LeaseId], *, with_keys: bool
    ) -> AsyncIterator[Sample | FailedSample]:
        """Look up leases in batches."""
        ids = iter(lease_ids)
        while batch := list(itertools.islice(ids, LOOKUP_BATCH_SIZE)):
            asked_at, answered_at = await self._answer()
            for lease_id in batch:
                self.lookups += 1
                self.lookups_with_keys += with_keys
                yield self._read(lease_id, asked_at, answered_at, with_keys=with_keys)

    async def read_expiry_state(self, _: MemberStatus) -> str:
        """Return the state of the leader's count of expired leases, as /metrics gives it."""
        self._settle()
        return f"{self._term} {self._expired}"

    async def close(self) -> None:
        """Record that the connection was closed."""
        self.is_closed = True

    @property
    def revision(self) -> int:
        """The revision of the last write."""
        self._settle()
        return self._revision

    @property
    def now(self) -> float:
        """The simulated time; inside a scheduled action, the time it was scheduled for."""
        return self._moment

    def grant(self, ttl_s: int, lease_id: int | None = None) -> LeaseId:
        """Grant a lease. Like etcd, raise a shorter TTL to two seconds."""
        self._settle()
        new_id = LeaseId(next(self.new_ids) if lease_id is None else lease_id)
        granted = max(ttl_s, MIN_TTL_S)
        self._leases[new_id] = FakeLease(granted, self._moment + granted)
        self._plan_expiry(new_id)
        return new_id

    @property
    def lease_ids(self) -> frozenset[LeaseId]:
        """The leases that exist."""
        self._settle()
        return frozenset(self._leases)

    @property
    def key_names(self) -> frozenset[bytes]:
        """The keys that exist."""
        self._settle()
        return frozenset(self._keys)

    def session(self, ttl_s: int, *, renewed_every_s: float | None = None) -> LeaseId:
        """Grant a lease and keep it alive, by default every third of its TTL."""
        lease_id = self.grant(ttl_s)
        self.renew_every(lease_id, renewed_every_s or ttl_s / 3)
        return lease_id

    def renew_every(self, lease_id: LeaseId, seconds: float) -> None:
        """Keep a lease alive, starting one interval from now."""
        self._settle()
        self._leases[lease_id].renewal_period_s = seconds
        self._plan(self._moment + seconds, lambda: self._renew_and_reschedule(lease_id))

    def stop_renewing(self, lease_id: LeaseId) -> None:
        """Stop a lease's keepalives, as if its client had crashed."""
        self._settle()
        self._leases[lease_id].renewal_period_s = None

    def keep_alive(self, lease_id: LeaseId) -> None:
        """Renew a lease once."""
        self._settle()
        lease = self._leases.get(lease_id)
        if lease is not None and lease.deadline > self._moment:
            lease.deadline = self._moment + lease.granted_ttl_s
            self._plan_expiry(lease_id)

    def revoke(self, lease_id: LeaseId) -> None:
        """Revoke a lease and delete its keys in one revision."""
        self._settle()
        lease = self._leases.pop(lease_id)
        if lease.keys:
            self._revision += 1
        for key in sorted(lease.keys):
            self._keys.pop(key)
            self._log.append((self._revision, key, None))

    def lose(self, lease_id: LeaseId) -> None:
        """Drop a lease but keep its keys, as data corruption can."""
        self._settle()
        del self._leases[lease_id]

    def put(self, key: bytes, value: bytes = b"", lease_id: LeaseId = NO_LEASE) -> LockKey:
        """Write a key."""
        self._settle()
        self._detach(key)
        self._revision += 1
        before = self._keys.get(key)
        written = LockKey(
            key=key,
            create_revision=before.create_revision if before else self._revision,
            mod_revision=self._revision,
            version=before.version + 1 if before else 1,
            lease_id=lease_id,
            value=value[:4096],
            value_size=len(value),
        )
        self._keys[key] = written
        self._log.append((self._revision, key, written))
        if lease_id != NO_LEASE:
            self._leases[lease_id].keys.add(key)
        return written

    def delete(self, key: bytes) -> None:
        """Delete a key; its lease stays."""
        self._settle()
        if key in self._keys:
            self._detach(key)
            self._revision += 1
            del self._keys[key]
            self._log.append((self._revision, key, None))

    def compact(self) -> None:
        """Compact the history up to the current revision."""
        self._settle()
        self._compacted = self._revision

    def restore(self) -> None:
        """Restore a snapshot of this moment, which resets every TTL and starts the log over."""
        self._settle()
        self._log_began_at = self._revision
        for lease_id, lease in self._leases.items():
            lease.deadline = self._moment + lease.granted_ttl_s
            self._plan_expiry(lease_id)

    def change_leader(self, *, term_lag_s: float = 0.0) -> None:
        """
        Elect a new leader, which resets every lease to its TTL plus the election timeout.

        Args:
            term_lag_s: How long response headers keep showing the old term.
        """
        self._settle()
        self._term_before, self._term = self._shown_term, self._term + 1
        self._term_shown_at = self._moment + term_lag_s
        self._leader_id += 1
        for lease_id, lease in self._leases.items():
            lease.deadline = self._moment + lease.granted_ttl_s + ELECTION_TIMEOUT_S
            self._plan_expiry(lease_id)

    def at(self, moment: float, action: Callable[[], object]) -> None:
        """Schedule an action by another client at the given time."""
        self._plan(moment, action)

    @property
    def _shown_term(self) -> int:
        return self._term if self._moment >= self._term_shown_at else self._term_before

    async def _answer(self) -> tuple[float, float]:
        """Simulate a request's latency; the response reflects the state at its end."""
        self._fail_if_unreachable()
        asked_at = self._clock.now()
        await self._clock.sleep(self.latency_s)
        self._settle()
        return asked_at, self._clock.now()

    def _fail_if_unreachable(self) -> None:
        if self.unreachable is not None:
            raise self.unreachable

    def _refuse_denied(self, prefix: bytes) -> None:
        if prefix in self.denied_prefixes:
            raise AccessDeniedError("This etcd user is not allowed to read the keys")

    def _read(
        self, lease_id: LeaseId, asked_at: float, answered_at: float, *, with_keys: bool
    ) -> Sample | FailedSample:
        if lease_id in self.denied_leases:
            return FailedSample(lease_id=lease_id, reason=NoSampleReason.DENIED)
        lease = self._leases.get(lease_id)
        if lease is None:
            return LeaseNotFound(
                lease_id=lease_id,
                asked_at=asked_at,
                answered_at=answered_at,
                raft_term=self._shown_term,
            )
        sees_keys = with_keys and not (
            self.attached_keys_denied or lease_id in self.unlisted_leases
        )
        return LeaseSample(
            lease_id=lease_id,
            asked_at=asked_at,
            answered_at=answered_at,
            granted_ttl_s=lease.granted_ttl_s,
            remaining_ttl_s=math.trunc(lease.deadline - answered_at - LOOK_UP_S),
            raft_term=self._shown_term,
            attached_keys=tuple(sorted(lease.keys)) if sees_keys else None,
        )

    def _events(self, prefix: bytes, from_revision: int) -> Iterator[WatchEvent]:
        seen_at = self._clock.now()
        start = bisect_left(self._log, from_revision, key=lambda entry: entry[0])
        for revision, key, written in self._log[start:]:
            if not key.startswith(prefix):
                continue
            if written is None:
                yield KeyDeleted(seen_at=seen_at, key=key, revision=revision)
            else:
                yield KeyPut(seen_at=seen_at, key=written)

    def _detach(self, key: bytes) -> None:
        before = self._keys.get(key)
        if before is not None and before.lease_id in self._leases:
            self._leases[before.lease_id].keys.discard(key)

    def _renew_and_reschedule(self, lease_id: LeaseId) -> None:
        lease = self._leases.get(lease_id)
        if lease is not None and lease.renewal_period_s is not None:
            self.keep_alive(lease_id)
            self._plan(
                self._moment + lease.renewal_period_s, lambda: self._renew_and_reschedule(lease_id)
            )

    def _plan_expiry(self, lease_id: LeaseId) -> None:
        due = self._leases[lease_id].deadline + REVOKED_AFTER_S
        self._plan(due, lambda: self._expire(lease_id))

    def _expire(self, lease_id: LeaseId) -> None:
        lease = self._leases.get(lease_id)
        is_over = lease is not None and lease.deadline + REVOKED_AFTER_S <= self._moment
        if is_over and not self.is_unable_to_revoke:
            self._expired += 1
            self.revoke(lease_id)

    def _plan(self, moment: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._agenda, (moment, next(self._numbers), action))

    def _settle(self) -> None:
        """Run every action that is due, each at its scheduled time."""
        if self._is_settling:
            return  # Called from a scheduled action; the outer loop runs the rest in order.
        self._is_settling = True
        now = self._clock.now()
        while self._agenda and self._agenda[0][0] <= now:
            moment, _, action = heapq.heappop(self._agenda)
            self._moment = max(self._moment, moment)
            action()
        self._moment = max(self._moment, now)
        self._is_settling = False


class FakeJournal:
    """An in-memory Journal that can simulate a full disk."""

    def __init__(self, room: float = math.inf) -> None:
        """Accept `room` lines, then fail every write."""
        self.notes: list[str] = []
        self.newer = 0
        self.lines: list[Line] = []
        self.room = room
        self._numbers = itertools.count(1)

    def new_entry_id(self) -> EntryId:
        """Return the next sequential ID."""
        return EntryId(f"e{next(self._numbers)}")

    def write(self, line: Line) -> None:
        """Append a line."""
        if len(self.lines) >= self.room:
            raise JournalError("the journal cannot be written (No space left on device)")
        self.lines.append(line)

    def entries(self) -> tuple[Entry, ...]:
        """Return all entries."""
        return join_entries(self.lines)
