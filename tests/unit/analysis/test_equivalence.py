"""Alike locks are counted: each report and each page is as if every lock were judged."""

from __future__ import annotations

import io
import os
import uuid
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.analyze import analyze
from lockdoctor.analysis.report import Report
from lockdoctor.analysis.scan_data import ScanData
from lockdoctor.analysis.verdict_cache import newly_cached
from lockdoctor.check.health import CheckResult
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.check.nagios import write_nagios
from lockdoctor.check.prometheus import write_prometheus
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.locks import Kind
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.model.prior_runs import ClockAnchor
from lockdoctor.output.json_report import write_document
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.output import page
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.unit.scan.test_with_history import ONE_LOOK, looks

CLAIM = uuid.UUID("a3c9f1e0-a1b2-11f0-8000-0242ac120002").bytes
"""As python-etcd3 writes it: the time of the client is in it."""


def a_lock(cluster: FakeCluster, name: bytes) -> None:
    """A lock of Go's client."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_queue(cluster: FakeCluster, name: bytes) -> None:
    """The same with a waiter."""
    a_lock(cluster, name)
    a_lock(cluster, name)


def an_abandoned_queue(cluster: FakeCluster, name: bytes) -> None:
    """The same, but no client renews the leases."""
    for _ in range(2):
        lease = cluster.grant(8)
        cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_lost_lease(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose lease is gone, but not its key: it is looked up twice."""
    lease = cluster.grant(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.lose(lease)


def a_claim(cluster: FakeCluster, name: bytes) -> None:
    """A lock of python-etcd3."""
    cluster.put(name, CLAIM, cluster.session(30))


def two_locks(cluster: FakeCluster, name: bytes) -> None:
    """Two locks on one lease."""
    lease = cluster.session(30)
    for number in range(2):
        cluster.put(b"%s%d/%x" % (name, number, lease), b"", lease)


def a_denied_lock(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose lease this user may not look up."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.denied_leases.add(lease)


def an_expired_lock(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose lease etcd does not end."""
    cluster.is_unable_to_revoke = True
    lease = cluster.grant(2)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_plain_key(cluster: FakeCluster, name: bytes) -> None:
    """A key without a lease."""
    cluster.put(name, b"v")


def a_slow_client(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose client renews late."""
    lease = cluster.session(30, renewed_every_s=28)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def a_long_lease(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose renewals no run sees."""
    lease = cluster.session(3600)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)


def an_ending_client(cluster: FakeCluster, name: bytes) -> None:
    """A lock whose client stops, and which another client takes later."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    cluster.at(cluster.now + 35, partial(cluster.stop_renewing, lease))
    cluster.at(cluster.now + 70, partial(a_lock, cluster, name))


def a_hand_over(cluster: FakeCluster, name: bytes) -> None:
    """A waiter that becomes the only key."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), b"", lease)
    a_lock(cluster, name)
    cluster.at(cluster.now + 25, partial(cluster.revoke, lease))


def nested_locks(cluster: FakeCluster, name: bytes) -> None:
    """A lock that waits for an older one below its name."""
    a_lock(cluster, name + b"/part")
    a_lock(cluster, name)


def a_leader(cluster: FakeCluster, name: bytes) -> None:
    """An election with one candidate."""
    lease = cluster.session(30)
    cluster.put(b"%s/%x" % (name, lease), name, lease)


def an_unknown_key(cluster: FakeCluster, name: bytes) -> None:
    """A key with a lease, of no recipe."""
    cluster.put(name, b"v", cluster.session(30))


PARTS = (
    *(a_lock, a_queue, an_abandoned_queue, a_lost_lease, a_claim, two_locks, a_denied_lock),
    *(an_expired_lock, a_plain_key, a_slow_client, a_long_lease, an_ending_client, a_hand_over),
    *(nested_locks, a_leader, an_unknown_key),
)
LIMITS = (
    *(Limits(), Limits(max_hold_s=15.0), Limits(max_hold_s=100.0), Limits(max_ttl_s=3600.0)),
    *(Limits(kind=Kind.ELECTION), Limits(kind=Kind.LOCK)),
)
FOLDERS = (b"/l/a/", b'/l/"%s\xff/')
RUNS = {"snapshot": (0, True), "scan": (40, True), "check": (0, False), "watch": (0, False)}
"""The window of each kind of run, and whether it suspects."""
MIXTURES = int(os.environ.get("MIXTURES", "6"))


def mixture(random: Random, clock: FakeClock) -> FakeCluster:
    """Return a cluster in which many clients of a few kinds begin at a few moments."""
    cluster = FakeCluster(clock)
    cluster.latency_s = random.choice([0.001, 0.001, 0.05, 0.3])
    cluster.attached_keys_denied = random.random() < 0.2
    parts = [a_lock, a_lock, *random.sample(PARTS, 3)]
    moments = [cluster.now + each for each in (0, 0, 0, random.uniform(0, 70))]
    for number in range(70):
        name = b"%s%03d" % (random.choices(FOLDERS, (3, 1))[0], number)
        cluster.at(random.choice(moments), partial(random.choice(parts), cluster, name))
    for _ in range(random.randrange(2)):
        cluster.at(cluster.now + random.uniform(10, 90), cluster.change_leader)
    return cluster


async def play(kind: str, random: Random, history: Path) -> None:
    """Examine a mixture several times; in some, the data are replaced in between."""
    clock, stop, (window_s, suspects) = FakeClock(), StopRequest(), RUNS[kind]
    cluster = mixture(random, clock)
    rules = tuple(Rule(each, random.choice(LIMITS)) for each in FOLDERS)
    request = replace(
        ONE_LOOK, policy=Policy(rules=rules, is_alerting=not suspects), window_s=window_s
    )
    request = replace(
        request, uses_verdict_cache=kind == "check", prefixes=(random.choice([b"/l/", b""]),)
    )
    await clock.sleep(1)
    if kind == "watch":
        cluster.at(START + 80, stop.end_watch)
        with patch("lockdoctor.scan.collector.REPORT_INTERVAL_S", 15):
            async for _ in scan_continuously(cluster, clock, request, stop):
                pass
        return
    for _ in range(4):
        mark = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
        with open_history(history, mark) as opened:
            await scan(request, ScanEnvironment(cluster, clock, stop=stop, history=opened))
        if random.random() < 0.15:
            cluster = mixture(random, clock)
        await clock.sleep(random.choice([3, 12, 40, 310]))


def pages(report: Report) -> list[str]:
    """Return the lines of all that is printed from counted locks."""
    out, limits = io.StringIO(), MetricLimits(warning={}, critical={})
    checked = CheckResult(report=report, took_s=0.0, limits=limits, first_run_unknown=False)
    out.write(page(scan_parts(report), 100))
    write_document(report, out)
    write_nagios(checked, out)
    write_prometheus(checked, out, {"cluster": "one"})
    return out.getvalue().splitlines()


@pytest.mark.timeout(20 * MIXTURES)
@pytest.mark.parametrize("kind", RUNS)
@pytest.mark.parametrize(
    "seeds", [range(1), pytest.param(range(1, MIXTURES), marks=pytest.mark.slow)]
)
def test_counting_changes_no_report(kind: str, seeds: range, tmp_path: Path) -> None:
    """The same verdicts, evidence, ages, order and counts. MIXTURES=300 tries more of them."""
    counted = []

    def compared(data: ScanData) -> Report:
        report = analyze(data)
        with patch("lockdoctor.analysis.prefix.NAMED", 10**6):
            one_by_one = analyze(data)
        assert report.all_locks == one_by_one.lock_groups
        assert pages(report) == pages(one_by_one)
        assert (
            newly_cached(data, report.lock_groups).keys()
            == newly_cached(data, report.all_locks).keys()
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


def test_the_short_pages_need_no_report_on_each_lock(tmp_path: Path) -> None:
    """Of 300 alike locks, three are judged."""

    def begin(cluster: FakeCluster) -> None:
        for number in range(300):
            a_lock(cluster, b"/l/%d" % number)

    (report,) = looks(tmp_path, begin, every_s=1.5)

    assert any("300 locks" in page for page in pages(report))
    assert [each.number for each in report.lock_groups] == [1, 1, 298]
    assert "locks" not in vars(report)
