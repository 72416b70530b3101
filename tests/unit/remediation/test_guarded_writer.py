"""A write whose outcome is unclear never counts as applied, and so never leads to a revoke."""

import pytest

from lockdoctor.core.interfaces import MAX_KEYS_PER_WRITE
from lockdoctor.core.locks.actions import Action, Result, WriteOutcome
from lockdoctor.errors import ClusterUnreachableError, WrongClusterError
from lockdoctor.remediation.plan.model import Selection
from tests.support.eventually import run
from tests.support.factories.remediation import RemediationFixture, key_of, only_result


@pytest.fixture
def fixture():
    return RemediationFixture()


def test_delete_that_another_cluster_reads_back_is_unknown_and_the_lease_stays(fixture):
    lease = fixture.leak()
    plan = run(fixture.plan())
    fixture.key_writer.swallowed.add("delete")

    def answer_from_elsewhere(step):
        if step == "delete":
            fixture.cluster.unreachable = WrongClusterError("another cluster")

    fixture.key_writer.before = answer_from_elsewhere

    assert only_result(run(fixture.treat(plan))).result is Result.UNKNOWN
    assert fixture.leases == {lease}


@pytest.mark.parametrize("answer", [it for it in WriteOutcome if it.needs_verification])
def test_failed_move_of_a_key_that_its_client_rewrites_is_unknown(fixture, answer):
    lease = fixture.leak()
    plan = run(fixture.plan(Selection(action=Action.QUARANTINE)))
    fixture.key_writer.swallowed.add("move")
    fixture.key_writer.answer = answer
    fixture.key_writer.before = lambda step: step == "move" and fixture.lock(lease)

    result = only_result(run(fixture.treat(plan)))

    assert (result.result, result.undo_until) == (Result.UNKNOWN, None)


@pytest.mark.parametrize("is_lease_denied", [False, True])
def test_lease_that_cannot_be_read_after_an_unlock_is_not_revoked(fixture, is_lease_denied):
    lease = fixture.leak()
    plan = run(fixture.plan())

    def unlock_and_fail(step):
        if step == "delete":
            fixture.cluster.delete(key_of(lease))
        elif key_of(lease) not in fixture.keys and is_lease_denied:
            fixture.cluster.denied_leases.add(lease)
        elif key_of(lease) not in fixture.keys:
            fixture.cluster.unreachable = ClusterUnreachableError("etcd does not respond")

    fixture.key_writer.before = unlock_and_fail

    result = only_result(run(fixture.treat(plan)))

    assert (result.result, bool(result.failure), fixture.leases) == (Result.FAILED, True, {lease})


@pytest.mark.parametrize("gains_key", [False, True])
def test_keys_of_every_batch_count_as_deleted(fixture, gains_key):
    lease = fixture.session()
    keys = {fixture.lock(lease, b"/l/%d" % n).key for n in range(MAX_KEYS_PER_WRITE + 1)}
    plan = run(fixture.plan(max_keys=len(keys)))
    fixture.key_writer.before = lambda step: (
        gains_key and step == "delete" and fixture.cluster.put(b"/config", b"new", lease)
    )

    result = only_result(run(fixture.treat(plan)))

    (entry,) = fixture.journal.entries()
    assert result.result is (Result.PARTLY if gains_key else Result.DONE)
    assert fixture.leases == ({lease} if gains_key else set())
    assert set(entry.outcome.deleted or ()) == (keys if gains_key else set())
