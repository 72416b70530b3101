"""A run that `--timeout` stops says how far it got, and suggests a timeout that will do."""

from __future__ import annotations

import asyncio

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
