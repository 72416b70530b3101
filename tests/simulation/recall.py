"""Measures recall: which problems were detectable at the end of a world, and were reported."""

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind
from tests.simulation.play import Played, Run
from tests.simulation.predicates.past import SUSPECT_AFTER_S
from tests.simulation.truth import KeyLife, Purpose

MISSED = "missed"
"""The name of the failure."""


class Recall(NamedTuple):
    """One detectable problem in a world's final quiet period, and whether it was reported."""

    verdict: str
    what: bytes
    is_reported: bool


def recalled(played: Played) -> Iterator[Recall]:
    """Yield the verdicts that the last run could derive from two samples in the quiet period."""
    if len(played.runs) < 3:  # the others ended with an error
        return
    last, before = played.runs[-1], played.runs[-3]
    verdicts_by_lock: dict[bytes, set[VerdictKind]] = {}
    for lock in last.report.all_locks:
        for verdict in lock.verdicts:
            verdicts_by_lock.setdefault(lock.lock.name, set()).add(verdict.kind)
    cached = {group.verdict for group in last.report.cached}  # counted, not listed
    for name in played.truth.prefixes:
        members = played.truth.queue_at(name, last.read_at)
        if not any(life.queue == name for life in members):
            continue  # only a nested lock's keys are left, and they count under its own name
        old_keys = [life for life in members if life.created_at < before.started_at]
        if old_keys and old_keys[0] is members[0] and members[0].proves_itself:
            for kind in _detectable_verdicts(played, last, before, members[0]):
                reported = verdicts_by_lock.get(name, cached)
                yield Recall(kind.value, name, bool(reported & {kind, VerdictKind.SELF_DEADLOCK}))


def list_leaks(played: Played) -> Iterator[bool]:
    """Yield whether any run has suspected each lock that is leaked at the end. None is excused."""
    stuck = {VerdictKind.DEADLOCK, VerdictKind.SELF_DEADLOCK, VerdictKind.BLOCKED_QUEUE}
    suspected = {
        lock.lock.holder.key
        for run in played.runs
        for lock in run.report.all_locks
        if lock.lock.holder and (lock.leak or lock.verdict.kind in stuck)
    }
    for last in played.runs[-1:]:
        for life in played.truth.keys_at(last.read_at):
            has_leaked = max(life.forgotten_at, life.held_from) < last.started_at
            if life.purpose is Purpose.LOCK and has_leaked and life.lease_at(last.read_at):
                yield life.key in suspected


def _detectable_verdicts(
    played: Played, last: Run, before: Run, first: KeyLife
) -> Iterator[VerdictKind]:
    if last.policy.kind_of(first.queue or first.key) is Kind.IGNORE:
        return
    lease = played.truth.leases.get(first.lease_at(last.read_at))
    if lease is None:
        if first.purpose in {Purpose.LOCK, Purpose.ELECTION}:
            yield VerdictKind.ETERNAL_LOCK
        return
    if lease.id in played.denied_leases or not lease.lives_at(last.read_at):
        return
    limits = last.limits
    # A hold's age is proven from the first run that saw it hold the lock.
    seen_at = (run.started_at for run in played.runs[-3:] if run.read_at >= first.held_from)
    held_s = last.read_at - max(first.held_from, min(seen_at, default=last.read_at))
    is_renewed = len(lease.renewed_between(before.read_at, last.read_at)) > 1
    # A new etcd leader resets every TTL, so a keepalive shows only between runs of one term.
    is_observable = any(
        not any(earlier.started_at <= at <= later.ended_at for at in played.truth.elections)
        for earlier, later in pairwise(played.runs[-3:])
    )
    if first.purpose is Purpose.LOCK and is_renewed and is_observable and lease.renewer:
        limit_s, has_leaked = limits.hold_s, first.forgotten_at < before.started_at
        if limit_s is not None and held_s > limit_s + 1.0:
            yield VerdictKind.LEAKED_LOCK
        elif limit_s is None and has_leaked and not _looks_usual(played, last, first):
            yield VerdictKind.SUSPECTED_LEAK
    if first.purpose is Purpose.LOCK and lease.ttl_s > (limits.max_ttl_s or 600.0):
        yield VerdictKind.LONG_TTL


def _looks_usual(played: Played, last: Run, first: KeyLife) -> bool:
    """
    Return whether a leak blocks nobody, and is under twice as long as three unreported holds.

    Earlier leaks that a restart ended before any warning look just like jobs in etcd.
    """
    aged = played.truth.aged.get(first.queue)
    if aged is None or played.truth.queue_at(first.queue, last.read_at)[1:]:
        return False
    seen = (use for use in aged.past if use.start >= aged.since and not use.has_lapsed)
    held_s = last.read_at - first.held_from
    return sum(held_s / 2 < use.end - use.start < SUSPECT_AFTER_S for use in seen) >= 3
