"""
The facts about one target that the write policy uses.

The request can affect which facts are gathered. For example, `describe_contender` picks a named
key's stall over its suspected leak, and `LeaseFacts` depends on the selected keys.
"""

import enum
from collections.abc import Collection, Mapping
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import TreatSettings
from lockdoctor.core.model.verdict import Accepted, VerdictKind
from lockdoctor.core.write_policy.reasons import CycleUnchecked, ForeignLimit
from lockdoctor.core.write_policy.request import Request, Scope


class Role(enum.Enum):
    """What a session does with one of its keys."""

    OTHER = enum.auto()
    """A registration, data, or a key that was not read."""
    COMPANION = enum.auto()
    """It is part of a selected hold, as go-etcd-lock's intent key is."""
    WAIT = enum.auto()
    SELF_WAIT = enum.auto()
    """It waits behind a selected key, so the session is deadlocked by itself."""
    HEALTHY_HOLD = enum.auto()
    """It holds an undeclared lock that the scan found healthy, or that was acquired since."""
    HOLD = enum.auto()
    """It holds any other lock, which may be a long job's."""
    LEADER = enum.auto()
    PRODUCT = enum.auto()
    """It is a known product's leader, registration or data."""

    @property
    def is_wait(self) -> bool:
        return self in {Role.WAIT, Role.SELF_WAIT}


class OtherKey(NamedTuple):
    """A key that was not selected, but that revoking the target's lease would delete too."""

    key: bytes
    is_outside: bool
    """
    Whether the key is outside the scanned prefixes.

    Without --prefix, naming a lock scans only that lock and the locks that its holder waits for.
    Naming a lease scans all of the lease's keys.
    """
    role: Role = Role.OTHER


class CycleFound(Struct, frozen=True):
    """A hold is in a cycle with other sessions, even if that is young or of retries."""

    holders: Mapping[bytes, LockKey]
    """The holder of each lock in the cycle, by name, even if the lock was not scanned."""
    waits: Collection[tuple[LeaseId, bytes]] = ()
    """Each session of the cycle, with the name of a lock that it has waited for."""


type CycleSearch = CycleFound | CycleUnchecked | None
"""Whether a hold is in a cycle: yes, could not look, or no. Only None shows that it is in none."""


class LeaseFacts(Struct, frozen=True, kw_only=True):
    """The state of the target's lease, re-read after the scan. The defaults trigger no rule."""

    action_revokes: bool = False
    """The write would revoke the lease, rather than only delete or move the selected keys."""
    key_count: int | None = 0
    """The number of keys on the lease; None if this etcd user may not list them."""
    other_keys: tuple[OtherKey, ...] = ()
    has_had_one_hold: bool | None = None
    """Whether etcd's whole history shows only the selected hold on it; None if it was not read."""
    alarm: str | None = None
    """The active alarm that blocks writes, if any. CORRUPT takes precedence over NOSPACE."""


class TreatFacts(Struct, frozen=True, kw_only=True):
    """What `check --treat` knows about a leaked lock, besides the facts that `revoke` has."""

    settings: TreatSettings
    is_run_complete: bool = True
    is_foreign_key: bool = False
    """The key blocks the lock only because it is stored under the lock's name."""
    limit_s: float = 0.0
    """The longer of the limits from --max-hold and a [[lock]]; infinite if it is not a lock."""
    is_kind_configured: bool = False
    """--kind, a table or a [[recipe]] declares the key a lock. Its layout alone does not count."""
    healthy_holds: int = 0
    """How many holds of this lock or its family were released without ever being reported."""
    has_reported_releases: bool = False
    leaked_runs: int = 1
    """How many consecutive checks found the lock leaked and kept alive, including this one."""
    actions_today: int = 0
    actions_this_run: int = 0
    has_seen_keepalive: bool = False
    """This check's own samples show a keepalive."""


class Facts(Struct, frozen=True, kw_only=True):
    """One key of a lock, or one keyless lease. The defaults describe a holder without a finding."""

    key: bytes | None = None
    """None for a keyless lease."""
    lock: bytes = b""
    lease_id: LeaseId = NO_LEASE
    session_state: SessionState = SessionState.NOT_KNOWN
    """What Go's collector says of the Session of a mutex's holder, or of a keyless lease."""
    may_reuse_lease: bool = False
    """The lease served another key, or its program may have its ID, or dropped only the Mutex."""

    # What the key is
    may_be_data: bool = False
    """
    The key's kind is unknown: neither its layout, its name nor a setting identifies it.

    `--kind lock` clears this for leased keys. For a key with a value and no lease, it does so only
    if that exact key is named.
    """
    is_guessed_lock: bool = False
    """
    The key is only guessed to be a lock.

    The guess comes from its name, from the short holds of similar keys, or from zero-padded lease
    IDs in a queue. `--kind lock` or a configured kind clears this.
    """
    is_kind_likely: bool = False
    """The key's kind (lock, election or registration) is a guess."""
    resembles_other_kind: bool = False
    """The key's kind is uncertain, and it looks like a leader, a registration, a waiter or data."""
    is_product_key: bool = False
    """The key is a known product's leader, registration or data. --kind does not change that."""
    is_election: bool = False
    is_named_like_leader: bool = False
    """The lock's name has a word such as "leader", and no [[lock]] says what the lock is."""
    has_lease_per_hold: bool = False
    """By its recipe, the key's client grants a new lease for each hold."""
    is_shared_in_source: bool = False
    """A scan with --source found that the program acquires this lock on a reused session."""
    has_lock_under_name: bool = False
    """The key stands alone, and a lock queue is stored under its name: `/a` and `/a/LEASE`."""
    is_quarantine_futile: bool = False
    """The queue is ordered by last write (RWMutex, Vitess), so a quarantine would reorder it."""

    # Its place in the queue
    is_waiter: bool = False
    may_be_waiter: bool = False
    """The key has a random name and an older sibling, so it may be waiting in a hand-made queue."""
    is_new_holder: bool = False
    """The key acquired the lock after the command first read that lock."""
    waits_for: HolderWaits | None = None
    """The lock or reader for which the holder's session waits. Never one of its own cycle."""
    is_in_cycle: bool = False
    """The holder's session and others wait for each other, and have for 30s."""
    is_wait_mutual: bool = False
    """`waits_for` leads back to this session, though perhaps through another of its locks."""
    cycle_search: CycleSearch = None
    """The result of the planner's search, which follows the waiters beyond the scanned locks."""
    is_unwatched: bool = False
    """The scan could open no watch, so it has missed any wait between two reads of the keys."""
    is_in_grace_period: bool = False
    """The holder was stuck behind another lock until less than one limit ago."""
    held_s: float = 0.0
    """A lower bound on the hold's age, from lockdoctor's own observations."""

    # Its finding
    verdict: VerdictKind | None = None
    """
    A hold over its limit is leaked. Without a limit, or until the limit is known to have passed, a
    kept-alive hold is a suspected leak: `blocking` if others wait, and otherwise `suspect`. In a
    cycle of waits it is the deadlock.
    """
    status: str | None = None
    """The word in the STATUS column."""
    is_flagged: bool = False
    """`scan` warns that this hold is stuck, and takes it for a lock's, not a leader's."""
    is_proven: bool = False
    """The verdict is proven, and not only likely or possible."""
    has_few_keepalives: bool = False
    """
    The lock has a leak verdict, although no keepalive was seen, or too few. For example, a lock
    with a TTL of 1h that is never renewed has passed its limit.
    """
    is_strong_suspect: bool = False
    """The suspect is not a probable leader, and has waiters, is likely leaked or is 5m old."""
    pending_limit_s: float | None = None
    """
    The configured limit of a suspected leak, if the hold is not yet known to exceed it.

    In a cycle, only the limit of a [[lock]] counts. A wider one would keep a deadlock going.
    """
    may_be_over_limit: bool = False
    """The hold may have begun longer ago than that limit, because no run saw it begin."""
    has_stopped: bool = False
    """The holder's keepalive is overdue."""
    may_never_renew: bool = False
    """The lock has no limit, its lease has over 60s left, and no keepalive was seen or is due."""
    is_sampled_once: bool = False
    """The scan stopped after one sample, because a lock without a limit cannot be confirmed."""
    has_changed_hands: bool = False
    """The key was overwritten with another value and another lease."""

    # What the config file says
    accepted: Accepted | None = None
    nearly_declared_by: bytes | None = None
    """The name or pattern of a [[lock]] that nearly matches the lock, but has no effect."""
    neighbor_of: bytes | None = None
    """The other lock whose [[prefix]] is the only reason why this lock was scanned."""
    allowed_by_cluster: str | None = None
    """The name of a configured cluster that this may be, and whose settings allow the hold."""
    foreign_limit: ForeignLimit | None = None
    """Set if the finding is confirmed only by an auto-discovered config for another address."""
    foreign_kind: ForeignLimit | None = None
    """Set if the key counts as a lock only because of such a config."""

    # A keyless lease
    has_session_leak: bool = False
    """The scan found a session leak somewhere in the cluster."""
    is_in_session_leak: bool = False
    """This lease is part of that leak. If the leak was detected by growth, only new leases are."""
    is_leak_likely: bool = False
    """The leak is likely or proven. A few abandoned sessions, or many idle ones, are not enough."""
    is_abandoned: bool = False
    """The session gave up on a lock and stayed open. So does a pooled worker that will retry."""
    is_over_idle_limit: bool = False
    """The session has been idle for longer than max_idle_session."""
    pid: int | None = None
    """The local process whose memory shows that it keeps the lease alive."""
    was_in_use: bool = False
    """The lease is older than the scan, and had a key during it."""
    has_missed_writes: bool = False
    """The watch that shows such keys stopped or fell behind."""
    is_beside_dropped: bool = False
    """Its process has dropped the Session of a keyless lease."""

    lease: LeaseFacts = LeaseFacts()
    treat: TreatFacts | None = None

    @property
    def is_flagged_lock(self) -> bool:
        """Return whether the hold is flagged, and nothing suggests that it is not a lock's."""
        is_other = self.resembles_other_kind or self.may_be_waiter or self.is_product_key
        return self.is_flagged and not (is_other or self.is_waiter)

    @property
    def is_confirmed_leak(self) -> bool:
        """Return whether the hold is proven to be kept alive past its limit."""
        is_leaked = self.verdict is VerdictKind.LEAKED_LOCK
        return is_leaked and self.is_proven and not self.has_few_keepalives


def find_scope(facts: Facts, request: Request) -> Scope:
    """Return how the user chose this target."""
    if facts.key is None:
        return Scope.NAME if facts.lease_id in request.leases else Scope.PREFIX
    if request.is_named_by_user:
        return Scope.NAME
    return Scope.WHOLE_PREFIX if request.whole_prefix else Scope.PREFIX
