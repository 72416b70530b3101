"""Which locks need no look-up: by their age, by what stands beside them, and by their renewals."""

from __future__ import annotations

import math
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.analysis.analyze import analyze
from lockdoctor.analysis.scan_data import ScanData
from lockdoctor.analysis.verdict_cache import (
    REFRESH_RUNS,
    SAMPLE,
    left_out,
    newly_cached,
    outlived,
    sample,
    summary,
)
from lockdoctor.inference.deadlines import CONFIRM_AFTER_S, deadline
from lockdoctor.inference.lookup_schedule import next_sample_at
from lockdoctor.inference.queue_activity import KeyPut
from lockdoctor.locks.leases import FOREVER_S, LeaseId, LeaseNotFound, LeaseSample
from lockdoctor.locks.locks import Kind, LockId, LockKey, Recipe
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS, HoldRecord, PriorHold
from lockdoctor.model.run_record import CachedLock, CachedVerdict, StoredCache
from lockdoctor.model.verdict import VerdictKind
from tests.support.factories.reports import an_observation
from tests.support.factories.scans import HOLDER, READINGS, scan_data_of
from tests.support.simulated_lease import LEASE as SCANNED
from tests.support.simulated_lease import SimulatedLease

LEASE = 0x32698F1C0A1B2C01
STATE = CachedVerdict(
    kind=Kind.LOCK,
    verdict=VerdictKind.HEALTHY,
    held_since=0.0,
    not_before=-math.inf,
    until=900.0,
    ends_by=60.0,
    raft_term=2,
)


def a_key(name: bytes, lease_id: int = LEASE, revision: int = 10) -> LockKey:
    return LockKey(
        key=b"%s/%x" % (name, lease_id),
        create_revision=revision,
        mod_revision=revision,
        version=1,
        lease_id=LeaseId(lease_id),
    )


def by_chance(seed: int) -> Random:
    return Random(seed)  # noqa: S311  # no secret


def kept(locks: list[CachedLock], *others: LockKey, **given: object) -> list[bytes]:
    """The settled locks that a check leaves out, by name."""
    stored = StoredCache(locks=locks, turn=given.pop("turn", 0), lost=given.pop("lost", ()))  # type: ignore[arg-type]
    keys = sorted([*(key for key, _ in locks), *others], key=lambda key: key.key)
    found = left_out(stored, keys, None, Policy(), given.pop("now", 300.0))  # type: ignore[arg-type]
    return [key.key.rpartition(b"/")[0] for key, _ in found]


ORDERS = (a_key(b"/l/orders"), STATE)


def test_a_settled_lock_is_left_out_until_its_verdict_can_change() -> None:
    """From that moment on it is examined."""
    assert kept([ORDERS], now=899.9) == [b"/l/orders"]
    assert kept([ORDERS], now=900.0) == []


def test_what_stands_beside_another_key_is_examined_with_it() -> None:
    """A waiter, a key on the same lease, an older key below the name of another lock."""
    assert kept([ORDERS], a_key(b"/l/orders", LEASE + 1, 20)) == []
    assert kept([ORDERS], a_key(b"/l/other", LEASE, 20)) == []
    assert kept([ORDERS], a_key(b"/l", LEASE + 1, 20)) == []
    assert kept([ORDERS], a_key(b"/l/order", LEASE + 1, 20)) == [b"/l/orders"]
    assert kept([ORDERS], lost=(b"/l/orders",)) == []


def test_a_settled_lock_is_examined_if_no_list_has_its_lease() -> None:
    """Where the leases were listed: its key exists without a lease then."""
    stored = StoredCache(locks=[ORDERS])
    for listed, left in ((None, [ORDERS]), ({LeaseId(LEASE)}, [ORDERS]), ({LeaseId(5)}, [])):
        assert left_out(stored, [ORDERS[0]], listed, Policy(), 300.0) == left


def test_each_lease_is_refreshed_once_in_so_many_checks() -> None:
    """And no check has to refresh many at once."""
    locks = [(a_key(b"/l/%d" % number, LEASE + 5 * number), STATE) for number in range(500)]

    examined = [500 - len(kept(locks, turn=turn)) for turn in range(REFRESH_RUNS)]

    assert sum(examined) == 500
    assert max(examined) <= 2 * 500 // REFRESH_RUNS


def test_the_sample_has_only_leases_that_were_renewed() -> None:
    """Others prove nothing: they need not have ended yet."""
    locks = [(a_key(b"/l/%d" % number, LEASE + number), STATE) for number in range(50)]

    assert sample(locks, 2, 60.0 + CONFIRM_AFTER_S, by_chance(1)) == []
    assert sample(locks, 3, 300.0, by_chance(1)) == []
    assert len(set(sample(locks, 2, 300.0, by_chance(1)))) == SAMPLE
    assert sample(locks, 2, 300.0, by_chance(1)) != sample(locks, 2, 300.0, by_chance(2))


@given(
    ttl_s=st.integers(2, 120),
    renewals=st.lists(st.floats(0, 300), max_size=12),
    promotions=st.lists(st.floats(0, 300), max_size=3),
    looked_up_at=st.floats(0, 300),
    later_s=st.floats(0, 400),
)
def test_existence_proves_a_renewal_only_where_one_happened(
    ttl_s: int,
    renewals: list[float],
    promotions: list[float],
    looked_up_at: float,
    later_s: float,
) -> None:
    """A lease that exists after its earlier end was renewed, under one raft term."""
    lease = SimulatedLease(ttl_s, 0.0, renewals=sorted(renewals), promotions=sorted(promotions))
    seen = lease.read(looked_up_at, asked_s=0.01, answered_s=0.01)
    now = looked_up_at + later_s
    again = lease.read(now, asked_s=0.01, answered_s=0.01)
    if isinstance(seen, LeaseSample) and isinstance(again, LeaseSample):
        state = STATE._replace(ends_by=deadline(seen).latest, raft_term=seen.raft_term)
        if outlived(state, again.raft_term, now):
            assert lease.renewals_between(looked_up_at, now)


CHECK = Policy(is_alerting=True)


def settled_by(data: ScanData) -> dict[bytes, CachedVerdict]:
    """The states of the locks that a check settles, by the names of the locks."""
    found = newly_cached(data, analyze(data).all_locks)
    return {key.rpartition(b"/")[0]: state for key, (_, state) in found.items()}


def check_of(*keys: LockKey, held_since: float | None = None, **changes: object) -> ScanData:
    """A check of these keys, of which an earlier run may have seen the first as a holder."""
    data = replace(scan_data_of([*keys], policy=CHECK), **changes)
    if held_since is None:
        return data
    held = PriorHold(
        first_answered_at=held_since, last_asked_at=0.0, held_first_answered_at=held_since
    )
    return replace(data, past=replace(data.prior_runs, holds={keys[0].hold: held}))


SLOW = an_observation(at=0.1, lease_id=SCANNED, granted_ttl_s=9000, remaining_ttl_s=8999)
HOURS = Policy(is_alerting=True, overrides=Limits(max_ttl_s=9000.0, max_hold_s=9000.0))
LIMITED = Rule(b"/l/q", Limits(max_hold_s=99.0, critical_hold_s=77.0))
RECORD = HoldRecord(since_at=-9e5, released=20, hours=9, longest_s=8.0)
RECORDS = {LockId(b"/l/q", Recipe.GO_MUTEX): RECORD}


@pytest.mark.parametrize(
    ("data", "verdict", "since", "until"),
    [
        (check_of(HOLDER), VerdictKind.SUSPECTED_LEAK, 0.0, 300.0),
        (
            check_of(HOLDER, policy=Policy(rules=(LIMITED,))),
            VerdictKind.UNDETERMINED,
            0.0,
            77.0,
        ),
        (check_of(HOLDER, held_since=-255.0), VerdictKind.SUSPECTED_LEAK, -255.0, 3600.0 - 255.0),
        (
            check_of(HOLDER, held_since=-255.0, past=replace(NO_PRIOR_RUNS, records=RECORDS)),
            VerdictKind.SUSPECTED_LEAK,
            -255.0,
            3600.0 - 255.0,
        ),
        (
            check_of(HOLDER, policy=HOURS, samples={SCANNED: [SLOW]}),
            VerdictKind.UNDETERMINED,
            0.0,
            next_sample_at([SLOW], 1),
        ),
    ],
    ids=["no limit", "limits", "old", "old, with a record", "a lease of hours"],
)
def test_a_lock_is_settled_until_its_age_or_a_renewal_matters(
    data: ScanData, verdict: VerdictKind, since: float, until: float
) -> None:
    """Its lease needs no look-up before; the state has what was last proven."""
    last = data.samples[SCANNED][-1]
    assert isinstance(last, LeaseSample)
    assert settled_by(data) == {
        b"/l/q": CachedVerdict(
            kind=Kind.LOCK,
            verdict=verdict,
            held_since=since,
            not_before=-math.inf,
            until=until,
            ends_by=math.ceil(deadline(last).latest),
            raft_term=2,
        )
    }


@pytest.mark.parametrize("limit_s", [45.0, 300.0])
def test_a_new_hold_is_settled_until_it_might_be_as_old_as_a_limit(limit_s: float) -> None:
    """By the maximum of its age, which passes the limit before the minimum does."""
    came = KeyPut(seen_at=20.0, key=HOLDER)
    limits = Policy(is_alerting=True, overrides=Limits(max_hold_s=limit_s))
    (state,) = settled_by(scan_data_of([], [HOLDER], came, policy=limits)).values()

    assert (state.verdict, state.held_since, state.not_before) == (VerdictKind.HEALTHY, 20.0, 0.0)
    assert state.until == limit_s


def a_new_hold(**changes: Any) -> ScanData:
    """A check whose holder came while it watched, with other readings of its lease."""
    came = KeyPut(seen_at=20.0, key=HOLDER)
    rows = [replace(each, **changes) for each in READINGS if isinstance(each, LeaseSample)]
    return replace(scan_data_of([], [HOLDER], came, policy=CHECK), samples={SCANNED: rows})


GONE = LeaseNotFound(lease_id=SCANNED, asked_at=44.0, answered_at=44.0, raft_term=2)


@pytest.mark.parametrize(
    "data",
    [
        check_of(HOLDER, a_key(b"/l/q", 77, 30)),
        check_of(HOLDER, a_key(b"/l/r", SCANNED, 30)),
        check_of(replace(HOLDER, key=b"/l/rw/read/1000000000000000001")),
        check_of(HOLDER, samples={}),
        check_of(HOLDER, samples={SCANNED: READINGS[:1]}),
        check_of(HOLDER, policy=Policy(overrides=Limits(max_hold_s=45.0))),
        check_of(HOLDER, policy=Policy(is_alerting=True, overrides=Limits(max_ttl_s=59.0))),
        check_of(HOLDER, policy=Policy(is_alerting=True, overrides=Limits(max_stall_s=9.0))),
        check_of(HOLDER, policy=Policy(is_alerting=True, overrides=Limits(kind=Kind.UNKNOWN))),
        check_of(HOLDER, held_since=-5e4, past=replace(NO_PRIOR_RUNS, records=RECORDS)),
        a_new_hold(attached_keys=(HOLDER.key, b"/x")),
        a_new_hold(remaining_ttl_s=FOREVER_S),
        replace(a_new_hold(), samples={SCANNED: [*READINGS, GONE]}),
        check_of(a_key(b"/l/q/in", 5, 1), HOLDER),
    ],
    ids=[
        "a waiter",
        "a shared lease",
        "another recipe",
        "not read",
        "not renewed yet",
        "a finding",
        "another finding",
        "progress matters",
        "kind unknown",
        "a likely leak",
        "other keys",
        "no TTL",
        "gone",
        "blocked",
    ],
)
def test_a_lock_is_not_settled_if_more_than_its_age_matters(data: ScanData) -> None:
    """Each check examines it again."""
    assert settled_by(data) == {}


def test_settled_locks_are_summed_up_by_kind_and_verdict() -> None:
    """With the oldest of them; an election is healthy once its leader was renewed."""
    waits = STATE._replace(kind=Kind.ELECTION, verdict=VerdictKind.UNDETERMINED, held_since=50.0)
    younger = STATE._replace(held_since=100.0, not_before=20.0)
    older = STATE._replace(held_since=90.0, not_before=30.0)
    locks = [
        (a_key(b"/l/%d" % number), state)
        for number, state in enumerate((younger, younger, older, waits))
    ]

    def summed(term: int) -> list[tuple[object, ...]]:
        return [
            (each.kind, each.verdict, each.number, each.oldest.name, each.oldest_s, each.longest_s)
            for each in summary(b"/l/", locks, Policy(), term, 300.0)
        ]

    lock = (Kind.LOCK, VerdictKind.HEALTHY, 3, b"/l/2", 210.0, 280.0)
    election = (1, b"/l/3", 250.0, math.inf)
    assert summed(2) == [lock, (Kind.ELECTION, VerdictKind.HEALTHY, *election)]
    assert summed(3) == [lock, (Kind.ELECTION, VerdictKind.UNDETERMINED, *election)]
