"""The usual length of a lock's holds is given only if runs have measured it."""

import pytest

from lockdoctor.core.model.hold_lengths import HoldRecord
from tests.support.factories.past_holds import a_past_hold


@pytest.mark.parametrize(
    ("bounds", "text"),
    [
        pytest.param({"at_least_s": 0.0, "at_most_s": 601.0}, None, id="one check saw each"),
        pytest.param({"at_least_s": 0.01, "at_most_s": 120.0}, None, id="a check every minute"),
        pytest.param({"at_least_s": 300.0, "at_most_s": 900.0}, "5m to 15m", id="two checks"),
        pytest.param(
            {"at_least_s": 0.0, "at_most_s": 1.2, "watch_revision": 9}, "0.2s", id="a watch"
        ),
    ],
)
def test_bound_that_is_only_the_time_between_runs_is_left_out(bounds, text):
    usual = HoldRecord(tuple(a_past_hold(number, **bounds) for number in range(3))).usual

    assert (usual and usual.text) == text
