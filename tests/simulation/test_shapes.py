"""Tests that no shape of a healthy service gets a finding, and that none hides a leak."""

import pytest

from tests.simulation.clients.shapes import LONG_JOBS, Service
from tests.simulation.shapes import END_S, LULLS_S, draw_service, find_mistakes
from tests.support.shapes import AXES, EXPORT, Shape

pytestmark = pytest.mark.slow

SEEDS = (0, 4, 7, 14, 17)
"""Enough for every value of every axis. `python -m tests.simulation.shapes` runs more."""


def test_seeds_cover_every_value_of_every_axis() -> None:
    shapes = [draw_service(seed, leaks=False).shape for seed in SEEDS]

    for axis, values in AXES.items():
        assert {getattr(shape, axis) for shape in shapes} == set(values)


@pytest.mark.parametrize("seed", SEEDS)
def test_healthy_service_gets_no_finding(seed: int) -> None:
    assert find_mistakes(draw_service(seed, leaks=False)) == set()


@pytest.mark.parametrize("seed", SEEDS)
def test_leak_is_reported_with_only_the_locks_behind_it(seed: int) -> None:
    assert find_mistakes(draw_service(seed, leaks=True)) == set()


@pytest.mark.parametrize("leak", ["", EXPORT])
def test_replicas_that_take_turns_on_one_session_each_are_no_deadlock(leak: str) -> None:
    shape = Shape(leak=leak)

    assert find_mistakes(Service(shape=shape, ttl_s=60, lulls_s=LULLS_S)) == set()


@pytest.mark.parametrize(
    ("call", "long_jobs_s", "alerts"),
    [
        ("try", 500.0, set()),
        ("try", 2 * END_S, {"blocked-queue"}),
        ("timeout", 500.0, set()),
        ("timeout", 2 * END_S, {"blocked-queue"}),
    ],
    ids=["polling", "polling for over 10m", "retrying", "retrying for over 10m"],
)
def test_long_jobs_on_shared_sessions_are_no_deadlock_if_their_requests_give_up(
    call: str, long_jobs_s: float, alerts: set[str]
) -> None:
    shape = Shape(call=call, replicas=2, goroutines=1)
    service = Service(shape=shape, ttl_s=60, lulls_s=LULLS_S, long_jobs_s=long_jobs_s)

    found = find_mistakes(service)

    for command in ("check", "serve"):
        assert {mistake.what for mistake in found if mistake.command == command} == alerts
    assert not any(mistake.what == "deadlock" for mistake in found)
    assert {mistake.lock for mistake in found} == {service.home + job.encode() for job in LONG_JOBS}
