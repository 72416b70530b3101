"""TTL charts in HTML reports, which must not draw lines across unsampled resets."""

import random
import re
from itertools import pairwise

from lockdoctor.output.html.charts import ttl_chart, ttl_lines
from lockdoctor.output.ttl_history import ttl_history
from tests.support.factories.reports import NOON, a_trace


def sawtooth(ttl_s, period_s, times, phase_s=0.0):
    samples = ((at, int(ttl_s - (at + phase_s) % period_s - 1e-6)) for at in times)
    return a_trace(*samples, granted_ttl_s=ttl_s)


def test_dense_samples_give_one_line_with_a_marker_on_each_peak():
    rng = random.Random(1)  # noqa: S311  # test data
    for _ in range(50):
        ttl_s = rng.choice([15, 30, 60])
        period_s, phase_s = ttl_s / 3, rng.uniform(0, 5)
        times = [second + rng.uniform(0, 0.2) for second in range(50)]
        trace = sawtooth(ttl_s, period_s, times, phase_s)

        (line,) = ttl_lines(ttl_history(trace))
        peaks = [after for before, after in pairwise(line) if after.ttl_s > before.ttl_s]
        markers = re.findall(r'M([\d.]+),([\d.]+)h0" class="reset"', ttl_chart(trace, NOON))

        resets = int((times[-1] + phase_s) // period_s) - int((times[0] + phase_s) // period_s)
        assert len(peaks) == len(set(markers)) == resets
        assert all(float(y) < 20 for _, y in markers)
        assert all(ttl_s - period_s - 2 <= point.ttl_s <= ttl_s for point in line)


def test_a_reset_between_sparse_samples_leaves_a_gap():
    trace = a_trace((0, 50), (5, 45), (40, 55))

    first, second = ttl_lines(ttl_history(trace))

    assert (first[-1].at, second[0].at) == (NOON + 5, NOON + 35)
    assert "Dotted: not sampled" in ttl_chart(trace, NOON)


def test_a_countdown_is_one_straight_line_without_markers():
    trace = a_trace((0, 50), (10, 40), (45, 5))

    assert ttl_lines(ttl_history(trace)) == [[(NOON, 50), (NOON + 45, 5)]]
    assert 'class="reset"' not in ttl_chart(trace, NOON)


def test_one_sample_draws_nothing():
    trace = a_trace((0, 50))

    assert ttl_chart(trace, NOON) is None
