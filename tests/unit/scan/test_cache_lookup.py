"""Tests that the verdict cache saves lookups without changing a check's findings."""

import dataclasses
from collections import Counter
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.metrics import compute_metrics
from lockdoctor.core.analysis.across_runs import verdict_cache as cached
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.scan.cache_lookup import MAX_RECHECKED_LEASES
from tests.simulation.clients.layouts import Layout
from tests.simulation.clients.locking import Client
from tests.simulation.draw import world
from tests.simulation.play import play
from tests.simulation.world import RunSpec, World
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.repeated_scans import ONE_LOOK, UNLIMITED, looks

CHECK = replace(UNLIMITED, uses_verdict_cache=True)
LIMITED = replace(ONE_LOOK, uses_verdict_cache=True)
LOCKS = 200


def nothing(_: FakeCluster) -> None:
    """Leave the cluster unchanged between two checks."""


def take_locks(cluster: FakeCluster) -> list[LeaseId]:
    """Hold many locks, each in a session of its own."""
    leases = [cluster.session(60) for _ in range(LOCKS)]
    for number, lease_id in enumerate(leases):
        cluster.put(b"/l/%03d/%x" % (number, lease_id), lease_id=lease_id)
    return leases


def test_cached_locks_are_counted_but_mostly_not_looked_up(tmp_path: Path) -> None:
    first, second, third, fourth = looks(
        tmp_path, take_locks, nothing, nothing, nothing, every_s=61.0, request=CHECK
    )

    assert first.lookups == second.lookups == LOCKS
    budget = cached.SPOT_CHECK_COUNT + LOCKS // cached.REFRESH_RUNS
    assert third.lookups <= budget + 1
    assert fourth.lookups <= budget + 1
    assert compute_metrics(fourth, 0.0).locks == compute_metrics(fourth, 0.0).held == LOCKS
    assert compute_metrics(fourth, 0.0).oldest_hold_s == pytest.approx(183, abs=3)


def test_cached_lock_is_looked_up_and_reported_once_past_max_hold(tmp_path: Path) -> None:
    reports = looks(tmp_path, take_locks, *[nothing] * 5, every_s=70.0, request=LIMITED)

    assert [len(report.findings) for report in reports] == [0, 0, 0, 0, 0, LOCKS]
    assert {verdict.kind for verdict in reports[-1].findings} == {VerdictKind.LEAKED_LOCK}
    assert reports[-1].lookups >= LOCKS
    assert sum(report.lookups for report in reports[2:-1]) < LOCKS


def test_new_waiter_triggers_lookup_of_cached_lock(tmp_path: Path) -> None:

    def wait(cluster: FakeCluster) -> None:
        lease_id = cluster.session(60)
        cluster.put(b"/l/007/%x" % lease_id, lease_id=lease_id)

    reports = looks(tmp_path, take_locks, nothing, nothing, wait, every_s=61.0, request=CHECK)

    (lock,) = (lock_report for lock_report in reports[-1].all_locks if lock_report.lock.waiters)
    assert lock.lock.name == b"/l/007"
    assert lock.holder_trace is not None
    assert lock.holder_trace.renewals > 0
    assert reports[-1].lookups <= cached.SPOT_CHECK_COUNT + LOCKS // cached.REFRESH_RUNS + 3


def test_spot_check_that_finds_overdue_lease_bypasses_cache(tmp_path: Path) -> None:
    """When etcd fails to revoke, expired leases stay in the lease list and keep their keys."""

    def stop_all(cluster: FakeCluster) -> None:
        cluster.is_unable_to_revoke = True
        for lease_id in list(cluster._leases):
            cluster.stop_renewing(lease_id)

    steps = (take_locks, nothing, nothing, stop_all, nothing)
    reports = looks(tmp_path, *steps, every_s=61.0, request=CHECK)

    assert reports[3].lookups == LOCKS + cached.SPOT_CHECK_COUNT
    assert reports[-1].cached == ()


def test_cache_works_without_permission_to_list_leases(tmp_path: Path) -> None:
    """A key that still has its lease proves that the lease exists."""

    def take_unlisted(cluster: FakeCluster) -> None:
        cluster.lease_list_denied = True
        take_locks(cluster)

    *_, last = looks(tmp_path, take_unlisted, *[nothing] * 3, every_s=61.0, request=CHECK)

    assert last.lookups <= cached.SPOT_CHECK_COUNT + LOCKS // cached.REFRESH_RUNS + 1


def test_few_unrelated_leases_are_counted_as_soon_as_they_are_keyless(tmp_path: Path) -> None:

    def register(cluster: FakeCluster) -> None:
        for number in range(MAX_RECHECKED_LEASES):
            cluster.put(b"/services/%d" % number, lease_id=cluster.session(60))

    def deregister(cluster: FakeCluster) -> None:
        for number in range(20):
            cluster.delete(b"/services/%d" % number)

    first, second = looks(tmp_path, register, deregister, every_s=61.0, request=CHECK)

    assert (len(first.sessions), len(second.sessions)) == (0, 20)


def test_many_unrelated_leases_are_looked_up_only_in_first_check(tmp_path: Path) -> None:
    leases = MAX_RECHECKED_LEASES + 1

    def register(cluster: FakeCluster) -> None:
        for number in range(leases):
            cluster.put(b"/services/%d" % number, lease_id=cluster.session(60))

    first, second = looks(tmp_path, register, nothing, every_s=61.0, request=CHECK)

    assert first.lookups == leases
    assert second.lookups <= leases // cached.REFRESH_RUNS + 2


def checks(number: int) -> World:
    """Generate a world of mostly uncontended locks and many consecutive checks."""
    drawn = world(number)
    clients: list[Client] = []
    for place, client in enumerate(drawn.clients):
        changed: dict[str, Any] = {"layout": Layout.GO}
        if hasattr(client, "waiters") and place % 3:
            changed["waiters"] = 0
        clients.append(dataclasses.replace(client, **changed))
    every_s = (20.0, 61.0, 150.0)[number % 3]
    return dataclasses.replace(
        drawn,
        clients=tuple(clients),
        looks=tuple(RunSpec(5.0 + every_s * place) for place in range(4 + number % 6)),
        keys_of_leases_denied=False,
        leases_denied=0,
        treats=False,
    )


def summarize(report: Report) -> tuple[Counter[object], int, int, int]:
    """Return the parts of a report that must not depend on the cache."""
    findings: Counter[object] = Counter(
        (finding.kind, finding.lock, finding.severity) for finding in report.findings
    )
    numbers = compute_metrics(report, 0.0)
    return findings, numbers.locks, numbers.held, numbers.waiters


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 40, 10))
def test_cached_check_has_same_findings_as_uncached_in_simulated_worlds(first: int) -> None:
    for scenario in map(checks, range(first, first + 10)):
        with mock.patch.object(cached, "SPOT_CHECK_COUNT", 1):  # so that it misses most leases
            with_cache, without_cache = (
                play(scenario),
                play(dataclasses.replace(scenario, examines_all=True)),
            )

        assert [summarize(run.report) for run in with_cache.runs] == [
            summarize(run.report) for run in without_cache.runs
        ]
