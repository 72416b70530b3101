"""Each fact that protects a key reaches the write policy, and only for the key that it is about."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.locks.locks import Kind, Seniority
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import CyclePart
from lockdoctor.core.write_policy.queued_key import QueuedKey
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_verdict

WAITER = a_key(lease_id=0xB1, create_revision=11)
LOCK = replace(a_lock(), waiters=(WAITER,))
LEAKED, DEADLOCK = a_verdict(), a_verdict(VerdictKind.DEADLOCK)
CYCLE = CyclePart(locks={LOCK.name: b"/my-lock/"})
WAIT = HolderWaits(b"/my-lock/stock")


def gather(verdict=LEAKED, *, key=None, lock=LOCK, **fields):
    report = replace(a_lock_report(lock, verdict), **fields)
    return QueuedKey(report=report, key=key or lock.holder).gather_facts(verdict)


@pytest.mark.parametrize(
    ("fact", "fields"),
    [
        ("is_in_cycle", {"cycle": CYCLE}),
        ("is_wait_mutual", {"waits_for": WAIT, "is_wait_mutual": True}),
    ],
)
def test_wait_protects_the_holder_and_not_its_waiter(fact, fields):
    assert getattr(gather(**fields), fact)
    assert not getattr(gather(**fields, key=WAITER), fact)
    assert not getattr(gather(), fact)


def test_dropped_session_of_the_holder_says_nothing_about_a_waiter():
    dropped = {"session_state": SessionState.DROPPED}

    assert gather(**dropped).session_state is SessionState.DROPPED
    assert gather(**dropped, key=WAITER).session_state is SessionState.NOT_KNOWN


@pytest.mark.parametrize(
    ("fact", "fields"),
    [
        ("is_election", {"lock": replace(LOCK, kind=Kind.ELECTION)}),
        ("may_be_waiter", {"lock": replace(LOCK, seniority=Seniority.LATER)}),
        (
            "is_shared_in_source",
            {"verdict": a_verdict(evidence=(SharedSession("a.go", 30, "reserve"),))},
        ),
    ],
)
def test_fact_about_the_lock_is_passed_on(fact, fields):
    assert (getattr(gather(**fields), fact), getattr(gather(), fact)) == (True, False)


@pytest.mark.parametrize(
    ("verdict", "is_declared", "limit_s"),
    [(DEADLOCK, True, 60.0), (DEADLOCK, False, None), (LEAKED, True, None)],
)
def test_only_a_deadlocked_job_within_its_own_limit_awaits_that_limit(
    verdict, is_declared, limit_s
):
    cycle = replace(CYCLE, is_within_own_limit=is_declared)

    assert gather(verdict, cycle=cycle, max_hold_s=60.0).pending_limit_s == limit_s


@pytest.mark.parametrize(
    ("kind", "is_listed", "is_proven"),
    [
        (VerdictKind.DEADLOCK, True, True),
        (VerdictKind.DEADLOCK, False, False),
        (VerdictKind.LEAKED_LOCK, False, True),
    ],
)
def test_deadlock_is_proven_only_for_the_sessions_that_it_lists(kind, is_listed, is_proven):
    leases = (LOCK.holder.lease_id,) if is_listed else (WAITER.lease_id,)

    assert gather(replace(a_verdict(kind), leases=leases)).is_proven is is_proven


@pytest.mark.parametrize("is_own", [True, False])
def test_master_is_no_leader_if_the_lock_has_short_holds_of_its_own(is_own):
    lock, holds = a_lock(b"/my-lock/master"), ShortHolds(holds=5, median_s=0.4, is_own=is_own)

    assert gather(lock=lock, short_holds=holds).is_named_like_leader is not is_own
