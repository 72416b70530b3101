"""Tests that a scan finishes as soon as more sampling cannot change the result."""

import math
from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.inference.leadership import TERM_CONFIRM_DELAY_S
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.scan.leases.lease_sampler import MAX_PAUSE_S
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import MAX_CHARTED_UNKNOWN
from tests.support.effort import examples
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.continuous_scans import observed
from tests.support.scan.progress import leaked, watched
from tests.support.scan.scans import REQUEST, leak, lock, scanned, with_limit

IMMEDIATE_S = 0.1
LISTED_TWICE_S = 1.2
"""Time for a second lease list, which shows whether new sessions keep appearing."""


def sessions_pile_up(cluster: FakeCluster) -> None:
    """Leak one session per second, starting a minute before the scan."""
    for number in range(180):
        cluster.at(START + number, lambda: cluster.session(60))
    cluster._clock.advance(60.0)


def beside_a_lock(cluster: FakeCluster) -> None:
    """Leak sessions and hold a lock under /l/."""
    leak(cluster)
    sessions_pile_up(cluster)


def with_prefixes(*prefixes: bytes) -> ScanRequest:
    return replace(REQUEST, prefixes=prefixes)


@pytest.mark.parametrize("prefixes", [(b"l/",), (b"l/", b"/free/")])
def test_mistyped_prefix_is_reported_immediately(prefixes: tuple[bytes, ...]) -> None:
    report = scanned(beside_a_lock, with_prefixes(*prefixes))

    assert [hint.similar for hint in report.similar_prefixes] == [b"/l/"]
    assert report.watched_s < IMMEDIATE_S
    assert report.findings == ()
    assert not report.has_session_list


def test_mistyped_prefix_does_not_stop_scan_of_other_prefixes() -> None:

    def contended(cluster: FakeCluster) -> None:
        leak(cluster)
        leak(cluster)

    report = scanned(contended, with_prefixes(b"l/", b"/l/"))

    assert [finding.kind for finding in report.findings] == [VerdictKind.SUSPECTED_LEAK]
    assert [hint.prefix for hint in report.similar_prefixes] == [b"l/"]


CHECK = replace(REQUEST, window_s=0.0, mode=ScanMode.CHECK)


def test_continuous_scan_of_empty_prefix_sees_first_lock() -> None:

    def setting(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.at(START + 5.0, lambda: leak(cluster, b"l/first"))

    *_, last = observed(setting, 10.0, request=with_prefixes(b"l/"))

    assert last.report is not None
    assert [lock_report.lock.name for lock_report in last.report.all_locks] == [b"l/first"]


@pytest.mark.parametrize("request_", [CHECK, replace(REQUEST, decides_all_sessions=True)])
def test_check_and_all_sessions_sample_sessions_despite_mistyped_prefix(
    request_: ScanRequest,
) -> None:
    """The next check needs these samples, and revoking sessions needs no prefix."""
    report = scanned(beside_a_lock, replace(request_, prefixes=(b"l/",)))

    assert report.similar_prefixes
    assert report.has_session_list
    assert len(report.sessions) >= 60


def test_session_leak_is_found_under_empty_prefix() -> None:
    """A service that leaks sessions may leave its lock free most of the time."""
    report = scanned(sessions_pile_up, with_prefixes(b"/free/"))

    assert [finding.kind for finding in report.findings] == [VerdictKind.LEAKED_SESSION]
    assert report.empty_prefixes == (b"/free/",)


def registrations(cluster: FakeCluster) -> None:
    """Register more keys of unknown kind than a table can chart."""
    for number in range(MAX_CHARTED_UNKNOWN + 1):
        cluster.put(b"/l/node%d" % number, b"10.0.0.1:80", lease_id=cluster.session(60))


@pytest.mark.parametrize(("setting", "prefix"), [(registrations, b"/l/"), (leak, b"/l/orders/1")])
def test_unclassifiable_keys_do_not_prolong_scan(
    setting: Callable[[FakeCluster], object], prefix: bytes
) -> None:
    """Renewals reveal neither a key's kind nor the part of a queue outside the prefix."""
    report = scanned(setting, with_prefixes(prefix))

    assert {lock_report.verdict.kind for lock_report in report.all_locks} == {
        VerdictKind.UNDETERMINED
    }
    assert report.watched_s < IMMEDIATE_S


def test_two_keyless_leases_cost_only_a_second_lease_list() -> None:
    """A few keyless sessions are normal; the second list shows that they do not grow."""

    def setting(cluster: FakeCluster) -> None:
        registrations(cluster)
        for _ in range(2):
            cluster.session(60)

    report = scanned(setting)

    assert IMMEDIATE_S < report.watched_s < LISTED_TWICE_S
    assert len(report.sessions) == 2


def test_scan_stops_waiting_for_max_hold_once_lock_is_released() -> None:

    def setting(cluster: FakeCluster) -> None:
        key = lock(cluster, b"/l/job", cluster.session(10))
        cluster.at(START + 12.0, partial(cluster.delete, key))

    report = scanned(setting, with_limit(50.0))

    assert report.findings == ()
    assert report.watched_s < 20.0


@pytest.mark.parametrize("seconds", [0.5, 3.0, 15.0])
def test_enter_ends_scan_immediately(seconds: float) -> None:
    """With no unconfirmed renewal, the raft term does not need to be checked again."""
    _, report = watched(leaked, enter_at_s=seconds)

    assert seconds <= report.watched_s < seconds + IMMEDIATE_S


def mixed_cluster(
    ttls: list[int], crashed: list[int], pool: int, kinds: list[bytes]
) -> Callable[[FakeCluster], None]:
    """Return a setup with leaked locks, dead holders, idle sessions and other keys."""

    def setting(cluster: FakeCluster) -> None:
        for number, ttl_s in enumerate(ttls):
            leak(cluster, b"/l/leak%d" % number, ttl_s)
        for number, ttl_s in enumerate(crashed):
            lock(cluster, b"/l/dead%d" % number, cluster.grant(ttl_s))
        for _ in range(pool):
            cluster.session(60)
        for number, value in enumerate(kinds):
            cluster.put(b"/l/key%d" % number, value, lease_id=cluster.session(30))

    return setting


def findings(report: Report) -> list[tuple[VerdictKind, bytes | None]]:
    return sorted(
        (
            (finding.kind, finding.lock.name if finding.lock else None)
            for finding in report.findings
        ),
        key=str,
    )


@examples(40)
@given(
    ttls=st.lists(st.integers(2, 70), max_size=3),
    crashed=st.lists(st.integers(2, 70), max_size=2),
    pool=st.integers(0, 60),
    keys=st.lists(st.sampled_from([b"", b"data", b"{}"]), max_size=3),
    max_hold_s=st.sampled_from([math.inf, 5.0, 40.0]),
)
@example(ttls=[4], crashed=[], pool=1, keys=[], max_hold_s=40.0)
def test_early_finish_has_same_findings_as_full_scan(
    ttls: list[int], crashed: list[int], pool: int, keys: list[bytes], max_hold_s: float
) -> None:
    """`all_sessions` forces the scan to wait until every session has a verdict."""
    limits = Limits() if max_hold_s == math.inf else Limits(max_hold_s=max_hold_s)
    request = replace(REQUEST, policy=Policy(overrides=limits))
    setting = mixed_cluster(ttls, crashed, pool, keys)
    early, late = (
        scanned(setting, request),
        scanned(setting, replace(request, decides_all_sessions=True)),
    )

    assert findings(early) == findings(late)
    needed_s = late.watched_s
    if needed_s >= max_hold_s:
        # If both wait for the limit, either may end first. Each notices the limit when it next
        # wakes, and has to confirm the raft term only if its last sample showed a renewal.
        needed_s = max(needed_s, max_hold_s + MAX_PAUSE_S + TERM_CONFIRM_DELAY_S)
    assert early.watched_s <= needed_s + IMMEDIATE_S
