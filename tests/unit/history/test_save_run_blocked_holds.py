"""The history keeps the start of a hold's grace period."""

import pytest

from lockdoctor.core.model.prior_runs import BlockedHold, WaitKind
from lockdoctor.history.save_run import SWEEP_AFTER_RUNS
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import HOLD, a_clock, a_run, load_prior_runs_at, stored
from tests.support.factories.reports import NOON

WAITING = BlockedHold(WaitKind.STUCK_HOLD, blocker_revision=7)


def test_first_start_is_kept_until_a_run_stores_the_wait_again(history_place):
    def store(at, state, boot_id="a"):
        stored(history_place, a_run(at, blocked_holds={HOLD: state}), a_clock(at, boot_id=boot_id))
        return load_prior_runs_at(history_place, a_clock(at + 30, boot_id="a")).blocked_holds[HOLD]

    began = WAITING._replace(unblocked_at=NOON + 60)

    assert store(NOON, WAITING, boot_id="b") == WAITING
    assert store(NOON + 60, began) == began
    assert store(NOON + 120, began._replace(unblocked_at=NOON + 120), boot_id="b") == began
    assert store(NOON + 180, WAITING) == WAITING


@pytest.mark.parametrize("kind", WaitKind)
def test_each_kind_of_wait_replaces_the_stored_one(history_place, kind):
    state = BlockedHold(kind)
    for blocked in (WAITING, state):
        stored(history_place, a_run(blocked_holds={HOLD: blocked}), a_clock())

    assert load_prior_runs_at(history_place, NOON + 60).blocked_holds == {HOLD: state}


@pytest.mark.parametrize("is_held", [True, False])
def test_only_a_hold_that_is_gone_is_swept(history_place, is_held):
    later = {HOLD: WAITING} if is_held else {}
    with open_history(history_place, a_clock()) as history:
        history.record(a_run(blocked_holds={HOLD: WAITING}))
        for number in range(1, SWEEP_AFTER_RUNS + 1):
            history.record(a_run(NOON + number, blocked_holds=later))

    assert load_prior_runs_at(history_place, NOON + 600).blocked_holds == later
