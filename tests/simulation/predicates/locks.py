"""Predicates for statements about a lock: its age, queue, keys and signs of a leak."""

import math
from math import inf

from lockdoctor.core.evidence import holds as held
from lockdoctor.core.evidence import keys, queue
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report import notes
from lockdoctor.core.report.duplicate_candidates import RepeatedValue
from lockdoctor.core.report.findings import CachedLocks
from tests.simulation.clients.products import WORKERS
from tests.simulation.endings import outlasted_lease
from tests.simulation.predicates.registry import NEAR_S, Claim, holds
from tests.simulation.truth import End, KeyLife, Purpose, looks_like_data

LEFT = frozenset({End.DELETED, End.REVOKED, End.RAN_OUT})
"""Ways to leave a queue. A watch cannot tell a waiter's delete from the end of its lease."""


@holds(held.Held)
def _held(claim: Claim) -> bool | None:
    evidence, held_s = claim.said, claim.held_s
    if held_s is None:
        return False
    is_long_enough = evidence.at_least_s <= held_s + NEAR_S
    return is_long_enough and (evidence.at_most_s is None or held_s <= evidence.at_most_s + NEAR_S)


@holds("held since")
def _held_since(claim: Claim) -> bool | None:
    since = claim.truth.held_since(claim.name, claim.at)
    reported_ago_s = claim.run.report.ended_at - claim.said  # the wall clock of a run can be off
    return since is not None and since <= claim.run.ended_at - reported_ago_s + NEAR_S


@holds(CachedLocks)
def _cached(claim: Claim) -> bool | None:
    """Check that the oldest cached lock has no waiters and has the reported age."""
    cached, (first, *waiters) = claim.said, claim.truth.queue_at(claim.said.oldest.name, claim.at)
    held_s = claim.at - first.held_from
    return not waiters and cached.oldest_s - NEAR_S <= held_s <= cached.longest_s + NEAR_S


@holds(held.ClaimedAge)
def _claimed_age(claim: Claim) -> bool | None:
    key = claim.queue[0] if claim.queue else None
    if key is None or key.written_at is None:
        return False
    own_clock = claim.run.ended_at + claim.run.look.clock_s
    return abs(own_clock - key.written_at - claim.said.claimed_s) < 1.0


@holds(held.WithinLimit)
def _within_limit(claim: Claim) -> bool | None:
    return claim.held_s is not None and claim.held_s <= claim.said.limit_s + NEAR_S


@holds(held.LimitSource)
def _limit_source(claim: Claim) -> bool | None:
    """Check that there is a limit, and that the one it overrides differs from it."""
    return claim.stated.hold_s not in {None, claim.said.overridden_s}


@holds(held.SeenInEarlierRuns)
def _seen_in_earlier_runs(claim: Claim) -> bool | None:
    evidence, verdict = claim.said, claim.verdict
    runs = claim.played.runs
    earlier = [r for r in runs[: runs.index(claim.run)] if r.judged_by == claim.run.judged_by]
    before = earlier[-(evidence.runs - 1) :] if evidence.runs > 1 else []
    assert verdict is not None
    # These name a waiter, and waiters come and go.
    any_key = verdict.kind in {VerdictKind.BLOCKED_QUEUE, VerdictKind.EXPIRING_WAITERS}
    # A group is named after its oldest key, and is the same group once that key has gone.
    group = set(verdict.leases if verdict.lock is None else ())
    return (
        len(before) == evidence.runs - 1
        and all(
            any(
                (finding.kind, finding.lock) == (verdict.kind, verdict.lock)
                and (any_key or finding.key == verdict.key or not group.isdisjoint(finding.leases))
                for finding in run.report.findings
            )
            for run in before
        )
        and claim.run.ended_at - before[0].started_at >= evidence.for_s - NEAR_S
    )


@holds(queue.NoHandOver)
def _no_hand_over(claim: Claim) -> bool | None:
    return claim.held_s is not None and claim.held_s >= claim.said.watched_s - NEAR_S


@holds(queue.HandedOver)
def _handed_over(claim: Claim) -> bool | None:
    ended = _holds_ended(claim, claim.said.watched_s)
    return sum(life.end is not End.RAN_OUT for life in ended) >= claim.said.releases


def _holds_ended(claim: Claim, within_s: float) -> list[KeyLife]:
    """Return the holds that ended. A key that is not a lock counts as its own holder."""
    since, until = claim.watched(within_s)
    prefix = claim.truth.prefixes.get(claim.name, claim.name)
    return [
        life
        for life in claim.truth.lives
        if life.key == claim.name
        or (life.key.startswith(prefix) and life.held_from <= life.ended_at < inf)
        if since <= life.ended_at <= until
    ]


@holds(queue.HoldEnded)
def _hold_ended(claim: Claim) -> bool | None:
    ends = {
        "deleted": {End.DELETED},
        "deleted-with-others": {End.DELETED},
        "revoked": {End.REVOKED},
        "released": {End.DELETED, End.REVOKED},
        "force-released": set(),  # lockdoctor writes to no world
        "expired": {End.RAN_OUT},
        "unknown": set(End),
    }[claim.said.how]
    ended = _holds_ended(claim, claim.run.ended_at - claim.run.started_at)
    leases = [claim.truth.leases.get(life.leases[-1][1]) for life in ended]
    if claim.said.how == "revoked" and any(lease and lease.end in _EARLY for lease in leases):
        return True
    if claim.said.how == "expired" and any(
        _ended_at_sampled_deadline(claim, life) for life in ended
    ):
        return True
    return any(life.end in ends for life in ended)


_EARLY = {End.REVOKED, End.LOST}
"""Corruption looks like a revocation, which the report only calls most likely."""


def _ended_at_sampled_deadline(claim: Claim, life: KeyLife) -> bool:
    """Return whether a hold ended when its last sampled TTL ran out."""
    assert claim.lock is not None
    trace = claim.lock.traces.get(LeaseId(life.leases[-1][1]))
    if trace is None or trace.last is None:
        return False
    deadline = claim.run.true(trace.last.asked_at) + trace.last.remaining_ttl_s
    return deadline - NEAR_S <= life.ended_at <= deadline + 5.0


@holds(queue.HoldExpired)
def _hold_expired(claim: Claim) -> bool | None:
    ended = _holds_ended(claim, claim.run.ended_at - claim.run.started_at)
    return any(_expired_as_reported(claim, life) for life in ended)


def _expired_as_reported(claim: Claim, life: KeyLife) -> bool:
    evidence, lease = claim.said, claim.truth.leases.get(life.leases[-1][1])
    if lease is None or lease.ttl_s != evidence.granted_s or lease.id != evidence.lease:
        return False
    ran_out = lease.end is End.RAN_OUT and lease.ended_at <= claim.run.ended_at
    if not outlasted_lease(claim.truth, life) and (
        evidence.is_certain or not (ran_out or _ended_at_sampled_deadline(claim, life))
    ):
        return False
    assert claim.lock is not None
    trace = claim.lock.traces.get(LeaseId(lease.id))
    if trace is None:  # a continuous scan has already dropped its samples
        return outlasted_lease(claim.truth, life)
    last = trace.last
    read_at = claim.run.true(last.answered_at) if last else 0.0
    renewed = [at for at in lease.renewals if at <= read_at]
    return read_at - max(renewed, default=-math.inf) >= evidence.unrenewed_for_s - NEAR_S


@holds(queue.LossSeenBefore)
def _loss_seen_before(claim: Claim) -> bool | None:
    return any(
        -1.0 < claim.run.true(claim.said.run_at) - run.started_at < run.report.watched_s + 1.0
        and any(
            verdict.kind is VerdictKind.LOST_LOCK
            for lock in run.report.all_locks
            if lock.lock.name == claim.name
            for verdict in lock.verdicts
        )
        for run in claim.played.runs
    )


@holds(queue.LostRepeatedly)
def _lost_repeatedly(claim: Claim) -> bool | None:
    end = claim.run.ended_at
    expired_at = (
        life.ended_at
        for life in claim.truth.lives
        if life.queue == claim.name and life.end is End.RAN_OUT and life.held_from < life.ended_at
    )
    recent = sorted(at for at in expired_at if end - 3600.0 - NEAR_S <= at <= end + NEAR_S)
    events = claim.said.events
    return len(recent) >= events and recent[-1] - recent[0] >= (events - 1) * 599.0


@holds(queue.WaitersNotRenewed)
def _waiters_not_renewed(claim: Claim) -> bool | None:
    assert claim.lock is not None
    unrenewed = 0
    for waiter in claim.lock.lock.waiters:
        trace = claim.lock.traces.get(waiter.lease_id)
        if trace is not None and trace.last is not None:
            lease, at = claim.truth.leases[waiter.lease_id], claim.run.true(trace.last.asked_at)
            since = at - claim.said.for_s + NEAR_S
            unrenewed += lease.granted_at <= since and not lease.renewed_between(since, at)
    return unrenewed >= claim.said.waiters


@holds(queue.Waiters)
def _waiters(claim: Claim) -> bool | None:
    waiting = claim.queue[1:]
    longest_s = max((claim.at - life.created_at for life in waiting), default=0.0)
    return len(waiting) == claim.said.waiters and (
        longest_s >= claim.said.longest_at_least_s - NEAR_S
    )


@holds(queue.OnlyWaits)
def _only_waits(claim: Claim) -> bool | None:
    key = claim.key
    waits = key is not None and key in claim.queue[1:]
    return (
        waits and key is not None and (claim.at - key.created_at >= claim.said.at_least_s - NEAR_S)
    )


@holds(queue.GaveUp)
def _gave_up(claim: Claim) -> bool | None:
    return len(_departed_waiters(claim, claim.said.watched_s)) >= claim.said.attempts


@holds(queue.WaitersExpired)
def _waiters_expired(claim: Claim) -> bool | None:
    """Check that this many waiters ran out, or left just when their sampled TTL did."""
    return claim.said.waiters <= sum(
        life.end is End.RAN_OUT or _ended_at_sampled_deadline(claim, life)
        for life in claim.truth.lives
        if life.queue == claim.name and life.held_from > life.ended_at
    )


def _departed_waiters(claim: Claim, within_s: float) -> list[KeyLife]:
    """Return the waiters that left the queue without acquiring the lock."""
    since, until = claim.watched(within_s)
    return [
        life
        for life in claim.truth.lives
        if life.queue == claim.name and life.end in LEFT and life.held_from > life.ended_at
        if since <= life.ended_at <= until
    ]


@holds(queue.GaveUpEarlier)
def _gave_up_earlier(claim: Claim) -> bool | None:
    """Check how many waiters gave up behind this holder before the run's first read."""
    if not claim.queue:
        return False
    holder = claim.queue[0]
    # A holder that has moved to another lease is named by its key, but keeps its queue.
    name = holder.queue if holder.queue and holder.key == claim.name else claim.name
    prefix = claim.truth.prefixes.get(name, name)
    gave_up = sum(
        holder.held_from <= life.ended_at <= claim.run.keys_read_at[0] + NEAR_S
        for life in claim.truth.lives
        if life.key.startswith(prefix) and life.order > holder.order
    )
    return gave_up >= claim.said.count


@holds(queue.PossibleAbandonedKey)
def _possible_abandoned_key(claim: Claim) -> bool | None:
    left = _departed_waiters(claim, claim.run.ended_at - claim.run.started_at)
    leases = {claim.truth.leases[life.leases[-1][1]] for life in left} if left else set()
    unclosed = sum(lease.lives_at(claim.at) for lease in leases)
    since, until = claim.run.started_at - NEAR_S, claim.run.ended_at + NEAR_S
    elsewhere = any(
        life.leases[-1][1] == claim.lease_id and life.queue != claim.name
        for life in claim.truth.lives
        if since <= life.gave_up_at <= until
    )
    return unclosed >= claim.said.unclosed and (elsewhere or not claim.said.gave_up_elsewhere)


@holds(queue.Blocks)
def _blocks(claim: Claim) -> bool | None:
    assert claim.verdict is not None
    cycles = [
        evidence for evidence in claim.verdict.evidence if isinstance(evidence, queue.WaitCycle)
    ]
    names = {edge.waits_for for cycle in cycles for edge in cycle.ring} or {claim.name}
    blocked: set[bytes] = set()
    todo = set(names)
    while todo:
        name = todo.pop()
        waiting = claim.truth.queue_at(name, claim.at)[1:]
        blocked |= {life.key for life in waiting}
        leases = {life.lease_at(claim.at) for life in waiting}
        behind = {
            other
            for other in claim.truth.prefixes
            if (members := claim.truth.queue_at(other, claim.at))[1:]
            and members[0].lease_at(claim.at) in leases
        }
        todo |= behind - names
        names |= behind
    return len(blocked) == claim.said.waiters


@holds(keys.NoLease)
def _no_lease(claim: Claim) -> bool | None:
    key = claim.key
    is_bare = key is not None and not key.lease_at(claim.at)
    may_say = claim.played.world.kinds_stated or not claim.said.in_lock_shape
    return is_bare and (may_say or (key is not None and key.purpose is not Purpose.DATA))


@holds(keys.ForeignHolder)
def _foreign_holder(claim: Claim) -> bool | None:
    first = claim.queue[0] if claim.queue else None
    return first is not None and first.key == claim.said.key


@holds(keys.OtherLeaseNamed)
def _other_lease_named(claim: Claim) -> bool | None:
    key = claim.queue[0] if claim.queue else None
    is_own = key is not None and f"{key.leases[0][1]:x}" == claim.said.named
    return key is not None and is_own and key.lease_at(claim.at) != key.leases[0][1]


@holds(keys.OtherKeys)
def _other_keys(claim: Claim) -> bool | None:
    own = {life.key for life in claim.queue}
    others = (claim.truth.keys_on(claim.lease_id, at) - own for at in claim.moments)
    return any(
        len(other_keys) == claim.said.count and other_keys.issuperset(claim.said.keys)
        for other_keys in others
    )


@holds(keys.ByDesign)
def _by_design(claim: Claim) -> bool | None:
    """Check the key's kind. Workers look like election candidates unless configured."""
    key = claim.key
    if claim.name.endswith(WORKERS):
        return key is not None
    return key is not None and key.purpose.value == claim.said.key_kind


@holds(keys.Rewritten)
def _rewritten(claim: Claim) -> bool | None:
    key = claim.key
    since, until = claim.at - claim.said.watched_s - NEAR_S, claim.at
    return key is not None and (sum(since <= at <= until for at in key.writes) >= claim.said.times)


@holds(keys.LeasesLeftBehind)
def _leases_left_behind(claim: Claim) -> bool | None:
    """Check the number of writes on new leases, and of leases left without keepalives."""
    evidence, key = claim.said, claim.key
    since = claim.run.started_at - NEAR_S
    new = {lease for at, lease in key.leases if since <= at <= claim.at} if key else set()
    same_ttl = [
        candidate
        for candidate in claim.truth.leases.values()
        if candidate.ttl_s == evidence.granted_s
    ]
    abandoned = [
        candidate for candidate in same_ttl if candidate.ended_at > since and not candidate.renewals
    ]
    return len(new) >= evidence.times and len(abandoned) >= evidence.leases


@holds(keys.UnknownRecipe)
def _unknown_recipe(claim: Claim) -> bool | None:
    return claim.key is not None and not claim.key.proves_itself


def _list_attempts(claim: Claim, name: bytes, lease: int) -> list[KeyLife]:
    """Return the keys with which a session has queued behind a lock's current holder."""
    return [
        life
        for holder in claim.truth.queue_at(name, claim.at)[:1]
        for life in claim.truth.lives
        if life.queue == name and life.lease_at(life.created_at) == lease
        if holder.order < life.order and life.created_at <= claim.run.ended_at
    ]


@holds(queue.WaitCycle)
def wait_cycle(claim: Claim) -> bool | None:
    """Return whether each session of a cycle waits behind the next one."""
    for edge in claim.said.ring:
        members = claim.truth.queue_at(edge.waits_for, claim.at)
        places = {life.lease_at(claim.at): number for number, life in enumerate(members)}
        own = [life for life in members if life.lease_at(claim.at) == edge.waiter]
        before = [life for life in members if life.lease_at(claim.at) == edge.behind]
        if not own or not before or before[0].order >= own[-1].order:
            return False
        if edge.is_holder and edge.waiter != edge.behind and places[edge.behind] != 0:
            return False
        stood = claim.at - claim.said.stood_s + NEAR_S
        if max(own[-1].created_at, before[0].created_at) > stood:
            return False
    return True


@holds(queue.SameCandidate)
def _same_candidate(claim: Claim) -> bool | None:
    """Check that a waiter has the leader's value. Workers share a value but do not wait."""
    if claim.name.endswith(WORKERS) and claim.verdict.severity:
        return False
    waiting = {life.value for life in claim.queue[1:]}
    return bool(claim.queue) and claim.queue[0].value in waiting


@holds(queue.HolderWaits)
def _holder_waits(claim: Claim) -> bool | None:
    if claim.said.is_attempt:
        return bool(_list_attempts(claim, claim.said.lock, claim.lease_id))
    waiting = claim.truth.queue_at(claim.said.lock, claim.at)[1:]
    return any(life.lease_at(claim.at) == claim.lease_id for life in waiting)


@holds(notes.CycleNote)
def _cycle_note(claim: Claim) -> bool | None:
    """Return whether, at one moment, the holder of each of the locks waited for one of them."""

    def is_cycle(at: float) -> bool:
        queues = [claim.truth.queue_at(name, at) for name in claim.said.locks]
        waiting = {life.lease_at(at) for lives in queues for life in lives[1:]}
        return all(lives and lives[0].lease_at(at) in waiting for lives in queues)

    return any(map(is_cycle, claim.moments))


@holds(notes.RetryCycleNote)
def _retry_cycle_note(claim: Claim) -> bool | None:
    """Return whether the holder of each of the locks has queued behind another one's holder."""
    names = claim.said.locks
    holders = [life for name in names for life in claim.truth.queue_at(name, claim.at)[:1]]
    if len(holders) < len(names):
        return None  # a lock was released as the run ended
    leases = (holder.lease_at(claim.at) for holder in holders)
    return all(any(_list_attempts(claim, name, lease) for name in names) for lease in leases)


@holds(notes.UnleasedLockNames)
def _unleased_lock_names(claim: Claim) -> bool | None:
    """Return whether the key that the note names was without a lease during the run."""
    key = claim.said.first.keys[0].key
    lives = ((claim.truth.key_at(key, at), at) for at in claim.moments)
    return any(life is not None and not life.lease_at(at) for life, at in lives)


@holds(notes.EmptyPrefix)
def _empty_prefix(claim: Claim) -> bool | None:
    """Return whether the prefix was empty at some point during the run."""
    moments = (claim.run.started_at, *claim.moments)
    prefix = claim.said.prefix
    return any(
        not any(life.key.startswith(prefix) for life in claim.truth.keys_at(at)) for at in moments
    )


@holds(RepeatedValue)
def _repeated_value(claim: Claim) -> bool | None:
    queues = (claim.truth.queue_at(claim.said.name, at) for at in claim.moments)
    return any(
        lives[0].value in {life.value for life in lives[1:]}
        and claim.said.value.encode() in {b"", lives[0].value}
        for lives in queues
        if lives
    )


@holds(notes.KindNotApplied)
def _kind_kept(claim: Claim) -> bool | None:
    """Check that the configured kind does not apply: the key has a known kind or is data."""
    note, truth = claim.said, claim.truth
    if claim.run.policy.kind_of(note.example) is not note.configured:
        return False
    moments = (claim.at, *claim.moments)  # the note is about the last holder, not the first
    keys = (next(iter(truth.queue_at(note.example, at)), None) for at in moments)
    key = next((candidate for candidate in keys if candidate), None)
    if key is None or note.actual is Kind.UNKNOWN:
        return key is not None and looks_like_data(key, claim.at)
    return key.purpose.value == note.actual.value and note.key_count > 0
