"""The verdict cache: which locks a check can skip, and for how long."""

import math
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.verdict_cache import (
    REFRESH_RUNS,
    SPOT_CHECK_COUNT,
    has_outlived_expiry,
    pick_spot_checks,
    select_cacheable_locks,
    select_skippable_locks,
    summarize_cached_locks,
)
from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S, infer_deadline
from lockdoctor.core.inference.sample_schedule import next_sample_at
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.leases import FOREVER_TTL_S, LeaseId, LeaseNotFound, LeaseSample
from lockdoctor.core.locks.locks import Kind, LockId, LockKey, Recipe
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.cached_verdicts import CachedLock, CachedVerdict, StoredCache
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import a_key, a_lease_sample
from tests.support.factories.scans import HOLDER, LEASE_SAMPLES, scan_data_of
from tests.support.simulated_lease import LEASE as SCANNED
from tests.support.simulated_lease import SimulatedLease

LEASE = 0x32698F1C0A1B2C01
STATE = CachedVerdict(
    kind=Kind.LOCK,
    verdict=VerdictKind.HEALTHY,
    held_since=0.0,
    not_before=-math.inf,
    valid_until=900.0,
    expires_by=60.0,
    raft_term=2,
)


def mutex_key(name: bytes, lease_id: int = LEASE, revision: int = 10) -> LockKey:
    return a_key(lock=name, lease_id=lease_id, create_revision=revision)


def seeded(seed: int) -> Random:
    return Random(seed)  # noqa: S311  # no secret


def skipped(locks: list[CachedLock], *others: LockKey, **given: object) -> list[bytes]:
    """Return the names of the cached locks that a check skips."""
    stored = StoredCache(locks=locks, turn=given.pop("turn", 0), lost=given.pop("lost", ()))  # type: ignore[arg-type]
    keys = sorted([*(key for key, _ in locks), *others], key=lambda key: key.key)
    left = select_skippable_locks(stored, keys, None, Policy(), given.pop("now", 300.0))  # type: ignore[arg-type]
    return [key.key.rpartition(b"/")[0] for key, _ in left]


ORDERS = (mutex_key(b"/l/orders"), STATE)


def test_cached_lock_is_skipped_until_its_verdict_expires() -> None:
    assert skipped([ORDERS], now=899.9) == [b"/l/orders"]
    assert skipped([ORDERS], now=900.0) == []


def test_cached_lock_is_scanned_if_it_has_a_related_key_or_was_lost() -> None:
    assert skipped([ORDERS], mutex_key(b"/l/orders", LEASE + 1, 20)) == []
    assert skipped([ORDERS], mutex_key(b"/l/other", LEASE, 20)) == []
    assert skipped([ORDERS], mutex_key(b"/l", LEASE + 1, 20)) == []
    assert skipped([ORDERS], mutex_key(b"/l/order", LEASE + 1, 20)) == [b"/l/orders"]
    assert skipped([ORDERS], lost=(b"/l/orders",)) == []


def test_cached_lock_is_scanned_if_its_lease_is_not_listed() -> None:
    stored = StoredCache(locks=[ORDERS])
    for listed, left in ((None, [ORDERS]), ({LeaseId(LEASE)}, [ORDERS]), ({LeaseId(5)}, [])):
        assert select_skippable_locks(stored, [ORDERS[0]], listed, Policy(), 300.0) == left


def test_refreshes_are_spread_evenly_over_refresh_runs() -> None:
    locks = [(mutex_key(b"/l/%d" % number, LEASE + 5 * number), STATE) for number in range(500)]

    scanned = [500 - len(skipped(locks, turn=turn)) for turn in range(REFRESH_RUNS)]

    assert sum(scanned) == 500
    assert max(scanned) <= 2 * 500 // REFRESH_RUNS


def test_spot_check_samples_only_leases_that_must_have_been_renewed() -> None:
    locks = [(mutex_key(b"/l/%d" % number, LEASE + number), STATE) for number in range(50)]

    assert pick_spot_checks(locks, 2, 60.0 + CONFIRM_AFTER_S, seeded(1)) == []
    assert pick_spot_checks(locks, 3, 300.0, seeded(1)) == []
    assert len(set(pick_spot_checks(locks, 2, 300.0, seeded(1)))) == SPOT_CHECK_COUNT
    assert pick_spot_checks(locks, 2, 300.0, seeded(1)) != pick_spot_checks(
        locks, 2, 300.0, seeded(2)
    )


@given(
    ttl_s=st.integers(2, 120),
    renewals=st.lists(st.floats(0, 300), max_size=12),
    promotions=st.lists(st.floats(0, 300), max_size=3),
    looked_up_at=st.floats(0, 300),
    later_s=st.floats(0, 400),
)
def test_outliving_the_deadline_in_one_term_implies_a_renewal(
    ttl_s: int,
    renewals: list[float],
    promotions: list[float],
    looked_up_at: float,
    later_s: float,
) -> None:
    lease = SimulatedLease(ttl_s, 0.0, renewals=sorted(renewals), promotions=sorted(promotions))
    seen = lease.read(looked_up_at, asked_s=0.01, answered_s=0.01)
    now = looked_up_at + later_s
    again = lease.read(now, asked_s=0.01, answered_s=0.01)
    if isinstance(seen, LeaseSample) and isinstance(again, LeaseSample):
        state = STATE._replace(expires_by=infer_deadline(seen).latest, raft_term=seen.raft_term)
        if has_outlived_expiry(state, again.raft_term, now):
            assert lease.renewals_between(looked_up_at, now)


CHECK = Policy(is_alerting=True)


def cached_by(data: ScanData) -> dict[bytes, CachedVerdict]:
    """Return the verdicts that a check caches, by lock name."""
    cached = select_cacheable_locks(data, analyze(data).all_locks)
    return {key.rpartition(b"/")[0]: state for key, (_, state) in cached.items()}


def check_of(
    *keys: LockKey, held_since: float | None = None, policy: Policy = CHECK, **changes: object
) -> ScanData:
    """Return a check's scan data. A prior run saw the first key holding at `held_since`."""
    data = replace(scan_data_of([*keys], policy=policy), **changes)
    if held_since is None:
        return data
    held = KeySightings(
        first_answered_at=held_since, last_asked_at=0.0, held_first_answered_at=held_since
    )
    return replace(data, loaded_prior_runs=replace(data.prior_runs, holds={keys[0].hold: held}))


SLOW = a_lease_sample(at=0.1, lease_id=SCANNED, granted_ttl_s=9000, remaining_ttl_s=8999)
HOURS = Policy(is_alerting=True, overrides=Limits(max_ttl_s=9000.0, max_hold_s=9000.0))
LIMITED = ConfigTable(b"/l/q", Limits(max_hold_s=99.0, critical_hold_s=77.0))
WARNS_AT_S = 3570.0
"""The hour after which a suspect warns, less the slack for a check that comes early."""

RECORD = a_record(since_at=-9e5, longest_s=8.0)
RECORDS = {LockId(b"/l/q", Recipe.GO_MUTEX): RECORD}


@pytest.mark.parametrize(
    ("data", "verdict", "since", "until"),
    [
        (check_of(HOLDER), VerdictKind.SUSPECTED_LEAK, 0.0, 300.0),
        (
            check_of(HOLDER, policy=Policy(tables=(LIMITED,))),
            VerdictKind.UNDETERMINED,
            0.0,
            77.0,
        ),
        (
            check_of(HOLDER, held_since=-255.0),
            VerdictKind.SUSPECTED_LEAK,
            -255.0,
            WARNS_AT_S - 255.0,
        ),
        (
            check_of(
                HOLDER, held_since=-255.0, loaded_prior_runs=replace(NO_PRIOR_RUNS, records=RECORDS)
            ),
            VerdictKind.SUSPECTED_LEAK,
            -255.0,
            WARNS_AT_S - 255.0,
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
def test_verdict_is_cached_until_age_or_a_renewal_could_change_it(
    data: ScanData, verdict: VerdictKind, since: float, until: float
) -> None:
    last = data.samples[SCANNED][-1]
    assert isinstance(last, LeaseSample)
    assert cached_by(data) == {
        b"/l/q": CachedVerdict(
            kind=Kind.LOCK,
            verdict=verdict,
            held_since=since,
            not_before=-math.inf,
            valid_until=until,
            expires_by=math.ceil(infer_deadline(last).latest),
            raft_term=2,
        )
    }


@pytest.mark.parametrize("limit_s", [45.0, 300.0])
def test_new_hold_is_cached_until_its_maximum_age_reaches_the_limit(limit_s: float) -> None:
    acquired = KeyPut(seen_at=20.0, key=HOLDER)
    limits = Policy(is_alerting=True, overrides=Limits(max_hold_s=limit_s))
    (state,) = cached_by(scan_data_of([], [HOLDER], acquired, policy=limits)).values()

    assert (state.verdict, state.held_since, state.not_before) == (VerdictKind.HEALTHY, 20.0, 0.0)
    assert state.valid_until == limit_s


def a_new_hold(**changes: Any) -> ScanData:
    """Return a check that saw the lock being acquired, with `changes` applied to the samples."""
    acquired = KeyPut(seen_at=20.0, key=HOLDER)
    rows = [
        replace(original, **changes)
        for original in LEASE_SAMPLES
        if isinstance(original, LeaseSample)
    ]
    return replace(scan_data_of([], [HOLDER], acquired, policy=CHECK), samples={SCANNED: rows})


GONE = LeaseNotFound(lease_id=SCANNED, asked_at=44.0, answered_at=44.0, raft_term=2)


@pytest.mark.parametrize(
    "data",
    [
        check_of(HOLDER, mutex_key(b"/l/q", 77, 30)),
        check_of(HOLDER, mutex_key(b"/l/r", SCANNED, 30)),
        check_of(replace(HOLDER, key=b"/l/rw/read/1000000000000000001")),
        check_of(HOLDER, samples={}),
        check_of(HOLDER, samples={SCANNED: LEASE_SAMPLES[:1]}),
        check_of(HOLDER, policy=Policy(overrides=Limits(max_hold_s=45.0))),
        check_of(HOLDER, policy=Policy(is_alerting=True, overrides=Limits(max_ttl_s=59.0))),
        check_of(HOLDER, policy=Policy(is_alerting=True, overrides=Limits(max_stall_s=9.0))),
        check_of(HOLDER, policy=Policy(is_alerting=True, overrides=Limits(kind=Kind.UNKNOWN))),
        check_of(
            HOLDER, held_since=-5e4, loaded_prior_runs=replace(NO_PRIOR_RUNS, records=RECORDS)
        ),
        a_new_hold(attached_keys=(HOLDER.key, b"/x")),
        a_new_hold(remaining_ttl_s=FOREVER_TTL_S),
        replace(a_new_hold(), samples={SCANNED: [*LEASE_SAMPLES, GONE]}),
        check_of(mutex_key(b"/l/q/in", 5, 1), HOLDER),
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
def test_verdict_is_not_cached_if_it_depends_on_more_than_age(data: ScanData) -> None:
    assert cached_by(data) == {}


def test_cached_locks_are_summarized_by_kind_and_verdict() -> None:
    """An election becomes healthy once its leader's lease is known to have been renewed."""
    waits = STATE._replace(kind=Kind.ELECTION, verdict=VerdictKind.UNDETERMINED, held_since=50.0)
    younger = STATE._replace(held_since=100.0, not_before=20.0)
    older = STATE._replace(held_since=90.0, not_before=30.0)
    locks = [
        (mutex_key(b"/l/%d" % number), state)
        for number, state in enumerate((younger, younger, older, waits))
    ]

    def summed(term: int) -> list[tuple[object, ...]]:
        return [
            (
                group.kind,
                group.verdict,
                group.lock_count,
                group.oldest.name,
                group.oldest_s,
                group.longest_s,
            )
            for group in summarize_cached_locks(b"/l/", locks, Policy(), term, 300.0)
        ]

    lock = (Kind.LOCK, VerdictKind.HEALTHY, 3, b"/l/2", 210.0, 280.0)
    election = (1, b"/l/3", 250.0, math.inf)
    assert summed(2) == [lock, (Kind.ELECTION, VerdictKind.HEALTHY, *election)]
    assert summed(3) == [lock, (Kind.ELECTION, VerdictKind.UNDETERMINED, *election)]
