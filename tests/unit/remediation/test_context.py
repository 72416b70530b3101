"""The reads around a write: they detect another cluster, an election, or a late result."""

import asyncio

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Result
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import WrongClusterError
from lockdoctor.remediation.context import require_cluster
from lockdoctor.remediation.plan.model import RevokePlan, Selection
from lockdoctor.remediation.plan.refusals import LeaderChangedSince
from lockdoctor.remediation.planner import plan_revocation
from tests.support.eventually import run
from tests.support.factories.remediation import RemediationFixture, only_result
from tests.support.factories.reports import a_session, an_intent
from tests.support.remediation.lock_reports import hold_mutex, report_for

HERE, ELSEWHERE = ("etcd-a:2379",), ("etcd-b:2379",)


@pytest.fixture
def fixture() -> RemediationFixture:
    return RemediationFixture()


def check(fixture: RemediationFixture, key: LockKey, endpoints=ELSEWHERE) -> bool:
    """Return whether the fake cluster is accepted for a journal entry that recorded this key."""
    try:
        entry = an_intent(keys=(key,), endpoints=endpoints)
        run(require_cluster(replace(fixture.context, endpoints=HERE), entry))
    except WrongClusterError:
        return False
    return True


def plan_one(fixture: RemediationFixture, *, is_keyless: bool = False) -> RevokePlan:
    report = report_for(fixture, hold_mutex(fixture), sessions=(a_session(fixture.session()),))
    selection = Selection(sessions=is_keyless, force=True)
    return run(plan_revocation(fixture.context, report, selection))


@pytest.mark.parametrize("endpoints", [HERE, ELSEWHERE, ()])
@pytest.mark.parametrize("change", [{}, {"key": b"/other"}, {"lease_id": 7}, {"mod_revision": 99}])
def test_other_address_with_the_same_cluster_id_must_have_had_the_key(fixture, change, endpoints):
    key = fixture.lock(fixture.session())

    assert check(fixture, replace(key, **change), endpoints) == (
        not change or endpoints != ELSEWHERE
    )


@pytest.mark.parametrize(
    ("longer_names", "is_compacted", "is_accepted"),
    [(40, False, False), (60, False, True), (1, True, True)],
)
def test_twin_is_accepted_only_if_the_old_revision_cannot_be_read_whole(
    fixture, longer_names, is_compacted, is_accepted
):
    for number in range(longer_names):
        last = fixture.cluster.put(b"/job%d" % number)
    if is_compacted:
        fixture.cluster.put(b"/later")
        fixture.cluster.compact()

    assert check(fixture, replace(last, key=b"/job")) == is_accepted


def test_plan_is_executed_only_on_its_own_cluster(fixture):
    plan = plan_one(fixture)

    with pytest.raises(WrongClusterError):
        run(fixture.treat(replace(plan, cluster_id=0xC2)))
    assert fixture.key_writer.steps == []
    assert only_result(run(fixture.treat(plan))).result is Result.DONE


@pytest.mark.parametrize(("late_s", "result"), [(10.0, Result.DONE), (20.0, Result.UNKNOWN)])
def test_lease_is_revoked_only_if_an_unanswered_delete_shows_up_in_time(fixture, late_s, result):
    plan = plan_one(fixture)
    fixture.key_writer.late = {"delete": late_s}

    assert only_result(run(fixture.treat(plan))).result is result
    assert ("revoke" in fixture.key_writer.steps) is (result is Result.DONE)


def test_election_since_the_plan_refuses_a_keyless_lease(fixture):
    plan = plan_one(fixture, is_keyless=True)
    fixture.cluster.change_leader()

    assert only_result(run(fixture.treat(plan))).changed == (LeaderChangedSince(2, 3),)
    assert fixture.key_writer.steps == []


def test_election_between_the_reads_of_a_target_refuses_it(fixture):
    plan = plan_one(fixture)
    fixture.key_writer.before = lambda _: fixture.cluster.change_leader()

    assert only_result(run(fixture.treat(plan))).changed == (LeaderChangedSince(2, 3),)
    assert fixture.key_writer.steps == []


def test_cancellation_without_a_stop_request_reaches_the_caller(fixture):
    """If it were swallowed, `check --treat` would go on to the next lock."""
    plan = plan_one(fixture)

    async def cancel(*_):
        raise asyncio.CancelledError

    fixture.key_writer.key = cancel
    with pytest.raises(asyncio.CancelledError):
        run(fixture.treat(plan))
