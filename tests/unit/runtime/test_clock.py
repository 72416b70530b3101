"""The system clock and the fake clock."""

import asyncio
import time
from pathlib import Path

import pytest

from lockdoctor.runtime.clock import SystemClock
from tests.support.fakes.cluster import FakeClock

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def test_system_clock_counts_from_the_unix_epoch() -> None:
    assert abs(SystemClock().now() - time.time()) < 5


def test_system_clock_is_monotonic() -> None:
    clock = SystemClock()

    moments = [clock.now() for _ in range(1000)]

    assert moments == sorted(moments)


def test_sleep_advances_the_clock_and_accepts_a_negative_duration() -> None:

    async def scenario() -> float:
        clock = SystemClock()
        before = clock.now()
        await clock.sleep(-1)
        await clock.sleep(0.05)
        return clock.now() - before

    assert asyncio.run(scenario()) >= 0.049


def test_fake_clock_wakes_sleepers_in_order() -> None:
    clock, woken = FakeClock(1000.0), []

    async def sleeper(seconds: float) -> None:
        await clock.sleep(seconds)
        woken.append(clock.now())

    async def scenario() -> None:
        await asyncio.gather(sleeper(3600), sleeper(1), sleeper(60))

    asyncio.run(scenario())
    assert woken == [1001.0, 1060.0, 4600.0]


def test_fake_clock_stands_still_while_a_task_is_runnable() -> None:
    clock = FakeClock(0.0)

    async def worker() -> float:
        for _ in range(20):
            await asyncio.sleep(0)
        return clock.now()

    async def scenario() -> float:
        sleeping = asyncio.ensure_future(clock.sleep(5))
        finished_at = await worker()
        await sleeping
        return finished_at

    assert asyncio.run(scenario()) == 0.0


def test_canceled_sleep_does_not_advance_the_fake_clock() -> None:
    clock = FakeClock(0.0)

    async def scenario() -> None:
        long = asyncio.ensure_future(clock.sleep(100))
        await asyncio.sleep(0)
        long.cancel()
        await clock.sleep(1)

    asyncio.run(scenario())
    assert clock.now() == 1.0


def test_clock_anchors_share_an_offset_and_boot_id() -> None:
    clock = SystemClock()

    first, second = clock.read_anchor(), clock.read_anchor()

    assert first.wall_at - first.steady_at == pytest.approx(second.wall_at - second.steady_at)
    assert abs(first.wall_at - clock.now()) < 5
    assert first.boot_id == second.boot_id


def test_boot_id_is_read_from_linux() -> None:
    if not BOOT_ID.exists():
        pytest.skip(f"this system has no {BOOT_ID}")

    assert SystemClock().read_anchor().boot_id == BOOT_ID.read_text(encoding="ascii").strip()
