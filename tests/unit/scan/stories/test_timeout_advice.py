"""A run that `--timeout` stops says how far it got, and suggests a timeout that will do."""

import asyncio
import time
from contextlib import suppress

import pytest

from lockdoctor.core.evidence.coverage import Stage
from lockdoctor.core.interfaces import SamplingProgress, StopRequest
from lockdoctor.errors import ClusterTimeoutError
from lockdoctor.runtime.signals import interruptible_analysis, run_with_timeout
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster


async def report_when_stopped(stop: StopRequest) -> str | None:
    await stop.wait_requested()
    return stop.reason


async def hang(_: StopRequest) -> None:
    await asyncio.Event().wait()


async def analyze_forever(_: StopRequest) -> None:
    with interruptible_analysis():
        while True:
            pass


def time_out(work, progress: SamplingProgress) -> str:
    """Return what a run with this progress says when it times out."""
    stop = StopRequest()
    stop.stage = Stage.READ_LEASES
    stop.measure_sampling = lambda: SamplingProgress() if stop.reason else progress
    try:
        return asyncio.run(run_with_timeout(work(stop), stop, 0.05))
    except ClusterTimeoutError as error:
        return str(error)


@pytest.mark.parametrize("work", [report_when_stopped, hang, analyze_forever])
def test_timeout_gives_the_leases_sampled_and_three_times_the_time_for_all(work):
    text = time_out(work, SamplingProgress(sampled=40_000, total=100_000, remaining_s=45.0))

    assert ", with 40,000 of 100,000 leases sampled; try `--timeout 3m`" in text
    assert "longer" not in text


def test_timeout_after_the_last_sample_gets_no_number_while_it_waits_for_keepalives():
    complete = SamplingProgress(sampled=9, total=9, remaining_s=0.0)

    assert "with 9 of 9 leases sampled; try `--timeout " in time_out(analyze_forever, complete)
    assert "try" not in time_out(report_when_stopped, complete)


def test_timeout_before_the_first_sample_estimates_nothing():
    text = time_out(hang, SamplingProgress(sampled=0, total=9, remaining_s=0.0))

    assert text.endswith("while sampling the leases. Use a longer --timeout.")


TIMEOUT_S, GRACE_PERIOD_S = 40.0, 4.0


@pytest.mark.parametrize(
    ("stage", "progress", "is_stopped"),
    [
        (Stage.READ_LEASES, SamplingProgress(90, 100, GRACE_PERIOD_S - 0.1), False),
        (Stage.READ_LEASES, SamplingProgress(90, 100, GRACE_PERIOD_S), True),
        (Stage.READ_KEYS_AGAIN, SamplingProgress(100, 100, 0.0), False),
        (Stage.READ_LEASES, SamplingProgress(100, 100, 0.0), True),  # it waits for keepalives
        (Stage.READ_KEYS, SamplingProgress(0, 0, 0.0), True),
    ],
)
def test_run_is_stopped_early_unless_it_can_finish_before_it_is_canceled(
    stage: Stage, progress: SamplingProgress, *, is_stopped: bool
):
    stop = StopRequest()
    stop.stage, stop.measure_sampling = stage, lambda: progress

    async def finish_soon() -> None:
        for _ in range(100):
            await asyncio.sleep(0)

    spent_s = TIMEOUT_S - 2 * GRACE_PERIOD_S
    asyncio.run(run_with_timeout(finish_soon(), stop, TIMEOUT_S, spent_s))

    assert (stop.reason is not None) is is_stopped


def test_run_that_was_on_course_but_hangs_is_canceled_with_the_timeout_as_its_reason():
    stop = StopRequest()
    stop.stage, stop.measure_sampling = Stage.READ_LEASES, lambda: SamplingProgress(8, 9, 0.0)

    async def report_when_canceled() -> str | None:
        with suppress(asyncio.CancelledError):
            await hang(stop)
        return stop.reason

    reason = asyncio.run(run_with_timeout(report_when_canceled(), stop, 0.05))

    assert reason.startswith("stopped by `--timeout 0.05s` while sampling the leases, with 8 of 9")


def test_report_is_returned_if_storing_it_outlasts_the_timeout():
    stop = StopRequest()

    async def store_slowly() -> str:
        await stop.wait_requested()
        await asyncio.sleep(0)
        stop.stage = Stage.STORE_RUN
        time.sleep(1.1)  # noqa: ASYNC251  # as the history does
        for _ in range(100):  # closing the connection
            await asyncio.sleep(0)
        return "report"

    assert asyncio.run(run_with_timeout(store_slowly(), stop, 10.0, spent_s=8.0)) == "report"


def test_sampler_extrapolates_from_the_leases_that_it_has_sampled():
    cluster, stop = FakeCluster(FakeClock()), StopRequest()
    sampler = LeaseSampler(cluster, cluster.clock, stop, cluster.clock.now())
    for _ in range(6_000):
        sampler.track_session(cluster.grant(600))
    began_at = cluster.clock.now()

    async def stop_after_first_batch() -> None:
        stop.request("timeout")

    run(sampler.run(stop_after_first_batch))
    sampled, total, remaining_s = stop.measure_sampling()

    assert 0 < sampled < total == 6_000
    took_s = cluster.clock.now() - began_at
    assert remaining_s == pytest.approx(took_s * (total - sampled) / sampled)
    assert remaining_s > 0
