"""Predicates for verdicts, their advice, and the other lines of a report."""

import math
from dataclasses import replace

from lockdoctor.core.evidence import queue
from lockdoctor.core.evidence.cluster_changes import (
    ClusterChange,
    Disruption,
    DisruptionKind,
    LeaderEnded,
    RegistrationsEnded,
)
from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.evidence.holds import KeptOut, MovesByExpiry
from lockdoctor.core.evidence.keys import NoLeader
from lockdoctor.core.evidence.queue import HandedOver, WaitersExpired
from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.evidence.short_holds import SlowExpiry
from lockdoctor.core.inference.earlier_waiters import MAX_LOCKS
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import Advice, Confidence, VerdictKind
from tests.simulation.endings import outlasted_lease
from tests.simulation.predicates.leases import ran_out
from tests.simulation.predicates.locks import wait_cycle
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.predicates.sessions import is_keyless
from tests.simulation.truth import End, Purpose, Truth


@holds(VerdictKind.LEAKED_LOCK)
def _leaked_lock(claim: Claim) -> bool | None:
    """Check that it is a lock, held past its limit, and kept alive unless it needs a person."""
    limit_s = claim.stated.hold_s
    held_s, first, lease = claim.held_s, next(iter(claim.queue), None), claim.lease
    if held_s is None or first is None or lease is None or limit_s is None:
        return False
    renewed = lease.renewed_between(claim.at - held_s - NEAR_S, claim.run.ended_at)
    renewed += first.writes[1:]  # a rewrite on a new lease keeps the hold alive, too
    stays = bool(renewed) or (claim.verdict.has_few_keepalives and lease.ttl_s > 60)
    return first.purpose is Purpose.LOCK and held_s >= limit_s - NEAR_S and stays


@holds(VerdictKind.SUSPECTED_LEAK)
def _suspected_leak(claim: Claim) -> bool | None:
    """Check that the holder will never release the lock."""
    return bool(claim.queue) and claim.queue[0].forgotten_at <= claim.at


@holds(VerdictKind.ETERNAL_LOCK)
def _eternal_lock(claim: Claim) -> bool | None:
    key = claim.key
    contended = {Purpose.LOCK, Purpose.ELECTION}
    return key is not None and not key.lease_at(claim.at) and key.purpose in contended


@holds(VerdictKind.ETERNAL_REGISTRATION)
def _eternal_registration(claim: Claim) -> bool | None:
    key = claim.key
    is_bare = key is not None and not key.lease_at(claim.at)
    return is_bare and key is not None and key.purpose is Purpose.REGISTRATION


@holds(VerdictKind.RESET_BY_ELECTIONS)
def _reset_by_elections(claim: Claim) -> bool | None:
    """Check that the lease has no keepalive loop."""
    return claim.lease is not None and not claim.lease.renewer


@holds(VerdictKind.LOST_LOCK)
def _lost_lock(claim: Claim) -> bool | None:
    """Check that a holder's lease expired."""
    since = claim.run.started_at - 3600.0 - claim.run.look.window_s
    return any(
        outlasted_lease(claim.truth, life) and life.held_from <= life.ended_at
        for life in claim.truth.lives
        if life.queue == claim.name and since <= life.ended_at <= claim.run.ended_at + NEAR_S
    )


@holds(VerdictKind.NO_LEADER)
def _no_leader(claim: Claim) -> bool:
    return claim.truth.key_at(claim.name, claim.at) is None


@holds(NoLeader)
def _has_only_candidates(claim: Claim) -> bool:
    """Check that Patroni's leader key is missing, and that it has that many members."""
    members = claim.name.removesuffix(b"leader") + b"members/"
    candidates = sum(life.key.startswith(members) for life in claim.truth.keys_at(claim.at))
    return _no_leader(claim) and candidates >= claim.said.candidates


@holds(VerdictKind.EXPIRING_WAITERS)
def _expiring_waiters(claim: Claim) -> bool | None:
    """Check that some waiter is not renewed again, or has expired."""
    if any(isinstance(evidence, WaitersExpired) for evidence in claim.verdict.evidence):
        return True  # that evidence is checked on its own
    leases = (claim.truth.leases.get(life.lease_at(claim.at)) for life in claim.queue[1:])
    return any(lease and not lease.renewed_between(claim.at, math.inf) for lease in leases)


@holds(VerdictKind.OVERDUE)
def _overdue(claim: Claim) -> bool | None:
    first, last = claim.run.started_at, claim.run.ended_at
    late = [claim.truth.expired_for_s(lease, first, last) for lease in claim.named_leases]
    return claim.truth.revokes_fail and min(late) > 0.0


@holds(VerdictKind.DANGLING)
def _dangling(claim: Claim) -> bool | None:
    ends = {lease.end for lease in claim.named_leases}
    return claim.key is not None and ends == {End.LOST}


@holds(VerdictKind.DEADLOCK, VerdictKind.SELF_DEADLOCK)
def _deadlock(claim: Claim) -> bool | None:
    """Check that the reported cycle exists and consists of the verdict's leases."""
    assert claim.verdict is not None
    cycles = (
        evidence for evidence in claim.verdict.evidence if isinstance(evidence, queue.WaitCycle)
    )
    cycle = next(cycles, None)
    if cycle is None:  # a candidate behind its own key, which other evidence names
        return claim.key is not None
    leases = {lease for edge in cycle.ring for lease in (edge.waiter, edge.behind)}
    return leases == set(claim.verdict.leases) and wait_cycle(replace(claim, said=cycle))


@holds(VerdictKind.SESSION_PILE_UP, VerdictKind.LEAKED_SESSION)
def _leaked_session(claim: Claim) -> bool | None:
    """Check by confidence: proven sessions are keyless, and most likely ones have leaked."""
    assert claim.verdict is not None
    if claim.verdict.confidence is Confidence.PROVEN:
        return all(is_keyless(claim, lease) for lease in claim.named_leases)
    if claim.verdict.confidence is Confidence.POSSIBLE:
        return bool(claim.named_leases)  # the evidence is checked separately
    forgotten = [lease.forgotten_at <= claim.run.ended_at for lease in claim.named_leases]
    return sum(forgotten) * 2 > len(forgotten)


@holds(VerdictKind.GHOST_LEASE)
def _ghost_lease(claim: Claim) -> bool | None:
    return all(lease.id in claim.truth.ghosts for lease in claim.named_leases)


@holds(VerdictKind.BLOCKED_QUEUE)
def _blocked_queue(claim: Claim) -> bool | None:
    """Check that a waiter exceeded the configured wait, unless other evidence is the cause."""
    assert claim.verdict is not None
    if any(
        isinstance(evidence, KeptOut | MovesByExpiry | NotRenewed | SlowExpiry)
        for evidence in claim.verdict.evidence
    ):
        return bool(claim.queue)
    wait_s = claim.stated.max_wait_s
    return wait_s is not None and any(
        claim.at - life.created_at >= wait_s - NEAR_S for life in claim.queue[1:]
    )


@holds(VerdictKind.LATE_RENEWAL, VerdictKind.LONG_TTL, VerdictKind.SHARED_LEASE)
def _of_lease(claim: Claim) -> bool | None:
    """Check that the lease is the holder's. The evidence is checked separately."""
    assert claim.lock is not None
    first = next(iter(claim.queue), None)
    is_released = claim.lock.age is None
    return is_released or (first is not None and first.lease_at(claim.at) == claim.lease_id)


@holds(VerdictKind.EXPIRING)
def _expiring(claim: Claim) -> bool | None:
    assert claim.verdict is not None
    if claim.verdict.confidence is Confidence.PROVEN:
        return claim.lease is None or claim.lease.ended_at <= claim.run.ended_at + NEAR_S
    return ran_out(claim)


@holds(VerdictKind.IDLE_SESSION)
def _idle_session(claim: Claim) -> bool | None:
    lease = claim.lease
    return lease is not None and bool(lease.renewals) and is_keyless(claim, lease)


@holds(VerdictKind.UNDETERMINED)
def _undetermined(claim: Claim) -> bool | None:
    """Accept the verdict. Its reason is checked separately, and misses count against recall."""
    return claim.verdict is not None


@holds(VerdictKind.HEALTHY)
def _healthy(claim: Claim) -> bool | None:
    """Check that the lock changed hands during the run, or is within its configured limit."""
    assert claim.lock is not None
    assert claim.verdict is not None
    if claim.lock.age is None:
        return claim.key is None
    limit_s = claim.stated.hold_s
    held_s = claim.held_s
    if held_s is not None and any(isinstance(e, HandedOver) for e in claim.verdict.evidence):
        return held_s <= claim.run.report.watched_s + NEAR_S
    is_lock = bool(claim.queue) and claim.queue[0].purpose is Purpose.LOCK
    return not (is_lock and limit_s is not None and held_s is not None and held_s > limit_s + 1.0)


@holds("holder")
def _holder(claim: Claim) -> bool | None:
    """Check the reported holder and waiters."""
    assert claim.lock is not None
    lock = claim.lock.lock
    if lock.kind.value not in {"lock", "election"} or not lock.queue_is_whole:
        return True
    reported_keys = [] if claim.lock.age is None else [key.key for key in lock.keys]
    is_known = any(life.proves_itself for life in claim.queue)  # else it is shown as another key
    return reported_keys == [life.key for life in claim.queue] or not (reported_keys or is_known)


@holds("changed")
def _changed(claim: Claim) -> bool | None:
    """Check that the change happened. Its times count only if no host's clock is offset."""
    clocks_are_right = not any(run.look.clock_s for run in claim.played.runs)
    return has_happened(claim.said, claim.truth, 1.0 if clocks_are_right else 1e12)


def has_happened(change: ClusterChange, truth: Truth, slack_s: float) -> bool:
    """Return whether the disruption happened, or each key ended, within the reported times."""

    def is_within(at: float) -> bool:
        return change.after_at - slack_s <= at <= change.by_at + slack_s

    if isinstance(change, Disruption):
        elections = truth.elections if change.kind is DisruptionKind.NEW_TERM else ()
        return any(map(is_within, (*truth.rebuilt_at, *elections)))
    assert isinstance(change, LeaderEnded | RegistrationsEnded)
    ended = {(life.key, life.create_revision) for life in truth.lives if is_within(life.ended_at)}
    named = [change.before] if isinstance(change, LeaderEnded) else change.ended
    return all(entry.hold in ended for entry in named)


@holds("ended")
def _ended(claim: Claim) -> bool | None:
    """Check that a resolved finding's hold, or all of its leases, really ended."""
    finding, truth = claim.said, claim.truth
    if finding.hold is not None:
        lives = (
            life for life in truth.lives if (life.key, life.create_revision) == tuple(finding.hold)
        )
        return not any(life.lives_at(claim.at) for life in lives)
    return not any(
        truth.leases[lease_id].lives_at(claim.run.ended_at) for lease_id in finding.leases
    )


@holds("fixed")
def _fixed(claim: Claim) -> bool | None:
    """Check that clients released that many later holds of the family, and none is an old leak."""
    finding, truth, now = claim.said, claim.truth, claim.run.ended_at + NEAR_S
    family = family_pattern(finding.lock.name)
    lives = [life for life in truth.lives if family_pattern(life.queue or life.key) == family]
    reported = next(
        life for life in truth.lives if (life.key, life.create_revision) == finding.hold
    )
    released = sum(
        life.end in {End.DELETED, End.REVOKED} and life.held_from <= life.ended_at
        for life in lives
        if life.created_at > reported.created_at and reported.ended_at <= life.ended_at <= now
    )
    # A hold that leaked within a limit, or within the usual length, cannot be told from a job.
    leaked = (
        life for life in lives if max(life.forgotten_at, life.held_from) < now < life.ended_at
    )
    cleared = {
        lock.lock.holder.key
        for lock in claim.run.report.all_locks
        if lock.lock.holder and lock.verdict.kind is VerdictKind.HEALTHY
    }
    return 0 < finding.releases <= released and all(life.key in cleared for life in leaked)


def _lease_ended(claim: Claim) -> bool | None:
    return claim.lease is not None and claim.lease.ended_at <= claim.run.ended_at + NEAR_S


@holds(Advice.NOTHING_TO_DO_LOCK_FREED)
def _lock_freed(claim: Claim) -> bool | None:
    return _lease_ended(claim) and claim.key is None


@holds(Advice.NOTHING_TO_DO_EXPIRES, Advice.NOTHING_TO_DO_UNLESS_RENEWED)
def _expires(claim: Claim) -> bool | None:
    """Accept advice that describes etcd's behavior. Keepalives are checked as NotRenewed."""
    return claim.lease is not None


@holds(Advice.NOTHING_TO_DO_YOUNG)
def _young(claim: Claim) -> bool | None:
    limit_s = claim.stated.long_hold_s
    return (
        claim.lock is not None
        and claim.lock.age is not None
        and (claim.lock.age.at_least_s < limit_s)
    )


@holds(Advice.KEYS_GO_WITH_LEASE)
def _keys_go_with_lease(claim: Claim) -> bool | None:
    return any(len(claim.truth.keys_on(claim.lease_id, at)) > 1 for at in claim.moments)


@holds(Advice.ALLOW_READING)
def _allow_reading(claim: Claim) -> bool | None:
    return claim.lease_id in claim.played.denied_leases


@holds(Part.LEASE_LIST)
def _lease_list(claim: Claim) -> bool | None:
    return claim.played.world.lease_list_denied


@holds(Part.KEYLESS_LEASES)
def _keyless_leases(claim: Claim) -> bool | None:
    return not claim.run.look.sessions


@holds(Part.EARLIER_WAITERS)
def _earlier_waiters(claim: Claim) -> bool | None:
    """Queues are left for later only if there are more locks than one run searches."""
    return 0 < claim.said.count <= claim.run.report.lock_count - MAX_LOCKS


@holds(Part.LEASES)
def _leases(claim: Claim) -> bool | None:
    if claim.played.world.keys_of_leases_denied:
        return True
    return (claim.said.count or 0) <= len(claim.played.denied_leases)


@holds(Part.HOLDER_WAITS)
def _holder_waits(claim: Claim) -> bool | None:
    """A world hides a wait only by denying a lease's keys, or the whole lease."""
    return _leases(claim)


@holds(Part.KEYS)
def _keys(claim: Claim) -> bool | None:
    """Check that lockdoctor.toml configures kinds, which is how keys get ignored."""
    return claim.played.world.kinds_stated


@holds(Part.KEYS_WITHOUT_LEASE)
def _keys_without_lease(claim: Claim) -> bool | None:
    bare = [life for life in claim.truth.keys_at(claim.at) if not life.lease_at(claim.at)]
    return len(bare) >= (claim.said.count or 0)


@holds(Part.QUEUE_CHANGES)
def _queue_changes(claim: Claim) -> bool | None:
    return any(act.name in {"compact", "rebuild"} for act in claim.truth.acts)
