"""Grouping equivalent locks gives the same reports and output as analyzing each lock."""

import io
import os
import uuid
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.check.prometheus import write_prometheus
from lockdoctor.core.analysis.across_runs.verdict_cache import select_cacheable_locks
from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.output.json.report import write_document
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.output import page
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.repeated_scans import ONE_LOOK, looks, nothing

CLAIM = uuid.UUID("a3c9f1e0-a1b2-11f0-8000-0242ac120002").bytes
"""A python-etcd3 lock value: a UUID1, which embeds the client's time."""


def a_lock(cluster: FakeCluster, name: bytes) -> None:
    """Add a Go mutex."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_queue(cluster: FakeCluster, name: bytes) -> None:
    """Add a Go mutex with one waiter."""
    a_lock(cluster, name)
    a_lock(cluster, name)


def an_abandoned_queue(cluster: FakeCluster, name: bytes) -> None:
    """Add a Go mutex with one waiter, on leases that are never renewed."""
    for _ in range(2):
        lease = cluster.grant(8)
        cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_lost_lease(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose key outlives its lease, so that the lease is looked up twice."""
    lease = cluster.grant(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.lose(lease)


def a_claim(cluster: FakeCluster, name: bytes) -> None:
    """Add a python-etcd3 lock."""
    cluster.put(name, CLAIM, cluster.session(30))


def two_locks(cluster: FakeCluster, name: bytes) -> None:
    """Add two locks on one lease."""
    lease = cluster.session(30)
    for number in range(2):
        cluster.put(b"%s%d/%x" % (name, number, lease), b"", lease)


def a_denied_lock(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose lease lookup is denied."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.denied_leases.add(lease)


def an_expired_lock(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose expired lease etcd fails to revoke."""
    cluster.is_unable_to_revoke = True
    lease = cluster.grant(2)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_plain_key(cluster: FakeCluster, name: bytes) -> None:
    """Add a key without a lease."""
    cluster.put(name, b"v")


def a_slow_client(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose client renews late."""
    lease = cluster.session(30, renewed_every_s=28)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_long_lease(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose TTL is too long for any run to see a renewal."""
    lease = cluster.session(3600)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def an_ending_client(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose client stops, and which another client acquires later."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.at(cluster.now + 35, partial(cluster.stop_renewing, lease))
    cluster.at(cluster.now + 70, partial(a_lock, cluster, name))


def a_hand_over(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock whose waiter later becomes the holder."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    a_lock(cluster, name)
    cluster.at(cluster.now + 25, partial(cluster.revoke, lease))


def an_impatient_caller(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock on which a waiter has given up."""
    a_lock(cluster, name)
    lease = cluster.grant(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.revoke(lease)


def nested_locks(cluster: FakeCluster, name: bytes) -> None:
    """Add a lock that waits for an older lock under its prefix."""
    a_lock(cluster, name + b"/part")
    a_lock(cluster, name)


def a_leader(cluster: FakeCluster, name: bytes) -> None:
    """Add an election with one candidate."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), name, lease)


def an_unknown_key(cluster: FakeCluster, name: bytes) -> None:
    """Add a leased key that matches no recipe."""
    cluster.put(name, b"v", cluster.session(30))


CLIENTS = (
    *(a_lock, a_queue, an_abandoned_queue, a_lost_lease, a_claim, two_locks, a_denied_lock),
    *(an_expired_lock, a_plain_key, a_slow_client, a_long_lease, an_ending_client, a_hand_over),
    *(nested_locks, a_leader, an_unknown_key, an_impatient_caller),
)
LIMITS = (
    *(Limits(), Limits(max_hold_s=15.0), Limits(max_hold_s=100.0), Limits(max_ttl_s=3600.0)),
    *(Limits(kind=Kind.ELECTION), Limits(kind=Kind.LOCK), Limits(max_wait_s=10.0)),
)
PREFIXES = (b"/l/a/", b'/l/"%s\xff/')
RUNS = {"snapshot": (0, True), "scan": (40, True), "check": (0, False), "watch": (0, False)}
"""Per kind of run: the window in seconds, and whether it is a non-alerting run."""
MIXTURES = int(os.environ.get("MIXTURES", "6"))


def mixture(random: Random, clock: FakeClock) -> FakeCluster:
    """Return a cluster in which 70 clients of a few kinds start at a few random times."""
    cluster = FakeCluster(clock)
    cluster.latency_s = random.choice([0.001, 0.001, 0.05, 0.3])
    cluster.attached_keys_denied = random.random() < 0.2
    clients = [a_lock, a_lock, *random.sample(CLIENTS, 3)]
    moments = [cluster.now + delay_s for delay_s in (0, 0, 0, random.uniform(0, 70))]
    for number in range(70):
        name = b"%s%03d" % (random.choices(PREFIXES, (3, 1))[0], number)
        cluster.at(random.choice(moments), partial(random.choice(clients), cluster, name))
    for _ in range(random.randrange(2)):
        cluster.at(cluster.now + random.uniform(10, 90), cluster.change_leader)
    return cluster


async def play(kind: str, random: Random, history: Path) -> None:
    """Scan a random cluster several times, sometimes replacing its data in between."""
    clock, stop, (window_s, suspects) = FakeClock(), StopRequest(), RUNS[kind]
    cluster = mixture(random, clock)
    tables = tuple(ConfigTable(prefix, random.choice(LIMITS)) for prefix in PREFIXES)
    # A pattern for every tenth lock, a name for one, and a name that misses one by its slash.
    for subject, scope in (b"*7", Scope.PATTERN), (b"012", Scope.NAME), (b"013/", Scope.NAME):
        tables += (ConfigTable(PREFIXES[0] + subject, random.choice(LIMITS), scope=scope),)
    request = replace(
        ONE_LOOK, policy=Policy(tables=tables, is_alerting=not suspects), window_s=window_s
    )
    request = replace(
        request, uses_verdict_cache=kind == "check", prefixes=(random.choice([b"/l/", b""]),)
    )
    await clock.sleep(1)
    if kind == "watch":
        cluster.at(START + 80, stop.end_sampling)
        with patch("lockdoctor.scan.collector.REPORT_INTERVAL_S", 15):
            async for _ in scan_continuously(cluster, clock, request, stop):
                pass
        return
    for _ in range(4):
        anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
        with open_history(history, anchor) as opened:
            await scan(request, ScanEnvironment(cluster, clock, stop=stop, history=opened))
        if random.random() < 0.15:
            cluster = mixture(random, clock)
        await clock.sleep(random.choice([3, 12, 40, 310]))


def output_lines(report: Report) -> list[str]:
    """Return the report's lines in the terminal, JSON, Nagios and Prometheus formats."""
    out, limits = io.StringIO(), MetricLimits(warning={}, critical={})
    checked = CheckResult(report=report, took_s=0.0, limits=limits, first_run_unknown=False)
    out.write(page(scan_parts(report), 100))
    write_document(report, out)
    write_nagios(checked, out)
    write_prometheus(checked, out, {"cluster": "one"})
    return out.getvalue().splitlines()


def group_nothing(locks, _):
    return ([lock] for lock in locks)


@pytest.mark.timeout(70 * MIXTURES)
@pytest.mark.parametrize("kind", RUNS)
@pytest.mark.parametrize(
    "seeds", [range(1), pytest.param(range(1, MIXTURES), marks=pytest.mark.slow)]
)
def test_grouping_equivalent_locks_does_not_change_the_report(
    kind: str, seeds: range, tmp_path: Path
) -> None:
    """Set MIXTURES=300 to try more random clusters."""
    counted = []

    def compared(data: ScanData) -> Report:
        report = analyze(data)
        with patch("lockdoctor.core.analysis.prefix.group_equivalent_locks", group_nothing):
            one_by_one = analyze(data)
        assert report.all_locks == one_by_one.lock_groups
        assert output_lines(report) == output_lines(one_by_one)
        assert (
            select_cacheable_locks(data, report.lock_groups).keys()
            == select_cacheable_locks(data, report.all_locks).keys()
        )
        counted.append(len(report.all_locks) - len(report.lock_groups))
        return report

    with (
        patch("lockdoctor.scan.single_scan.analyze", compared),
        patch("lockdoctor.scan.continuous_scan.analyze", compared),
    ):
        for seed in seeds:
            run(play(kind, Random(f"{kind}{seed}"), tmp_path / str(seed)))  # noqa: S311 - no secret

    assert sum(counted) > len(counted)


def test_output_for_300_equivalent_locks_needs_only_three_reports(tmp_path: Path) -> None:

    def begin(cluster: FakeCluster) -> None:
        for number in range(300):
            a_lock(cluster, b"/l/%d" % number)

    (report,) = looks(tmp_path, begin, every_s=1.5)

    assert any("300 locks" in line for line in output_lines(report))
    assert [group.lock_count for group in report.lock_groups] == [1, 1, 298]
    assert "all_locks" not in vars(report)  # no output has expanded the groups
    assert len(report.all_locks) == 300
    assert "all_locks" in vars(report)


def test_steady_check_groups_the_leases_whose_last_reset_it_did_not_confirm(tmp_path: Path) -> None:
    def begin(cluster: FakeCluster) -> None:
        for number in range(30):
            a_lock(cluster, b"/l/%d" % number)

    *_, steady = looks(tmp_path, begin, nothing, nothing, every_s=90)

    assert all(lock.holder_trace.unconfirmed for lock in steady.all_locks)
    assert [group.lock_count for group in steady.lock_groups] == [1, 1, 28]
