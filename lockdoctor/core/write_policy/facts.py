"""What the write policy knows about one target. No fact depends on who is asking."""

from __future__ import annotations

from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.policy import TreatSettings
from lockdoctor.core.model.verdict import Accepted, VerdictKind
from lockdoctor.core.write_policy.reasons import ForeignLimit


class OtherKey(NamedTuple):
    """A key that was not selected, but that revoking the target's lease would delete too."""

    key: bytes
    is_outside: bool
    """
    It is outside the scanned prefixes. A command that names a lock, without --prefix, scans only
    that lock and those that its holder waits for. One that names a lease scans all of its keys.
    """
    is_intent: bool = False
    """It is the intent key of the selected go-etcd-lock writer, and so part of the same hold."""


class LeaseFacts(Struct, frozen=True, kw_only=True):
    """The target's lease, read again after the scan. The defaults object to nothing."""

    action_revokes: bool = False
    """The write would revoke the lease, rather than only delete or move the selected keys."""
    key_count: int | None = 0
    """How many keys it has; None if this etcd user may not list them."""
    other_keys: tuple[OtherKey, ...] = ()
    alarm: str | None = None
    """The cluster's alarm that stops writes: CORRUPT, or else NOSPACE."""


class TreatFacts(Struct, frozen=True, kw_only=True):
    """What `check --treat` knows about a leaked lock, besides the facts that `revoke` has."""

    settings: TreatSettings
    is_run_complete: bool = True
    is_foreign_key: bool = False
    """The key blocks the lock only because it is stored under the lock's name."""
    limit_s: float = 0.0
    """The longer of the limits from a flag and a [[lock]]; infinity for another kind."""
    is_kind_configured: bool = False
    """--kind, a table or a [[recipe]] says that it is a lock. Its layout alone does not count."""
    healthy_holds: int = 0
    """How many holds of its family were seen released, and were never reported."""
    has_reported_releases: bool = False
    leaked_runs: int = 1
    """How many consecutive checks found it leaked and kept alive, including this one."""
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

    # What the key is
    may_be_data: bool = False
    """
    No layout, name or setting gives it a kind. `--kind lock` gives one to leased keys, but to a key
    with a value and no lease only if that exact key is named.
    """
    is_guessed_lock: bool = False
    """
    Only its name, the short holds of similar keys, or zero-padded lease IDs make it a lock.
    `--kind lock` or a configured kind ends the guess.
    """
    is_kind_likely: bool = False
    """Its kind is a guess, whether that is a lock, an election or a registration."""
    resembles_other_kind: bool = False
    """Its kind is uncertain, and it looks like a leader, a registration, a waiter or data."""
    is_product_key: bool = False
    """It is a known product's leader, registration or data. No --kind changes that."""
    has_lock_under_name: bool = False
    """It is a single key, and a lock queue is stored under its name."""
    is_quarantine_futile: bool = False
    """Its queue is ordered by the last write, as RWMutex's and Vitess's are."""

    # Its place in the queue
    is_waiter: bool = False
    may_be_waiter: bool = False
    """It has a random name, and an older key beside it may be the holder of a hand-made queue."""
    is_new_holder: bool = False
    """It acquired the lock after the command first read that lock."""
    waits_for: HolderWaits | None = None
    """The lock or reader for which the holder's session waits. Never set within a deadlock."""
    held_s: float = 0.0
    """For how long lockdoctor has seen it held, at least."""

    # Its finding
    verdict: VerdictKind | None = None
    """
    A hold over its limit is leaked. Without a limit, or until the limit is known to have passed, a
    kept-alive hold is a suspected leak: `blocking` if others wait, and otherwise `suspect`. A
    deadlock replaces these, except that a named lock keeps them in a deadlock of retries.
    """
    status: str | None = None
    """The word in the STATUS column."""
    is_proven: bool = False
    """The verdict is proven, and not only likely or possible. A deadlock of retries is likely."""
    has_few_keepalives: bool = False
    """
    The lock has a leak verdict, although no keepalive was seen, or too few. For example, a lock
    with a TTL of 1h that is never renewed has passed its limit.
    """
    is_strong_suspect: bool = False
    """The suspect has waiters, is likely leaked or is 5m old, and is probably not a leader."""
    pending_limit_s: float | None = None
    """The limit of a suspected leak, which the hold is not known to have passed."""
    has_stopped: bool = False
    """The holder's keepalive is overdue."""
    may_never_renew: bool = False
    """The lock has no limit and over 60s left, and no keepalive was seen or is due yet."""
    is_sampled_once: bool = False
    """The scan ended after one sample, because the lock has no limit to pass."""
    has_changed_hands: bool = False
    """The key was overwritten with another value and another lease."""

    # What the config file says
    accepted: Accepted | None = None
    nearly_declared_by: bytes | None = None
    """The name or pattern of a [[lock]] that nearly matches the lock, but has no effect."""
    allowed_by_cluster: str | None = None
    """A cluster to which this address may lead, and whose [[lock]] tables allow the hold."""
    foreign_limit: ForeignLimit | None = None
    """Only an auto-discovered config for another address confirms the finding."""
    foreign_kind: ForeignLimit | None = None
    """Only such a config says that the key is a lock."""

    # A keyless lease
    has_session_leak: bool = False
    """The scan found a session leak somewhere in the cluster."""
    is_in_session_leak: bool = False
    """This lease is one of that leak's. If the leak is seen as growth, only new leases are."""
    is_leak_likely: bool = False
    """That leak is likely or proven. A few abandoned sessions, or many idle ones, are not."""
    is_abandoned: bool = False
    """It was seen to give up on a lock and stay open, or it is over max_idle_session."""

    lease: LeaseFacts = LeaseFacts()
    treat: TreatFacts | None = None

    @property
    def is_confirmed_leak(self) -> bool:
        """Return whether the hold is proven to be kept alive past its limit."""
        is_leaked = self.verdict is VerdictKind.LEAKED_LOCK
        return is_leaked and self.is_proven and not self.has_few_keepalives
