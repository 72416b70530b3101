"""Which targets are selected from a report, by name, age and number, and which are refused."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.inference.holds import HoldAge
from lockdoctor.locks.actions import CORRUPT, NOSPACE, Action, ClusterAlarm
from lockdoctor.locks.leases import NO_LEASE, LeaseId
from lockdoctor.locks.locks import Kind, Lock, Recipe
from lockdoctor.locks.recipes.registry import built_in
from lockdoctor.model.verdict import Accepted, Confidence, VerdictKind
from lockdoctor.remediation.plan.approval import FreshSamples, approve
from lockdoctor.remediation.plan.model import Refusal, Selection, Target
from lockdoctor.remediation.plan.refusals import (
    AlarmForbids,
    NotFound,
    NothingToRelease,
    NotJudged,
    OutsideKeys,
    ProductKeys,
    RefusalReason,
    TooManyKeys,
    TooYoung,
    UnjudgedKeys,
)
from lockdoctor.remediation.plan.selection import Candidate, select
from tests.support.factories.reports import (
    HOLDER,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
    an_observation,
)
from tests.unit.remediation.plan.test_plan import planned, reasons, the_candidate


def two_leaks() -> Report:
    """Two leaked locks; the one that was taken last was held for 45 s."""
    reports = []
    for name, lease, age_s in ((b"/my-lock/new", 2, 45.0), (b"/my-lock/old", 1, 90.0)):
        key = a_key(lock=name, lease_id=lease, create_revision=lease)
        lock = a_lock(name, holder=key)
        reports.append(a_lock_report(lock, a_verdict(lock=lock), age=HoldAge(at_least_s=age_s)))
    return a_report(*reports)


def test_the_oldest_holds_come_first_and_the_rest_is_counted() -> None:
    """Those beyond the maximum are left to a next run."""
    found = select(two_leaks(), Selection(most=1))

    assert [each.lease_id for each in found.candidates] == [1]
    assert (found.beyond_most, found.too_young, found.refused) == (1, 0, [])


@pytest.mark.parametrize(("min_held_s", "selected"), [(45.0, [1, 2]), (45.1, [1]), (90.1, [])])
def test_a_hold_must_be_proven_to_last_for_the_requested_time(
    min_held_s: float, selected: list[int]
) -> None:
    """The others are counted; those that were named are refused with their age."""
    report = two_leaks()
    found = select(report, Selection(min_held_s=min_held_s))
    named = select(report, Selection(min_held_s=min_held_s, leases=(LeaseId(1), LeaseId(2))))

    assert [each.lease_id for each in found.candidates] == selected
    assert found.too_young == 2 - len(selected)
    assert [each.lease_id for each in named.candidates] == selected
    ages = ((1, b"/my-lock/old", 90.0), (2, b"/my-lock/new", 45.0))
    assert named.refused == [
        Refusal(
            lease_id=LeaseId(lease),
            lock=lock,
            key=lock + b"/%d" % lease,
            reasons=(TooYoung(age_s, min_held_s),),
        )
        for lease, lock, age_s in ages
        if lease not in selected
    ]


def test_a_name_is_that_of_a_key_or_of_a_lock() -> None:
    """A lock's name means its holder; a name of neither is refused."""
    report, waiter = a_report(a_lock_report(a_lock(waiters=1))), a_lock(waiters=1).waiters[0]
    for name, key in ((b"/my-lock/orders", a_key().key), (waiter.key, waiter.key)):
        (candidate,) = select(report, Selection(names=(name,))).candidates
        assert [each.key.key for each in candidate.contenders] == [key]
    for unknown in (Selection(names=(b"/my-lock/x",)), Selection(keys=(b"/my-lock/x",))):
        found = select(report, unknown)
        (refusal,) = found.refused
        assert (refusal.lease_id, refusal.key) == (NO_LEASE, b"/my-lock/x")
        assert refusal.reasons == (NotFound(None),)
        assert found.candidates == []


def test_keys_on_one_lease_are_one_target() -> None:
    """Keys without a lease are one each."""
    reports = []
    for number, lease in enumerate((7, NO_LEASE, 7, NO_LEASE)):
        name = b"/my-lock/%d" % number
        lock = a_lock(name, holder=a_key(lock=name, lease_id=lease, create_revision=number))
        reports.append(a_lock_report(lock, a_verdict(lock=lock)))
    found = select(a_report(*reports), Selection())

    assert [[each.report.lock.name[-1:] for each in c.contenders] for c in found.candidates] == [
        [b"0", b"2"],
        [b"1"],
        [b"3"],
    ]


def some_sessions() -> Report:
    """A leaked lock, and leases without keys: likely leaked, possibly, accepted, and idle."""
    leak = replace(a_verdict(VerdictKind.LEAKED_SESSION), lock=None, key=None)
    return a_report(
        a_lock_report(),
        sessions=(
            a_session(1, VerdictKind.UNDETERMINED),
            *(a_session(lease) for lease in range(2, 6)),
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
        (Selection(sessions=True, even_if_healthy=True), [1, 2, 3, 4, 5]),
        (Selection(sessions=True, whole_prefix=True), [HOLDER, 1, 2]),
        (Selection(leases=(LeaseId(5), LeaseId(3))), [3, 5]),
        (Selection(leases=(LeaseId(5),), sessions=True), [1, 2, 5]),
    ],
)
def test_sessions_are_selected_only_where_they_are_asked_for(
    selection: Selection, leases: list[int]
) -> None:
    """By default those that likely leak; a pool's are safe unless that is overridden."""
    found = select(some_sessions(), selection)

    assert [each.lease_id for each in found.candidates] == leases
    assert found.refused == []


def test_a_session_without_keys_can_only_be_revoked() -> None:
    """There is no key to release."""
    found = select(some_sessions(), Selection(sessions=True, action=Action.RELEASE))

    assert found.candidates == []
    assert [(each.lease_id, each.reasons) for each in found.refused] == [
        (1, (NothingToRelease(),)),
        (2, (NothingToRelease(),)),
    ]


def test_a_session_is_revoked_only_if_it_leaks_and_has_no_key_by_now() -> None:
    """It may have taken a lock since the scan."""

    def approved(lease: int, *keys: bytes, **given: bool) -> Target | Refusal:
        selection = Selection(leases=(LeaseId(lease),), **given)  # type: ignore[arg-type]
        (candidate,) = select(some_sessions(), selection).candidates
        seen = an_observation(lease_id=lease, attached_keys=keys)
        return planned(candidate, selection, lease=seen)

    assert isinstance(approved(1), Target)
    assert reasons(approved(1, b"/x", b"/y")) == (NotFound(2),)
    assert reasons(approved(5)) == (NotJudged(VerdictKind.IDLE_SESSION),)
    assert isinstance(approved(5, even_if_healthy=True), Target)


@pytest.mark.parametrize(
    ("others", "reason", "override"),
    [
        ([b"/x", b"/y"], OutsideKeys(2, b"/x"), Selection(outside_keys=True)),
        ([b"/my-lock/x"], UnjudgedKeys(1, b"/my-lock/x"), Selection(even_if_healthy=True)),
        ([b"/my-lock/x"], UnjudgedKeys(1, b"/my-lock/x"), Selection(whole_prefix=True)),
        (
            [b"/x/%02d" % n for n in range(10)],
            TooManyKeys(11, 10),
            Selection(outside_keys=True, most_keys=11),
        ),
    ],
)
def test_a_revocation_deletes_no_other_key_without_an_override(
    others: list[bytes], reason: RefusalReason, override: Selection
) -> None:
    """Each override allows one thing."""
    candidate = the_candidate(a_lock_report())
    keys = (*(a_key(other) for other in others), a_key())
    strict = replace(override, most_keys=10) if override.most_keys > 10 else Selection()

    assert reasons(planned(candidate, strict, keys=keys)) == (reason,)
    target = planned(candidate, override, keys=keys)
    assert isinstance(target, Target)
    assert [key.key for key in target.others] == others
    assert target.outside == tuple(key for key in others if not key.startswith(b"/my-lock/"))
    assert isinstance(planned(candidate, Selection(action=Action.RELEASE), keys=keys), Target)


@pytest.mark.parametrize("action", [Action.REVOKE, Action.RELEASE, Action.QUARANTINE])
@pytest.mark.parametrize("alarm", [CORRUPT, NOSPACE, None])
def test_an_alarm_forbids_what_etcd_would_refuse(alarm: str | None, action: Action) -> None:
    """Without space a key can be deleted but not written; with corrupt data neither."""
    candidate: Candidate = the_candidate(a_lock_report())
    samples = FreshSamples(
        lease=an_observation(attached_keys=(a_key().key,)),
        keys={a_key().key: a_key()},
        alarms=(ClusterAlarm(alarm, 1),) if alarm else (),
    )
    found = approve(candidate, samples, Selection(action=action), (b"/my-lock/",), built_in())

    if alarm == CORRUPT or (alarm == NOSPACE and action is Action.QUARANTINE):
        assert reasons(found) == (AlarmForbids(alarm),)
    else:
        assert isinstance(found, Target)


def a_leader(name: bytes = b"/service/pg/leader", **fields: Any) -> Lock:
    """The key in which a known product keeps its leader."""
    key = a_key(name, value=b"pg1", **fields)
    return a_lock(name, holder=key, recipe=Recipe.PATRONI, kind=Kind.ELECTION, has_fixed_kind=True)


def test_a_prefix_selects_no_leader_of_a_known_product() -> None:
    """Neither by a verdict nor by --whole-prefix; one refusal counts them."""
    stuck = a_leader(lease_id=NO_LEASE)
    eternal = a_verdict(VerdictKind.ETERNAL_LOCK, lock=stuck, leases=())
    healthy = a_leader(b"/service/shop/leader", lease_id=9)
    report = a_report(
        a_lock_report(stuck, eternal),
        a_lock_report(healthy, a_verdict(VerdictKind.HEALTHY, lock=healthy)),
        a_lock_report(),
    )
    whole = select(report, Selection(whole_prefix=True))
    named = Selection(keys=(stuck.name,), verdicts=frozenset({VerdictKind.ETERNAL_LOCK}))

    judged = select(report, replace(named, keys=()))
    assert judged.candidates == []
    assert [each.reasons for each in judged.refused] == [(ProductKeys(1, stuck.name),)]
    assert [each.lease_id for each in whole.candidates] == [HOLDER]
    assert [each.reasons for each in whole.refused] == [(ProductKeys(2, stuck.name),)]
    assert [each.lease_id for each in select(report, named).candidates] == [NO_LEASE]
