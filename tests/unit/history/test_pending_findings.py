"""What one run hands on to the next besides its findings."""

import pytest

from lockdoctor.core.model.prior_runs import PriorFinding
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.factories.history import HOLD, ORDERS, a_run, load_prior_runs_at, stored
from tests.support.factories.reports import NOON

ENDED = PriorFinding(
    kind=VerdictKind.LEAKED_LOCK, lock=ORDERS, hold=HOLD, since_at=NOON - 900, runs=4, ended_at=NOON
)
LOSS = PriorFinding(kind=VerdictKind.LOST_LOCK, lock=ORDERS, hold=HOLD, since_at=NOON, runs=1)


def test_pending_findings_reach_only_the_next_run_with_the_same_limits(history_place):
    stored(history_place, a_run(pending=(ENDED, LOSS)))
    other = load_prior_runs_at(history_place, NOON + 60, judged_by="scan")

    assert load_prior_runs_at(history_place, NOON + 60).pending == (ENDED, LOSS)
    assert (other.pending, other.losses) == ((), (LOSS,))
    stored(history_place, a_run(NOON + 120))
    last = load_prior_runs_at(history_place, NOON + 180)
    assert (last.pending, last.losses) == ((), ())


@pytest.mark.parametrize(("age_s", "losses"), [(3599, 1), (3601, 0)])
def test_loss_is_loaded_for_an_hour(history_place, age_s, losses):
    stored(history_place, a_run(pending=(LOSS,)))

    assert len(load_prior_runs_at(history_place, NOON + age_s).losses) == losses
