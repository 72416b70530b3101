"""`journal restore` on a fake cluster, with lost responses and racing clients."""

import asyncio
import math
from collections.abc import Callable
from typing import Any

import pytest

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import AccessDeniedError, JournalError, WrongClusterError
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.model import ActionResult, RestorePlan, RestoreSkipReason
from lockdoctor.remediation.restore import execute_restore, plan_restore
from tests.support.factories.remediation import OPERATOR, RemediationFixture
from tests.support.factories.reports import a_key, an_intent, an_outcome

KEYS = tuple(a_key(b"/key/%d" % n, value=b"value \xff %d" % n) for n in range(3))
ENTRY = Entry(an_intent("e0", keys=KEYS), an_outcome("e0"))


class _Bench:
    """An empty fake cluster, with the journal and context that a restore needs."""

    def __init__(self, lines: float = math.inf) -> None:
        fixture = RemediationFixture()
        fixture.journal.room = lines
        self.cluster, self.key_writer, self.journal = (
            fixture.cluster,
            fixture.key_writer,
            fixture.journal,
        )
        self.context, self.stop = fixture.context, fixture.stop

    def plan(self, ttl_s: int | None = None, entry: Entry = ENTRY) -> RestorePlan:
        return asyncio.run(plan_restore(self.context, entry, (), ttl_s))

    def restore(self, plan: RestorePlan) -> ActionResult[RestorePlan]:
        return asyncio.run(execute_restore(self.context, plan, self.stop))

    def once(self, step: str, number: int, action: Callable[[], object]) -> None:
        """Run `action` just before the given occurrence of `step` reaches etcd."""
        seen = []

        def before(current_step: str) -> None:
            seen.append(current_step)
            if seen.count(step) == number:
                seen.append("done")
                action()

        self.key_writer.before = before

    @property
    def keys(self) -> dict[bytes, tuple[bytes, Any]]:
        return {key: (stored.value, stored.lease_id) for key, stored in self.cluster._keys.items()}


@pytest.fixture
def bench() -> _Bench:
    return _Bench()


def restored_keys(restored: ActionResult[RestorePlan]) -> tuple[LockKey, ...]:
    skipped = {skipped_key.key for skipped_key in restored.skipped}
    return tuple(key for key in restored.target.keys if key not in skipped)


def test_deleted_keys_are_restored_with_values_and_journaled(bench: _Bench) -> None:
    restored = bench.restore(bench.plan())

    assert bench.keys == {key.key: (key.value, NO_LEASE) for key in KEYS}
    assert (restored.result, restored_keys(restored), restored.skipped) == (Result.DONE, KEYS, ())
    (entry,) = bench.journal.entries()
    assert (entry.intent.action, entry.intent.of) == (Action.RESTORE, "e0")
    assert (entry.intent.who, entry.intent.keys) == (OPERATOR, KEYS)
    assert entry.result is Result.DONE
    assert entry.outcome is not None
    assert entry.outcome.detail == f"Restored {len(KEYS)} keys."


def test_ttl_restores_keys_on_a_new_lease(bench: _Bench) -> None:
    bench.restore(bench.plan(ttl_s=600))

    (entry,) = bench.journal.entries()
    new = entry.intent.new_lease_id
    assert new is not None
    assert entry.intent.new_ttl_s == 600
    assert {lease for _, lease in bench.keys.values()} == {new}


def test_planning_writes_nothing(bench: _Bench) -> None:
    plan = bench.plan(ttl_s=60)

    assert plan.keys == KEYS
    assert (bench.keys, bench.key_writer.steps, bench.journal.lines) == ({}, [], [])


def test_existing_keys_are_not_planned(bench: _Bench) -> None:
    bench.cluster.put(KEYS[0].key, b"somebody else's")

    plan = bench.plan()

    assert [left.why for left in plan.left] == [RestoreSkipReason.EXISTS]
    assert plan.keys == KEYS[1:]


def test_key_created_after_the_plan_is_not_overwritten(bench: _Bench) -> None:
    plan = bench.plan()
    bench.cluster.put(KEYS[1].key, b"new")

    restored = bench.restore(plan)

    assert bench.keys[KEYS[1].key] == (b"new", NO_LEASE)
    assert restored.result is Result.PARTLY
    assert [(left.key, left.why) for left in restored.skipped] == [
        (KEYS[1], RestoreSkipReason.EXISTS)
    ]
    (entry,) = bench.journal.entries()
    assert entry.outcome is not None
    assert entry.outcome.detail.endswith("(skipped: the key exists).")


def test_restore_is_refused_if_all_keys_were_recreated(bench: _Bench) -> None:
    plan = bench.plan()
    for key in KEYS:
        bench.cluster.put(key.key)

    assert bench.restore(plan).result is Result.REFUSED


def test_entry_from_another_cluster_is_refused(bench: _Bench) -> None:
    other = Entry(an_intent(cluster_id=0xBEEF), an_outcome())

    with pytest.raises(WrongClusterError, match=r"belongs to etcd cluster c1, but .* cluster beef"):
        bench.plan(entry=other)


def test_cluster_id_change_after_the_plan_writes_nothing(bench: _Bench) -> None:
    plan = bench.plan(ttl_s=60)
    bench.cluster.cluster_id = 0xC2

    with pytest.raises(WrongClusterError, match="fake:2379 belongs to etcd cluster c2"):
        bench.restore(plan)
    assert (bench.keys, bench.key_writer.steps, bench.journal.lines) == ({}, [], [])


def test_cluster_id_change_midway_stops_with_partial_result(bench: _Bench) -> None:
    plan = bench.plan()
    wrong = WrongClusterError("another cluster")
    bench.once("create", 2, lambda: bench.key_writer.refused.update(create=wrong))

    restored = bench.restore(plan)

    assert (restored.result, len(restored_keys(restored))) == (Result.PARTLY, 1)
    assert restored.failure == "another cluster"
    assert [left.why for left in restored.skipped] == [
        RestoreSkipReason.REFUSED,
        RestoreSkipReason.NOT_REACHED,
    ]
    (entry,) = bench.journal.entries()
    assert entry.result is Result.PARTLY


def test_canceled_write_has_unknown_result(bench: _Bench) -> None:
    plan = bench.plan()

    def cut_off() -> None:
        bench.stop.request("Ctrl-C")
        raise asyncio.CancelledError

    bench.once("create", 2, cut_off)
    restored = bench.restore(plan)

    assert restored.result is Result.UNKNOWN
    assert [left.why for left in restored.skipped] == [
        RestoreSkipReason.UNCLEAR,
        RestoreSkipReason.NOT_REACHED,
    ]
    (entry,) = bench.journal.entries()
    assert entry.outcome is not None
    assert entry.outcome.result is Result.UNKNOWN


def test_failure_to_journal_the_intent_writes_nothing() -> None:
    bench = _Bench(lines=0)
    plan = bench.plan()

    with pytest.raises(JournalError):
        bench.restore(plan)
    assert bench.keys == {}


def test_failure_to_journal_the_outcome_is_reported() -> None:
    bench = _Bench(lines=1)

    restored = bench.restore(bench.plan())

    assert restored.result is Result.DONE
    assert restored.unrecorded is not None
    assert [entry.result for entry in bench.journal.entries()] == [Result.UNKNOWN]


def test_lost_or_late_response_is_confirmed_by_reading_the_key(bench: _Bench) -> None:
    bench.key_writer.lost = {"create"}
    assert bench.restore(bench.plan()).result is Result.DONE

    late = _Bench()
    late.key_writer.late = {"create": 3.0}
    assert late.restore(late.plan()).result is Result.DONE


def test_unconfirmed_write_is_unknown_and_stops_the_restore(bench: _Bench) -> None:
    """The write may still be applied later, so it is neither done nor failed."""
    bench.key_writer.swallowed = {"create"}

    restored = bench.restore(bench.plan())

    assert restored.result is Result.UNKNOWN
    assert [left.why for left in restored.skipped] == [
        RestoreSkipReason.UNCLEAR,
        RestoreSkipReason.NOT_REACHED,
        RestoreSkipReason.NOT_REACHED,
    ]
    assert restored.failure == "timed out"


def test_different_value_after_a_timeout_leaves_the_result_unknown(bench: _Bench) -> None:
    bench.key_writer.swallowed = {"create"}
    bench.once("create", 1, lambda: bench.cluster.put(KEYS[0].key, b"theirs"))

    assert bench.restore(bench.plan()).result is Result.UNKNOWN


def test_denied_write_fails_with_etcds_message(bench: _Bench) -> None:
    bench.key_writer.refused = {
        "create": AccessDeniedError("This etcd user is not allowed to write")
    }

    restored = bench.restore(bench.plan())

    assert restored.result is Result.FAILED
    assert restored.failure == "This etcd user is not allowed to write"
    assert not restored_keys(restored)


def test_unwritable_journal_prevents_the_lease_grant() -> None:
    bench = _Bench(lines=0)

    with pytest.raises(JournalError):
        bench.restore(bench.plan(ttl_s=60))
    assert not bench.cluster.lease_ids


def test_denied_lease_grant_is_journaled_as_failed(bench: _Bench) -> None:
    bench.key_writer.refused = {"grant": AccessDeniedError("no")}
    plan = bench.plan(ttl_s=60)

    with pytest.raises(AccessDeniedError):
        bench.restore(plan)
    assert [entry.result for entry in bench.journal.entries()] == [Result.FAILED]


def test_stop_request_finishes_the_current_key_and_skips_the_rest(bench: _Bench) -> None:
    bench.once("create", 2, lambda: bench.stop.request("Ctrl-C"))

    restored = bench.restore(bench.plan())

    assert restored_keys(restored) == KEYS[:2]
    assert [left.why for left in restored.skipped] == [RestoreSkipReason.NOT_REACHED]
    assert restored.result is Result.PARTLY


@pytest.mark.parametrize("is_denied", [True, False], ids=["denied", "keys exist again"])
def test_restore_that_writes_no_key_leaves_no_lease(bench: _Bench, *, is_denied: bool) -> None:
    plan = bench.plan(ttl_s=600)
    if is_denied:
        bench.key_writer.refused["create"] = AccessDeniedError("permission denied")
    else:
        for key in KEYS:
            bench.cluster.put(key.key)

    assert restored_keys(bench.restore(plan)) == ()
    assert not bench.cluster._leases
