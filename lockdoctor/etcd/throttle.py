"""Limit the rate and concurrency of lease lookups, so that a scan does not slow etcd down."""

import math

from lockdoctor.core.interfaces import Clock

BURST_S = 0.01
"""
How many seconds' worth of lookups are sent as one burst.

Each burst wakes the event loop and gRPC's threads, which costs more than a lookup. See the CPU time
of `scan` in `make bench`.
"""

MAX_CATCH_UP_S = 0.1
"""
How many seconds' worth of lookups may be sent at once to catch up, or at the start of a run.

A check of a few hundred locks ends before pacing would help, and a run that is busy analyzing often
falls behind. Other etcd clients are affected by the number of lookups, not by a short burst.
"""

MIN_IN_FLIGHT, MAX_IN_FLIGHT = 2, 256
"""The bounds on the number of lookups in flight. More would only lengthen etcd's queues."""

INITIAL_IN_FLIGHT = 16

MIN_REFILL = 32
"""
More lookups are sent once this many have been answered, or half of a smaller window.

Sending one for each response would wake both sides for single lookups. With 16 to 64 in flight,
that costs lockdoctor and etcd up to a third more CPU time.
"""

WINDOW_STEP = 8

BACKOFF_FACTOR = 0.5

SLOW_MARGIN_S = 0.005

SLOW_FACTOR = 2.0
"""
A response is slow if it exceeds the best latency by both this factor and the margin above.

etcd then has other work, or too many lookups. An idle etcd 3.5 takes about 5 ms to answer 256
concurrent lookups.
"""

BEST_LATENCY_ROUNDS = 64
"""The best latency is forgotten after one to two times this many rounds, as conditions change."""


class RateLimiter:
    """Limits lookups per second. It releases them in small bursts, and lets a late run catch up."""

    def __init__(self, clock: Clock, per_s: float) -> None:
        self._clock = clock
        self._interval_s = 1 / per_s
        self._burst = math.floor(BURST_S * per_s) + 1 if self._interval_s else 0
        self._next_at = -math.inf
        """When the next lookup is due. Consuming ahead of time moves this into the future."""

    def available(self, max_count: int) -> int:
        """Return how many of `max_count` lookups may be sent now: all, at least a burst, or 0."""
        if not self._interval_s:
            return max_count
        now = self._clock.now()
        budget_s = BURST_S + now - self._due_at(now)
        allowed = math.floor(budget_s / self._interval_s) + 1 if budget_s >= 0 else 0
        if allowed < min(max_count, self._burst):
            return 0
        return min(max_count, allowed)

    def consume(self, count: int) -> None:
        """Record that `count` lookups are being sent now."""
        self._next_at = self._due_at(self._clock.now()) + count * self._interval_s

    def wait_s(self) -> float:
        """Return how long until a whole burst may be sent."""
        return max(0.0, self._next_at - self._clock.now())

    def _due_at(self, now: float) -> float:
        """Return when the next lookup is due. That is in the past if the run has fallen behind."""
        return max(now - MAX_CATCH_UP_S, self._next_at)


class ConcurrencyLimit:
    """
    Adapts the number of lookups in flight to etcd's latency, like TCP's congestion window.

    A round lasts for one window's worth of responses. A slow round halves the window. A fast round
    that filled the window doubles it, or adds a few once any round has been slow. Slow is relative
    to the best latency seen, so a distant member is not penalized.
    """

    def __init__(self) -> None:
        """Start with a small window, so that the first responses show the best latency."""
        self.size = INITIAL_IN_FLIGHT
        self._best_s = math.inf
        self._previous_best_s = math.inf
        self._rounds = 0
        self._was_slow = False
        self._begin_round()

    def available(self, in_flight: int) -> int:
        """Return how many more lookups may be sent now: enough for a burst, or 0."""
        room = self.size - in_flight
        return room if room >= min(MIN_REFILL, self.size / 2) else 0

    def record_response(self, took_s: float, busy_s: float = 0.0, *, was_full: bool) -> None:
        """
        Record a response's latency, and resize the window if a round is complete.

        Args:
            busy_s: How much of `took_s` this thread spent computing, mostly on other lookups. That
                is no sign of a slow etcd, and a burst alone takes longer than SLOW_MARGIN_S.
            was_full: Whether the window was holding back more lookups.
        """
        self._best_s = min(self._best_s, took_s)
        self._response_count += 1
        self._total_latency_s += max(0.0, took_s - busy_s)
        self._was_full |= was_full
        if self._response_count >= self.size:
            self._end_round()

    def _end_round(self) -> None:
        best_s = min(self._best_s, self._previous_best_s)
        mean_s = self._total_latency_s / self._response_count
        if mean_s > max(best_s * SLOW_FACTOR, best_s + SLOW_MARGIN_S):
            self.size = max(MIN_IN_FLIGHT, int(self.size * BACKOFF_FACTOR))
            self._was_slow = True
        elif self._was_full:
            self.size = min(
                MAX_IN_FLIGHT, self.size + (WINDOW_STEP if self._was_slow else self.size)
            )
        self._rounds += 1
        if self._rounds % BEST_LATENCY_ROUNDS == 0:
            self._previous_best_s, self._best_s = self._best_s, math.inf
        self._begin_round()

    def _begin_round(self) -> None:
        self._response_count = 0
        self._total_latency_s = 0.0
        self._was_full = False
