"""The timeout and the stop signals end an analysis, although it blocks the event loop."""

import signal
import sys

import pytest

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.errors import ClusterTimeoutError
from lockdoctor.runtime import signals
from lockdoctor.runtime.signals import SignalAwareRunner, interruptible_analysis, run_with_timeout


@pytest.fixture(autouse=True)
def _restore_handlers():
    handlers = {number: signal.getsignal(number) for number in signals.STOP_SIGNALS}
    signals.clear_received()
    yield
    signals.clear_received()
    for number, handler in handlers.items():
        signal.signal(number, handler)


def run_analysis(timeout_s, sent, *, ends):
    async def analyze():
        with interruptible_analysis():
            for number in sent:
                signal.raise_signal(number)
            while not ends:
                pass
        return "report"

    stop = StopRequest()
    runner = SignalAwareRunner(stop)
    return runner.run(run_with_timeout(analyze(), stop, timeout_s)), runner.received


def test_endless_analysis_ends_at_the_timeout():
    with pytest.raises(ClusterTimeoutError, match="while analyzing"):
        run_analysis(0.1, [], ends=False)


@pytest.mark.parametrize(("grace_s", "count"), [(0.01, 1), (600, 2)])
def test_endless_analysis_ends_after_the_grace_period_or_a_second_signal(
    monkeypatch, grace_s, count
):
    monkeypatch.setattr(signals, "GRACE_S", grace_s)
    with pytest.raises((ClusterTimeoutError, KeyboardInterrupt)):
        run_analysis(6000, [signal.SIGTERM] * count, ends=False)

    assert signals.any_received()


def test_analysis_that_ends_soon_after_a_signal_still_reports():
    assert run_analysis(6000, [signal.SIGTERM], ends=True) == ("report", True)


def test_long_analysis_prints_no_traceback_and_loses_no_signal(monkeypatch):
    errors = []
    monkeypatch.setattr(sys, "unraisablehook", errors.append)
    ten_minutes_of_ticks = [signal.SIGVTALRM] * 6000

    result = run_analysis(6000, [*ten_minutes_of_ticks, signal.SIGTERM], ends=True)

    assert (result, errors) == (("report", True), [])
