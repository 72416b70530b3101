"""The adaptive concurrency limit and the rate limiter for lease lookups."""

import heapq
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.etcd.throttle import (
    BEST_LATENCY_ROUNDS,
    BURST_S,
    INITIAL_IN_FLIGHT,
    MAX_CATCH_UP_S,
    MAX_IN_FLIGHT,
    MIN_IN_FLIGHT,
    SLOW_MARGIN_S,
    WINDOW_STEP,
    ConcurrencyLimit,
    RateLimiter,
)
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock

MOMENTS_S = st.floats(1e-5, 10.0)
ANSWERS = st.lists(st.tuples(st.integers(1, 400), MOMENTS_S, st.booleans()), max_size=200)


def answer(window: ConcurrencyLimit, took_s: float, rounds: int = 1) -> int:
    """Complete full windows of requests at this latency, and return the new limit."""
    for _ in range(rounds):
        for _ in range(window.size):
            window.record_response(took_s, was_full=True)
    return window.size


@given(ANSWERS)
def test_limit_stays_within_bounds(answers: list[tuple[int, float, bool]]) -> None:
    window = ConcurrencyLimit()
    for count, took_s, was_full in answers:
        for _ in range(count):
            window.record_response(took_s, was_full=was_full)
        assert MIN_IN_FLIGHT <= window.size <= MAX_IN_FLIGHT


@given(MOMENTS_S, st.integers(1, 300))
def test_steady_latency_doubles_the_limit_each_round(took_s: float, rounds: int) -> None:
    window = ConcurrencyLimit()
    sizes = [answer(window, took_s) for _ in range(rounds)]
    assert sizes == [
        min(MAX_IN_FLIGHT, INITIAL_IN_FLIGHT * 2 ** (round_index + 1))
        for round_index in range(rounds)
    ]


@given(MOMENTS_S, st.integers(1, 40))
def test_limit_grows_linearly_after_a_slowdown(took_s: float, good_rounds: int) -> None:
    window = ConcurrencyLimit()
    answer(window, took_s, 10)
    closed = answer(window, max(took_s * 2, took_s + SLOW_MARGIN_S) * 1.01, 10)
    sizes = [answer(window, took_s) for _ in range(good_rounds)]
    assert sizes == [
        min(MAX_IN_FLIGHT, closed + WINDOW_STEP * (round_index + 1))
        for round_index in range(good_rounds)
    ]


@given(MOMENTS_S, st.integers(1, 40))
def test_high_latency_halves_the_limit_until_it_recovers(took_s: float, good_rounds: int) -> None:
    window = ConcurrencyLimit()
    opened = answer(window, took_s, good_rounds)
    slow_s = max(took_s * 2, took_s + SLOW_MARGIN_S) * 1.01
    assert answer(window, slow_s) == max(MIN_IN_FLIGHT, opened // 2)
    answer(window, took_s)
    assert answer(window, slow_s, 10) == MIN_IN_FLIGHT
    assert answer(window, took_s, 40) == MAX_IN_FLIGHT


@given(MOMENTS_S, st.floats(0, SLOW_MARGIN_S * 0.99))
def test_small_latency_increase_does_not_shrink_the_limit(took_s: float, more_s: float) -> None:
    window = ConcurrencyLimit()
    answer(window, took_s)
    assert answer(window, took_s + more_s, 20) >= INITIAL_IN_FLIGHT


@pytest.mark.parametrize(("waited_s", "is_slow"), [(0.0059, False), (0.0061, True)])
@pytest.mark.parametrize("busy_s", [0.0, 0.03])
def test_only_the_time_spent_waiting_makes_a_response_slow(
    waited_s: float, busy_s: float, *, is_slow: bool
) -> None:
    window = ConcurrencyLimit()
    size = answer(window, 0.001)
    for _ in range(size):
        window.record_response(waited_s + busy_s, busy_s, was_full=False)
    assert window.size == (size // 2 if is_slow else size)


def test_own_work_does_not_make_a_distant_member_seem_near() -> None:
    window = ConcurrencyLimit()
    for _ in range(window.size):
        window.record_response(0.05, 0.049, was_full=True)
    assert answer(window, 0.05, 10) == MAX_IN_FLIGHT


@pytest.mark.parametrize(
    ("size", "in_flight", "expected"),
    [(2, 1, 1), (16, 9, 0), (16, 8, 8), (256, 225, 0), (256, 224, 32), (16, 20, 0)],
)
def test_window_is_refilled_only_in_bursts(size: int, in_flight: int, expected: int) -> None:
    window = ConcurrencyLimit()
    window.size = size

    assert window.available(in_flight) == expected


def test_unused_limit_does_not_grow() -> None:
    """If the rate limiter allows fewer requests, the member's capacity is unknown."""
    window = ConcurrencyLimit()
    for _ in range(100 * INITIAL_IN_FLIGHT):
        window.record_response(0.001, was_full=False)
    assert window.size == INITIAL_IN_FLIGHT


def test_limit_recovers_after_a_lasting_latency_increase() -> None:
    window = ConcurrencyLimit()
    answer(window, 0.001, 50)
    assert answer(window, 0.1, 10) == MIN_IN_FLIGHT
    assert answer(window, 0.1, 3 * BEST_LATENCY_ROUNDS) == MAX_IN_FLIGHT


def simulate_lookups(
    per_s: float, busy_from_s: float, busy_per_s: float, until_s: float
) -> list[int]:
    """
    Simulate a member that serves lookups serially, and return the limit after each one.

    Args:
        per_s: The member's throughput.
        busy_from_s: When the member becomes busy.
        busy_per_s: Its throughput from then on.
    """
    window, now, free_at = ConcurrencyLimit(), 0.0, 0.0
    in_flight: list[tuple[float, float]] = []
    sizes = []
    while now < until_s:
        while len(in_flight) < window.size:
            free_at = max(now, free_at) + 1 / (per_s if now < busy_from_s else busy_per_s)
            heapq.heappush(in_flight, (free_at, now))
        now, asked_at = heapq.heappop(in_flight)
        window.record_response(now - asked_at, was_full=True)
        sizes.append(window.size)
    return sizes


@pytest.mark.parametrize(("per_s", "most"), [(60_000, MAX_IN_FLIGHT), (20_000, 128), (5_000, 64)])
def test_limit_settles_near_the_member_capacity(per_s: float, most: int) -> None:
    sizes = simulate_lookups(per_s, busy_from_s=2, busy_per_s=per_s, until_s=2)[2000:]
    assert most / 2 < max(sizes) <= most
    assert sum(sizes) / len(sizes) > most / 4


def test_limit_drops_when_the_member_becomes_busy() -> None:
    sizes = simulate_lookups(per_s=60_000, busy_from_s=0.5, busy_per_s=600, until_s=2)
    assert sum(size == MAX_IN_FLIGHT for size in sizes) > 20_000
    assert max(sizes[-200:]) <= 30


@given(st.floats(1, 1e5), st.integers(1, 300))
def test_bursts_stay_within_the_rate(per_s: float, most: int) -> None:
    clock = FakeClock(0.0)
    rate_limiter = RateLimiter(clock, per_s)
    burst = math.floor(BURST_S * per_s) + 1

    async def scenario() -> int:
        sent = 0
        for _ in range(50):
            due = rate_limiter.available(most)
            assert due <= most
            assert due == 0 or due >= min(most, burst)
            rate_limiter.consume(due)
            sent += due
            assert sent <= (clock.now() + MAX_CATCH_UP_S + BURST_S) * per_s * 1.000_001 + 1
            await clock.sleep(rate_limiter.wait_s() or BURST_S / 3)
        return sent

    sent = run(scenario())
    if most > 2 * burst:
        assert sent >= clock.now() * per_s - 1


@pytest.mark.parametrize("late_s", [0.001, 0.012])
def test_late_timer_does_not_lower_the_rate(late_s: float) -> None:
    clock = FakeClock(0.0)
    rate_limiter = RateLimiter(clock, 5000)

    async def scenario() -> int:
        sent = 0
        while clock.now() < 1:
            due = rate_limiter.available(MAX_IN_FLIGHT)
            rate_limiter.consume(due)
            sent += due
            await clock.sleep(rate_limiter.wait_s() + late_s)
        return sent

    expected = 5000 * (1 + MAX_CATCH_UP_S + BURST_S)
    assert run(scenario()) == pytest.approx(expected, abs=30 + 5000 * late_s)


def test_idle_time_does_not_increase_the_burst() -> None:
    clock = FakeClock(0.0)
    rate_limiter = RateLimiter(clock, 5000)

    async def scenario() -> int:
        await clock.sleep(3600)
        sent = 0
        while due := rate_limiter.available(100):
            sent += due
            rate_limiter.consume(due)
        return sent

    assert run(scenario()) == pytest.approx(5000 * (MAX_CATCH_UP_S + BURST_S), abs=1)


def test_infinite_rate_never_waits() -> None:
    rate_limiter = RateLimiter(FakeClock(), math.inf)
    rate_limiter.consume(10**9)
    assert (rate_limiter.available(7), rate_limiter.wait_s()) == (7, 0)
