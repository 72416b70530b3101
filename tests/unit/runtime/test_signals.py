"""Stopping a run on a timeout or a signal."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.errors import ClusterTimeoutError, ClusterUnreachableError
from lockdoctor.runtime.signals import (
    STOP_SIGNALS,
    SignalAwareRunner,
    raise_on_signals,
    run_with_timeout,
)

LONG_S = 60.0


async def until_stopped(stop: StopRequest) -> str:
    await stop.wait_requested()
    return f"partial: {stop.reason}"


async def hang(_stop: StopRequest) -> str:
    await asyncio.Event().wait()
    return "never"


def test_run_within_the_timeout_returns_its_result() -> None:

    async def work() -> str:
        return "whole"

    assert asyncio.run(run_with_timeout(work(), StopRequest(), LONG_S)) == "whole"


def test_error_of_the_run_propagates() -> None:

    async def work() -> str:
        raise ClusterUnreachableError("nobody there")

    with pytest.raises(ClusterUnreachableError, match="nobody there"):
        asyncio.run(run_with_timeout(work(), StopRequest(), LONG_S))


def test_timeout_requests_a_stop_and_returns_the_partial_result() -> None:
    stop = StopRequest()

    result = asyncio.run(run_with_timeout(until_stopped(stop), stop, 0.05))

    assert result == ("partial: stopped by `--timeout 0.05s` while connecting to etcd")


def test_hung_run_is_canceled_after_the_grace_period() -> None:
    stop = StopRequest()

    with pytest.raises(ClusterTimeoutError, match=r"stopped by `--timeout 0.05s`"):
        asyncio.run(run_with_timeout(hang(stop), stop, 0.05))


def test_run_canceled_by_the_timeout_can_still_return_a_result() -> None:
    stop = StopRequest()

    async def work() -> str:
        try:
            return await hang(stop)
        except asyncio.CancelledError:
            return "what was seen"

    assert asyncio.run(run_with_timeout(work(), stop, 0.05)) == "what was seen"


def test_run_that_ignores_cancellation_is_abandoned() -> None:
    stop = StopRequest()

    async def work() -> str:
        try:
            return await hang(stop)
        except asyncio.CancelledError:
            return await hang(stop)

    with pytest.raises(ClusterTimeoutError):
        asyncio.run(run_with_timeout(work(), stop, 0.05))


def test_hung_run_reports_the_earlier_stop_reason() -> None:
    stop = StopRequest()
    stop.request("Ctrl-C")

    with pytest.raises(ClusterTimeoutError, match=r"Ctrl-C"):
        asyncio.run(run_with_timeout(hang(stop), stop, 0.5))


NAMES = {signal.SIGINT: "Ctrl-C", signal.SIGTERM: "SIGTERM", signal.SIGHUP: "SIGHUP"}


@pytest.fixture(autouse=True)
def _handlers() -> Iterator[None]:
    """Restore the signal handlers after each test."""
    before = {number: signal.getsignal(number) for number in STOP_SIGNALS}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_first_signal_requests_a_stop(number: signal.Signals) -> None:
    stop = StopRequest()
    signals = SignalAwareRunner(stop)

    async def work() -> str:
        os.kill(os.getpid(), number)
        return await until_stopped(stop)

    assert signals.run(work()) == f"partial: {NAMES[number]}"
    assert signals.received


@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_signal_after_the_run_raises_keyboard_interrupt(number: signal.Signals) -> None:

    async def work() -> None:
        return

    SignalAwareRunner(StopRequest()).run(work())
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(number)


@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_signal_during_loop_shutdown_keeps_the_result(number: signal.Signals) -> None:
    signals = SignalAwareRunner(StopRequest())

    async def straggler() -> None:
        try:
            await asyncio.Event().wait()
        finally:  # loop shutdown cancels this task
            signal.raise_signal(number)

    async def work() -> tuple[str, asyncio.Task[None]]:
        task = asyncio.ensure_future(straggler())
        await asyncio.sleep(0)
        return "whole", task

    result, _ = signals.run(work())

    assert (result, signals.received) == ("whole", True)


def test_second_signal_cancels_the_run() -> None:
    stop = StopRequest()

    async def work() -> str:
        os.kill(os.getpid(), signal.SIGTERM)
        await stop.wait_requested()
        os.kill(os.getpid(), signal.SIGHUP)
        return await hang(stop)

    with pytest.raises(KeyboardInterrupt):
        SignalAwareRunner(stop).run(work())


def test_run_canceled_by_a_signal_can_still_return_a_result() -> None:
    """A remediation needs this to report a write that is in flight."""
    stop = StopRequest()

    async def work() -> str:
        os.kill(os.getpid(), signal.SIGINT)
        await stop.wait_requested()
        os.kill(os.getpid(), signal.SIGINT)
        try:
            return await hang(stop)
        except asyncio.CancelledError:
            return "not known"

    assert SignalAwareRunner(stop).run(work()) == "not known"


def test_first_signal_cancels_a_run_without_a_stop_request() -> None:

    async def work() -> str:
        os.kill(os.getpid(), signal.SIGHUP)
        return await hang(StopRequest())

    with pytest.raises(KeyboardInterrupt):
        SignalAwareRunner().run(work())


def test_ignored_sighup_stays_ignored() -> None:
    """This is how nohup works."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    raise_on_signals()
    stop = StopRequest()

    async def work() -> str:
        os.kill(os.getpid(), signal.SIGHUP)
        await asyncio.sleep(0.05)
        return "whole"

    assert SignalAwareRunner(stop).run(work()) == "whole"
    signal.raise_signal(signal.SIGHUP)
    assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    assert stop.reason is None


LATE_SIGNAL = """
import os, posix, signal, sys, threading, time
from lockdoctor.cli import main

def interrupt(*_, kill=os.kill, pid=os.getpid(), number=signal.SIGINT):
    kill(pid, number)

def hang():
    os._exit = posix._exit  # coverage's version saves its data, and each signal would restart that
    threading.main_thread().join()
    while True:  # Python does not handle a signal that comes just before it starts to wait
        interrupt()
        time.sleep(0.1)

main.main = lambda _: 1
{}
main.run()
"""


@pytest.mark.parametrize(
    ("moment", "status"),
    [
        pytest.param("main.main = interrupt", 130, id="outside the command's handlers"),
        pytest.param("main.discard_closed_streams = interrupt", 1, id="last flush"),
        pytest.param("threading.Thread(target=hang).start()", 1, id="a thread blocks the exit"),
        # Python clears sys.last_value after it has reset the signal handlers.
        pytest.param("sys.last_value = type('', (), {'__del__': interrupt})()", 1, id="finalizing"),
    ],
)
def test_signal_during_exit_gives_a_status_and_no_traceback(moment: str, status: int) -> None:
    command = [sys.executable, "-c", LATE_SIGNAL.format(moment)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert (done.returncode, done.stderr) == (status, "")


FULL_PIPE = """
import os, signal, sys, time
from lockdoctor.cli import main
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.runtime import signals

def write():
    sys.stdout.write("a report")
    os.write(2, b"writing")
    sys.stdout.flush()

async def stopped():
    signal.raise_signal(signal.SIGTERM)

async def write_in_loop():
    write()

def report_after_signal():
    signals.SignalAwareRunner(StopRequest()).run(stopped())
    with signals.FinishingReport():
        write()

signals.GRACE_S = 0.2
main._parse = lambda _: lambda: ({}, 130)[1]
main.run()
"""


@pytest.mark.parametrize(
    ("command", "awaits_signal"),
    [
        pytest.param("write()", True, id="as lint and history write"),
        pytest.param("report_after_signal()", False, id="a signal before the report"),
        pytest.param(
            "signals.SignalAwareRunner(StopRequest()).run(write_in_loop())",
            True,
            id="as watch does",
        ),
    ],
)
def test_one_signal_ends_a_command_whose_output_nobody_reads(command, awaits_signal) -> None:
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    os.write(writer, bytes(1 << 22))  # as much as fits
    os.set_blocking(writer, True)
    program = [sys.executable, "-c", FULL_PIPE.format(command)]
    with subprocess.Popen(program, stdout=writer, stderr=subprocess.PIPE) as running:
        try:
            assert running.stderr.read(7) == b"writing"
            if awaits_signal:
                running.terminate()
            assert (running.wait(20), running.stderr.read()) == (130, b"")
        finally:
            running.kill()
            os.close(reader)
            os.close(writer)


def test_slow_report_after_a_signal_is_not_cut_while_its_reader_keeps_up() -> None:
    command = "(signals.record_signal(signal.SIGTERM), time.sleep(0.5), write())"
    program = [sys.executable, "-c", FULL_PIPE.format(command)]

    done = subprocess.run(program, capture_output=True, timeout=60, check=False)

    assert (done.returncode, done.stdout) == (130, b"a report")


def test_long_report_after_a_signal_is_not_cut_while_its_reader_lags_behind() -> None:
    size = 1 << 21
    command = f"(signals.record_signal(signal.SIGTERM), time.sleep(0.3), print('x' * {size}))"
    program = [sys.executable, "-c", FULL_PIPE.format(command)]
    received = 0

    with subprocess.Popen(program, stdout=subprocess.PIPE) as running:
        while chunk := running.stdout.read(1 << 16):
            received += chunk.count(b"x")
            time.sleep(0.005)  # the pipe is full nearly all the time

    assert (running.returncode, received) == (130, size)


def test_time_that_was_spent_before_counts_toward_the_timeout() -> None:
    stop = StopRequest()

    asyncio.run(run_with_timeout(until_stopped(stop), stop, 6000, spent_s=6000))

    assert "--timeout 6000s" in stop.reason
