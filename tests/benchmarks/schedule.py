"""Benchmark the memory, CPU and lookups needed to sample a million leases, without etcd."""

import argparse
import asyncio
import json
import math
import resource
import sys
import time
from collections.abc import AsyncIterator, Iterable
from dataclasses import asdict, dataclass
from functools import partial
from typing import cast

from rich.console import Console

from lockdoctor.core.interfaces import Cluster, StopRequest
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from tests.support.paths import ROOT

RESULT = ROOT / "build" / "bench-schedule.json"

RENEWALS_NEEDED = 2
"""Renewals to prove for each lease."""
TTL_S = 60
LOOKUPS_PER_S = 5_000
"""Lookups per second, matching a scan's rate limit."""
WINDOW_S = 3_600.0
TERM = 2
MEGA = 1e6


class LeapingClock:
    """A clock whose sleep takes no time."""

    def __init__(self) -> None:
        """Start at an arbitrary fixed time."""
        self.at = 1_790_000_000.0

    def now(self) -> float:
        """Seconds since the Unix epoch."""
        return self.at

    async def sleep(self, seconds: float) -> None:
        """Advance the clock without waiting."""
        self.at += seconds
        await asyncio.sleep(0)


class RenewingCluster:
    """A fake cluster whose leases are renewed every third of their TTL."""

    def __init__(self, clock: LeapingClock) -> None:
        """Use `clock` to simulate a scan's rate limit."""
        self._clock = clock

    async def read_leases(
        self, lease_ids: Iterable[LeaseId], *, with_keys: bool
    ) -> AsyncIterator[Sample | FailedSample]:
        """Look up leases. All samples in a batch share their timestamps."""
        ids = list(lease_ids)
        asked_at = self._clock.at
        self._clock.at += len(ids) / LOOKUPS_PER_S
        for lease_id in ids:
            renewed_for_s = math.fmod(asked_at + lease_id * 0.618, TTL_S / 3)
            yield LeaseSample(
                lease_id=lease_id,
                asked_at=asked_at,
                answered_at=self._clock.at,
                granted_ttl_s=TTL_S,
                remaining_ttl_s=math.trunc(TTL_S - renewed_for_s),
                raft_term=TERM,
                attached_keys=() if with_keys else None,
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class SamplingCost:
    """The cost of sampling many leases."""

    leases: int
    looks_per_lease: float
    simulated_s: float
    """Simulated duration, which is at least the number of lookups divided by the rate limit."""
    cpu_s: float
    cpu_us_per_look: float
    planned_mb: float
    """Memory used by the schedule before the first lookup."""
    peak_mb: float
    """Peak memory, including all samples kept for analysis."""


def plan(leases: int) -> SamplingCost:
    """Sample `leases` leases until each is proven to be kept alive."""
    clock = LeapingClock()
    sampler = LeaseSampler(
        cast("Cluster", RenewingCluster(clock)), clock, StopRequest(), clock.at + WINDOW_S
    )
    before_mb, began, began_at = peak_mb(), time.process_time(), clock.at
    for number in range(1, leases + 1):
        key = LockKey(
            key=b"", create_revision=1, mod_revision=1, version=1, lease_id=LeaseId(number)
        )
        sampler.track(key, RENEWALS_NEEDED)
    planned_mb = peak_mb() - before_mb
    asyncio.run(sampler.run(partial(asyncio.sleep, 0)))
    cpu_s = time.process_time() - began
    return SamplingCost(
        leases=leases,
        looks_per_lease=sampler.lookup_count / leases,
        simulated_s=clock.at - began_at,
        cpu_s=cpu_s,
        cpu_us_per_look=cpu_s / sampler.lookup_count * MEGA,
        planned_mb=planned_mb,
        peak_mb=peak_mb(),
    )


def peak_mb() -> float:
    """Return this process's peak memory in megabytes."""
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit / MEGA


def main() -> None:
    """Run the benchmark, print the results, and write build/bench-schedule.json."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--leases", type=int, default=1_000_000)
    planned = plan(parser.parse_args().leases)
    RESULT.parent.mkdir(exist_ok=True)
    RESULT.write_text(json.dumps(asdict(planned), indent=2) + "\n", encoding="utf-8")
    Console().print(
        f"{planned.leases:,} leases: {planned.looks_per_lease:.2f} looks each in "
        f"{planned.simulated_s:,.0f} simulated seconds; {planned.cpu_s:.1f} s of CPU, "
        f"{planned.cpu_us_per_look:.0f} us for each look; "
        f"{planned.planned_mb:.0f} MB to plan them, "
        f"{planned.peak_mb:.0f} MB at the peak with all that was read",
        soft_wrap=True,
        highlight=False,
    )


if __name__ == "__main__":
    main()
