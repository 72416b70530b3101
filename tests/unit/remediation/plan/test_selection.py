"""Selecting targets from a report by name, age and count, and the reasons for refusals."""

from datetime import date
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import CORRUPT, NOSPACE, ClusterAlarm
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, Recipe
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.verdict import Accepted, Confidence, VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import (
    AlarmForbids,
    NotFlagged,
    NothingToRelease,
    OutsideKeys,
    ProductKeys,
    RefusalReason,
    TooManyKeys,
    TooYoung,
    UnselectedKeys,
)
from lockdoctor.remediation.plan.approval import FreshSamples, approve_candidate
from lockdoctor.remediation.plan.candidates import Candidate
from lockdoctor.remediation.plan.model import Refusal, Selection, Target
from lockdoctor.remediation.plan.refusals import NotFound
from lockdoctor.remediation.plan.selection import select_candidates
from tests.support.factories.reports import (
    HOLDER,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
)
from tests.support.remediation.planning import planned, reasons, the_candidate


def two_leaks() -> Report:
    """Return a report with two leaked locks, held for 45s and 90s."""
    reports = []
    for name, lease, age_s in ((b"/my-lock/new", 2, 45.0), (b"/my-lock/old", 1, 90.0)):
        key = a_key(lock=name, lease_id=lease, create_revision=lease)
        lock = a_lock(name, holder=key)
        reports.append(a_lock_report(lock, a_verdict(lock=lock), age=HoldAge(at_least_s=age_s)))
    return a_report(*reports)


def test_oldest_holds_are_selected_first() -> None:
    result = select_candidates(two_leaks(), Selection())

    assert [candidate.lease_id for candidate in result.candidates] == [1, 2]
    assert (result.too_young, result.refused) == (0, [])


@pytest.mark.parametrize(("min_held_s", "selected"), [(45.0, [1, 2]), (45.1, [1]), (90.1, [])])
def test_holds_under_min_held_are_counted_or_refused_if_named(
    min_held_s: float, selected: list[int]
) -> None:
    report = two_leaks()
    result = select_candidates(report, Selection(min_held_s=min_held_s))
    named = select_candidates(
        report, Selection(min_held_s=min_held_s, leases=(LeaseId(1), LeaseId(2)))
    )

    assert [candidate.lease_id for candidate in result.candidates] == selected
    assert result.too_young == 2 - len(selected)
    assert [candidate.lease_id for candidate in named.candidates] == selected
    ages = ((1, b"/my-lock/old", 90.0), (2, b"/my-lock/new", 45.0))
    assert named.refused == [
        Refusal(
            lease_id=LeaseId(lease),
            lock=lock,
            key=lock + b"/%d" % lease,
            reasons=(TooYoung(age_s, min_held_s),),
            is_sole_holder=True,
        )
        for lease, lock, age_s in ages
        if lease not in selected
    ]


def test_name_selects_a_key_or_a_locks_holder_or_is_refused() -> None:
    report, waiter = a_report(a_lock_report(a_lock(waiters=1))), a_lock(waiters=1).waiters[0]
    for name, key in ((b"/my-lock/orders", a_key().key), (waiter.key, waiter.key)):
        (candidate,) = select_candidates(report, Selection(names=(name,))).candidates
        assert [contender.facts.key for contender in candidate.contenders] == [key]
    for unknown in (Selection(names=(b"/my-lock/x",)), Selection(keys=(b"/my-lock/x",))):
        result = select_candidates(report, unknown)
        (refusal,) = result.refused
        assert (refusal.lease_id, refusal.key) == (NO_LEASE, b"/my-lock/x")
        assert refusal.reasons == (NotFound(None),)
        assert result.candidates == []


def test_keys_on_one_lease_are_one_target() -> None:
    reports = []
    for number, lease in enumerate((7, NO_LEASE, 7, NO_LEASE)):
        name = b"/my-lock/%d" % number
        lock = a_lock(name, holder=a_key(lock=name, lease_id=lease, create_revision=number))
        reports.append(a_lock_report(lock, a_verdict(lock=lock)))
    result = select_candidates(a_report(*reports), Selection())

    assert [
        [contender.facts.lock[-1:] for contender in c.contenders] for c in result.candidates
    ] == [
        [b"0", b"2"],
        [b"1"],
        [b"3"],
    ]


def some_sessions() -> Report:
    """
    Return a report with a leaked lock and keyless leases in several states.

    Leases 1 and 2 are likely leaked, 3 is possibly leaked, 4 is accepted and 5 is idle.
    """
    leak = replace(a_verdict(VerdictKind.LEAKED_SESSION), lock=None, key=None)
    leak = leak.with_evidence(SessionsIdle(3, 700.9, 600.0))
    return a_report(
        a_lock_report(),
        sessions=(
            replace(a_session(1, VerdictKind.UNDETERMINED), is_abandoned=True),
            *(replace(a_session(lease), is_abandoned=lease < 5) for lease in range(2, 6)),
        ),
        session_verdicts=(
            replace(leak, confidence=Confidence.LIKELY, leases=(LeaseId(2), LeaseId(1))),
            replace(leak, confidence=Confidence.POSSIBLE, leases=(LeaseId(3),)),
            replace(leak, accepted=Accepted(date(2027, 1, 1), "known"), leases=(LeaseId(4),)),
        ),
    )


@pytest.mark.parametrize(
    ("selection", "leases"),
    [
        (Selection(), [HOLDER]),
        (Selection(sessions=True), [1, 2]),
        (Selection(sessions=True, force=True), [1, 2, 3, 4, 5]),
        (Selection(sessions=True, whole_prefix=True), [HOLDER, 1, 2]),
        (Selection(leases=(LeaseId(5), LeaseId(3))), [3, 5]),
        (Selection(leases=(LeaseId(5),), sessions=True), [1, 2, 5]),
    ],
)
def test_sessions_are_selected_only_on_request(selection: Selection, leases: list[int]) -> None:
    result = select_candidates(some_sessions(), selection)

    assert [candidate.lease_id for candidate in result.candidates] == leases
    assert result.refused == []


def test_keyless_lease_cannot_be_released() -> None:
    selection = Selection(sessions=True, action=Action.RELEASE)
    candidates = select_candidates(some_sessions(), selection).candidates

    assert [reasons(planned(lease, selection)) for lease in candidates] == [
        (NothingToRelease(),)
    ] * 2


def test_session_is_revoked_only_if_leaked_and_still_keyless() -> None:
    """The session may have acquired a lock since the scan."""

    def approved(lease: int, *keys: bytes, **flags: bool) -> Target | Refusal:
        selection = Selection(leases=(LeaseId(lease),), **flags)  # type: ignore[arg-type]
        (candidate,) = select_candidates(some_sessions(), selection).candidates
        sample = a_lease_sample(lease_id=lease, attached_keys=keys)
        return planned(candidate, selection, lease=sample)

    assert isinstance(approved(1), Target)
    assert reasons(approved(1, b"/x", b"/y")) == (NotFound(2),)
    assert reasons(approved(5)) == (NotFlagged(VerdictKind.IDLE_SESSION),)
    assert isinstance(approved(5, force=True), Target)


@pytest.mark.parametrize(
    ("others", "reason", "override"),
    [
        ([b"/x", b"/y"], OutsideKeys(2, b"/x"), Selection(outside_keys=True)),
        ([b"/my-lock/x"], UnselectedKeys(1, b"/my-lock/x"), Selection(force=True)),
        ([b"/my-lock/x"], UnselectedKeys(1, b"/my-lock/x"), Selection(whole_prefix=True)),
        (
            [b"/x/%02d" % n for n in range(10)],
            TooManyKeys(11, 10),
            Selection(outside_keys=True, max_keys=11),
        ),
    ],
)
def test_revoke_needs_an_override_to_delete_other_keys(
    others: list[bytes], reason: RefusalReason, override: Selection
) -> None:
    candidate = the_candidate(a_lock_report())
    keys = (*(a_key(other) for other in others), a_key())
    override = replace(override, action=Action.REVOKE)
    strict = (
        replace(override, max_keys=10)
        if override.max_keys > 10
        else Selection(action=Action.REVOKE)
    )

    assert reasons(planned(candidate, strict, keys=keys)) == (reason,)
    target = planned(candidate, override, keys=keys)
    assert isinstance(target, Target)
    assert [key.key for key in target.others] == others
    assert target.outside == tuple(key for key in others if not key.startswith(b"/my-lock/"))
    assert isinstance(planned(candidate, Selection(action=Action.RELEASE), keys=keys), Target)


@pytest.mark.parametrize("action", [Action.REVOKE, Action.RELEASE, Action.QUARANTINE])
@pytest.mark.parametrize("alarm", [CORRUPT, NOSPACE, None])
def test_alarm_refuses_actions_that_etcd_would_reject(alarm: str | None, action: Action) -> None:
    """Under NOSPACE etcd accepts deletes but not puts. Under CORRUPT it accepts neither."""
    candidate: Candidate = the_candidate(a_lock_report())
    samples = FreshSamples(
        lease=a_lease_sample(attached_keys=(a_key().key,)),
        keys={a_key().key: a_key()},
        alarms=(ClusterAlarm(alarm, 1),) if alarm else (),
    )
    outcome = approve_candidate(
        candidate, samples, Selection(action=action), (b"/my-lock/",), load_built_in_recipes()
    )

    if alarm == CORRUPT or (alarm == NOSPACE and action is Action.QUARANTINE):
        assert reasons(outcome) == (AlarmForbids(alarm),)
    else:
        assert isinstance(outcome, Target)


def a_leader(name: bytes = b"/service/pg/leader", **fields: Any) -> Lock:
    """Return a Patroni leader key."""
    key = a_key(name, value=b"pg1", **fields)
    return a_lock(
        name, holder=key, recipe=Recipe("patroni"), kind=Kind.ELECTION, has_fixed_kind=True
    )


def test_prefix_never_selects_leader_keys_of_known_products() -> None:
    stuck = a_leader(lease_id=NO_LEASE)
    eternal = a_verdict(VerdictKind.ETERNAL_LOCK, lock=stuck, leases=())
    healthy = a_leader(b"/service/shop/leader", lease_id=9)
    report = a_report(
        a_lock_report(stuck, eternal),
        a_lock_report(healthy, a_verdict(VerdictKind.HEALTHY, lock=healthy)),
        a_lock_report(),
    )
    whole = select_candidates(report, Selection(whole_prefix=True))
    named = Selection(keys=(stuck.name,), verdicts=frozenset({VerdictKind.ETERNAL_LOCK}))

    by_verdict = select_candidates(report, replace(named, keys=()))
    assert by_verdict.candidates == []
    assert [refusal.reasons for refusal in by_verdict.refused] == [(ProductKeys(1, stuck.name),)]
    assert [candidate.lease_id for candidate in whole.candidates] == [HOLDER]
    assert [refusal.reasons for refusal in whole.refused] == [(ProductKeys(2, stuck.name),)]
    assert [candidate.lease_id for candidate in select_candidates(report, named).candidates] == [
        NO_LEASE
    ]
