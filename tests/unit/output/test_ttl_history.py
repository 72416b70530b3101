"""The TTL history reports only what was measured, and never draws a gap as a TTL of zero."""

import math
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from lockdoctor.output.terminal.charts import ttl_chart, ttl_title
from lockdoctor.output.ttl_history import BARS, GAP, sparkline, ttl_history
from tests.support.factories.reports import NOON, a_lease_sample, a_trace


def kept_alive(every_s, *, ttl_s=60, step_s=1.0, for_s=45, phase_s=0.3):
    """Sample a lease whose last keepalive was phase_s before the first sample."""
    times = [step * step_s for step in range(int(for_s / step_s) + 1)]
    samples = [(at, math.floor(ttl_s - (at + phase_s) % every_s)) for at in times]
    return ttl_history(a_trace(*samples, granted_ttl_s=ttl_s))


def test_go_default_keepalive_shows_resets_20s_apart():
    history = kept_alive(20)

    assert (history.resets, history.interval_s) == (2, 20)
    assert [round(at - NOON) for at in history.reset_times] == [20, 40]
    assert ttl_title(history) == "TTL, sampled every second: 2 resets, 20s apart"


@pytest.mark.parametrize(
    ("samples", "title"),
    [
        (((0.0, 55), (200.0, 55)), "TTL, 2 samples in 3m20s: they imply at least 4 resets"),
        (((0.0, 55), (20.0, 35)), "TTL, 2 samples in 20s: no reset"),
    ],
)
def test_title_says_that_sparse_samples_only_imply_their_resets(samples, title):
    assert ttl_title(ttl_history(a_trace(*samples))) == title


@settings(max_examples=60, deadline=None, derandomize=True)
@given(st.floats(0.2, 25), st.floats(0.01, 0.99), st.sampled_from([1.0, 1.1, 2.0, 7.0, 21.0]))
def test_reported_interval_is_accurate_within_two_seconds(every_s, phase, step_s):
    history = kept_alive(every_s, step_s=step_s, for_s=60, phase_s=phase * every_s)

    assert history.interval_s is None or abs(history.interval_s - every_s) <= 1.5
    if step_s == 1 and every_s >= 4:
        assert history.interval_s is not None


@pytest.mark.parametrize(("every_s", "step_s"), [(3, 21.0), (1.25, 2.0)])
def test_no_interval_where_keepalives_can_hide_between_samples(every_s, step_s):
    history = kept_alive(every_s, step_s=step_s)

    assert history.resets > 0
    assert history.interval_s is None


def test_irregular_keepalives_have_no_interval():
    ttls = [*range(59, 54, -1), *range(59, 29, -1), 59]

    assert ttl_history(a_trace(*enumerate(ttls))).interval_s is None


def test_resets_of_earlier_runs_are_not_counted():
    trace = a_trace((-400.0, 50), (0.0, 55), (1.0, 54))

    assert trace.renewals > 0
    assert ttl_history(trace, since=NOON).resets == 0


def test_the_sparkline_is_a_sawtooth_without_gaps():
    heights = [BARS.index(bar) for bar in sparkline(kept_alive(20))]

    assert len(heights) == 10
    assert sum(after > before for before, after in pairwise(heights)) == 2


def test_gap_and_lowest_ttl_are_drawn_differently():
    sparse = ttl_history(a_trace((0.0, 59), (45.0, 58)))
    expiring = ttl_history(a_trace(*((float(at), 9 - at) for at in range(10)), granted_ttl_s=10))

    assert GAP * 5 in sparkline(sparse)
    assert GAP * 40 in ttl_chart(sparse, 80)[2]
    assert sparkline(expiring)[-1] == ttl_chart(expiring, 80)[2][-1] == BARS[0]


def test_meaningless_ttl_is_not_a_sample():
    assert len(ttl_history(a_trace((0.0, 59), (1.0, 9_223_372_036))).samples) == 1
    assert ttl_history(a_trace((1.0, 9_223_372_036))) is None


@pytest.mark.parametrize("width", [40, 80, 140])
def test_each_reset_is_marked_below_its_jump(width):
    top, _, bottom, axis, _ = lines = ttl_chart(kept_alive(20), width)
    marks = [column for column, char in enumerate(axis) if char == "^"]

    assert max(map(len, lines)) <= width
    assert " " not in bottom.partition("┤")[2]
    assert [(top[column - 1], top[column] in BARS) for column in marks] == [(" ", True)] * 2


def test_a_new_etcd_leader_is_not_a_reset():
    samples = [
        a_lease_sample(at=NOON + at, remaining_ttl_s=ttl_s, raft_term=term)
        for at, ttl_s, term in [(0, 45, 2), (1, 44, 2), (2, 60, 3), (3, 59, 3)]
    ]
    history = ttl_history(a_trace(samples=samples))
    axis = ttl_chart(history, 80)[3]

    assert (history.resets, axis.count("^"), axis.count("!")) == (0, 0, 1)


@pytest.mark.parametrize(("left_s", "bar"), [(3300, "▇"), (2450, "▆"), (2019, "▅"), (200, "▁")])
def test_slow_countdown_is_drawn_in_proportion_to_its_ttl(left_s, bar):
    history = kept_alive(3600, ttl_s=3600, phase_s=3600 - left_s)

    assert sparkline(history) == bar * 10


def test_long_ttl_that_is_kept_alive_keeps_its_full_sawtooth():
    assert set(sparkline(kept_alive(1200, ttl_s=3600, phase_s=1180))) == {BARS[0], BARS[-1]}
