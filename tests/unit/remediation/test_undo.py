"""Undoing a quarantine that spans several transactions, including interrupted ones."""

import asyncio
import contextlib
from collections.abc import Callable

import pytest

from lockdoctor.core.interfaces import MAX_KEYS_PER_WRITE
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import WrongClusterError
from lockdoctor.remediation.plan.journal_entry import EntryId
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.refusals import Failure, FailureKind, KeyGone, KeyRewritten
from tests.support.factories.remediation import RemediationFixture, key_of, run_remediation_scenario

KEY_COUNT = 100
"""Enough keys on one session to need three guarded writes."""


class Killed(BaseException):
    """Simulates kill -9: the run neither writes nor journals anything more."""


def name(number: int) -> bytes:
    """Return the name of the lock with this number."""
    return b"/l/%03d" % number


def at_move(number: int, happens: Callable[[], object]) -> Callable[[str], object]:
    """Return a hook that calls `happens` just before the nth guarded write reaches etcd."""
    moves: list[str] = []

    def before(step: str) -> None:
        if step == "move":
            moves.append(step)
            if len(moves) == number:
                happens()

    return before


def die() -> None:
    """Simulate kill -9."""
    raise Killed


async def quarantined(
    fixture: RemediationFixture, before: Callable[[str], object] = lambda _: None
) -> LeaseId:
    """Quarantine all locks of a new session and return its lease. `before` may kill the run."""
    leaked = fixture.session()
    for number in range(KEY_COUNT):
        fixture.lock(leaked, name(number))
    plan = await fixture.plan(
        Selection(action=Action.QUARANTINE, leases=(leaked,), quarantine_s=60, max_keys=KEY_COUNT)
    )
    assert [len(target.approved_holds) for target in plan.targets] == [KEY_COUNT]
    fixture.key_writer.before = before
    with contextlib.suppress(Killed):
        await fixture.treat(plan)
    fixture.key_writer.before = lambda _: None
    return leaked


def entry_of(fixture: RemediationFixture) -> EntryId:
    """Return the ID of the quarantine's journal entry."""
    return fixture.journal.entries()[0].intent.entry_id


def moved(fixture: RemediationFixture, leaked: LeaseId) -> int:
    """Count the keys that are not on their old lease."""
    return sum(key.lease_id != leaked for key in fixture.cluster._keys.values())


async def assert_all_back(fixture: RemediationFixture, leaked: LeaseId) -> None:
    """Assert that every key is on its original lease and outlives the quarantine."""
    assert fixture.keys == {key_of(leaked, name(number)) for number in range(KEY_COUNT)}
    assert moved(fixture, leaked) == 0
    await fixture.clock.sleep(120)
    assert len(fixture.keys) == KEY_COUNT


@pytest.mark.parametrize("number", [1, 2, 3])
def test_killed_undo_is_completed_by_a_second_undo(number: int) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)
        fixture.key_writer.before = at_move(number, die)
        with pytest.raises(Killed):
            await fixture.undo(entry_of(fixture))
        assert moved(fixture, leaked) == KEY_COUNT - MAX_KEYS_PER_WRITE * (number - 1)
        fixture.key_writer.before = lambda _: None
        before = len(fixture.key_writer.touched)

        undone = await fixture.undo(entry_of(fixture))
        again = await fixture.undo(entry_of(fixture))

        assert (undone.result, undone.changed) == (Result.DONE, ())
        assert len(fixture.key_writer.touched) - before == KEY_COUNT - MAX_KEYS_PER_WRITE * (
            number - 1
        )
        assert again.result is Result.ALREADY_GONE
        await assert_all_back(fixture, leaked)

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("number", [1, 2, 3])
def test_killed_quarantine_can_be_undone(number: int) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture, at_move(number, die))
        assert moved(fixture, leaked) == MAX_KEYS_PER_WRITE * (number - 1)

        undone = await fixture.undo(entry_of(fixture))

        assert undone.result is (Result.ALREADY_GONE if number == 1 else Result.DONE)
        await assert_all_back(fixture, leaked)

    run_remediation_scenario(scenario)


def test_changed_keys_do_not_prevent_undoing_the_others() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)
        elsewhere = fixture.session()
        fixture.cluster.delete(key_of(leaked, name(1)))
        fixture.cluster.put(key_of(leaked, name(2)), b"", elsewhere)

        undone = await fixture.undo(entry_of(fixture))

        assert undone.result is Result.PARTLY
        assert undone.changed == (
            KeyGone(key_of(leaked, name(1))),
            KeyRewritten(key_of(leaked, name(2))),
        )
        assert not undone.is_successful
        assert moved(fixture, leaked) == 1
        (_, own) = fixture.journal.entries()
        assert (own.result, len(own.intent.keys)) == (Result.PARTLY, KEY_COUNT - 2)

    run_remediation_scenario(scenario)


def test_key_deleted_mid_undo_defers_its_batch_to_the_next_undo() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)
        late = key_of(leaked, name(MAX_KEYS_PER_WRITE))
        fixture.key_writer.before = at_move(2, lambda: fixture.cluster.delete(late))
        first = await fixture.undo(entry_of(fixture))
        second = await fixture.undo(entry_of(fixture))

        assert (first.result, first.changed) == (Result.PARTLY, (KeyGone(late),))
        assert (second.result, second.changed) == (Result.PARTLY, (KeyGone(late),))
        assert moved(fixture, leaked) == 0
        assert len(fixture.keys) == KEY_COUNT - 1

    run_remediation_scenario(scenario)


def test_stop_before_the_first_write_writes_nothing() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)
        fixture.stop.request("Ctrl-C")
        undone = await fixture.undo(entry_of(fixture))

        assert (undone.result, undone.failure) == (
            Result.FAILED,
            Failure(FailureKind.STOPPED, "Ctrl-C"),
        )
        assert moved(fixture, leaked) == KEY_COUNT
        assert len(fixture.journal.entries()) == 1

    run_remediation_scenario(scenario)


def test_stop_request_mid_undo_lets_it_finish() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)
        fixture.key_writer.before = at_move(2, lambda: fixture.stop.request("SIGHUP"))
        undone = await fixture.undo(entry_of(fixture))

        assert undone.result is Result.DONE
        await assert_all_back(fixture, leaked)

    run_remediation_scenario(scenario)


def test_canceled_undo_is_journaled_as_unknown_and_can_be_retried() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)

        def cut_off() -> None:
            fixture.stop.request("Ctrl-C")
            raise asyncio.CancelledError

        fixture.key_writer.before = at_move(2, cut_off)
        undone = await fixture.undo(entry_of(fixture))
        fixture.key_writer.before = lambda _: None
        assert undone.result is Result.UNKNOWN
        (_, own) = fixture.journal.entries()
        assert own.outcome is not None
        assert own.outcome.result is Result.UNKNOWN

        fixture.stop.reason = None
        assert (await fixture.undo(entry_of(fixture))).result is Result.DONE
        await assert_all_back(fixture, leaked)

    run_remediation_scenario(scenario)


def test_cluster_id_change_mid_undo_is_a_partial_result() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = await quarantined(fixture)
        wrong = WrongClusterError("another cluster")
        fixture.key_writer.before = at_move(
            2, lambda: fixture.key_writer.refused.update(move=wrong)
        )
        undone = await fixture.undo(entry_of(fixture))

        assert (undone.result, undone.failure) == (Result.PARTLY, "another cluster")
        assert moved(fixture, leaked) == KEY_COUNT - MAX_KEYS_PER_WRITE
        assert fixture.journal.entries()[1].result is Result.PARTLY

    run_remediation_scenario(scenario)


def test_quarantine_from_another_cluster_is_not_undone() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        await quarantined(fixture)
        steps = list(fixture.key_writer.steps)
        fixture.cluster.cluster_id = 0xC2
        with pytest.raises(WrongClusterError, match=r"cluster c2, but entry \w+ of the journal"):
            await fixture.undo(entry_of(fixture))

        assert fixture.key_writer.steps == steps

    run_remediation_scenario(scenario)
