"""When several attempts to acquire a lock are one wait."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from lockdoctor.core.inference.retries import MAX_PAUSE_S, Attempt, measure_retrying_s


@given(st.lists(st.tuples(st.integers(0, 20), st.integers(1, 10)), max_size=8), st.integers(0, 20))
@example([(0, 5), (10, 5)], 15)
@example([(0, 5), (9, 5)], 16)
def test_retrying_time_matches_a_count_of_the_queued_seconds(turns, idle_s):
    timeline, attempts = "", []
    for pause_s, wait_s in turns:
        timeline += "." * pause_s + "q" * wait_s
        attempts.append(Attempt(len(timeline) - wait_s, len(timeline)))
    tails = (timeline[attempt.joined_at :] for attempt in attempts)
    mostly_queued = [len(tail) + idle_s for tail in tails if tail.count("q") > tail.count(".")]
    is_retrying = len(attempts) > 1 and idle_s <= MAX_PAUSE_S

    retrying_s = measure_retrying_s(attempts, len(timeline) + idle_s)

    assert retrying_s == (max(mostly_queued) if is_retrying else 0)
