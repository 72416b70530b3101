"""A scan answers as soon as nothing that it waits for can change the answer."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.support.effort import examples
from tests.support.fakes.cluster import START, FakeCluster
from tests.unit.scan.test_continuous_scan import observed
from tests.unit.scan.test_progress import leaked, watched
from tests.unit.scan.test_single_scan import REQUEST, leak, lock, scanned, with_limit

AT_ONCE_S = 0.1
LISTED_TWICE_S = 1.2
"""A second list of the leases shows whether sessions come one after the other."""


def sessions_pile_up(cluster: FakeCluster) -> None:
    """Open a session each second and forget it, since a minute ago."""
    for number in range(180):
        cluster.at(START + number, lambda: cluster.session(60))
    cluster._clock.advance(60.0)


def beside_a_lock(cluster: FakeCluster) -> None:
    """Let sessions pile up, and hold a lock below /l/."""
    leak(cluster)
    sessions_pile_up(cluster)


def below(*prefixes: bytes) -> ScanRequest:
    return replace(REQUEST, prefixes=prefixes)


@pytest.mark.parametrize("prefixes", [(b"l/",), (b"l/", b"/free/")])
def test_a_mistyped_prefix_is_told_at_once(prefixes: tuple[bytes, ...]) -> None:
    """Whatever else happens in the cluster: the user wanted to know about other keys."""
    report = scanned(beside_a_lock, below(*prefixes))

    assert [each.similar for each in report.similar_prefixes] == [b"/l/"]
    assert report.watched_s < AT_ONCE_S
    assert report.findings == ()
    assert not report.lists_sessions


def test_a_mistyped_prefix_does_not_end_the_watch_of_others() -> None:
    """The locks below the other prefix are judged, and the hint is there, too."""

    def contended(cluster: FakeCluster) -> None:
        leak(cluster)
        leak(cluster)

    report = scanned(contended, below(b"l/", b"/l/"))

    assert [each.kind for each in report.findings] == [VerdictKind.SUSPECTED_LEAK]
    assert [each.prefix for each in report.similar_prefixes] == [b"l/"]


CHECK = replace(REQUEST, window_s=0.0, mode=ScanMode.CHECK)


def test_a_watch_waits_for_the_first_key() -> None:
    """Somebody who watches a prefix before the service starts sees its first lock."""

    def setting(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.at(START + 5.0, lambda: leak(cluster, b"l/first"))

    *_, last = observed(setting, 10.0, request=below(b"l/"))

    assert last.report is not None
    assert [each.lock.name for each in last.report.all_locks] == [b"l/first"]


@pytest.mark.parametrize("request_", [CHECK, replace(REQUEST, all_sessions=True)])
def test_sessions_matter_to_checks_and_revocations(request_: ScanRequest) -> None:
    """The next check needs the look-ups, and a revocation of sessions needs no prefix."""
    report = scanned(beside_a_lock, replace(request_, prefixes=(b"l/",)))

    assert report.similar_prefixes
    assert report.lists_sessions
    assert len(report.sessions) >= 60


def test_sessions_that_pile_up_are_found_without_a_lock() -> None:
    """A service that opens them without end leaves its lock free most of the time."""
    report = scanned(sessions_pile_up, below(b"/free/"))

    assert [each.kind for each in report.findings] == [VerdictKind.LEAKED_SESSION]
    assert report.empty_prefixes == (b"/free/",)


def registrations(cluster: FakeCluster) -> None:
    """Renew keys that can be locks or not."""
    for number in range(4):
        cluster.put(b"/l/node%d" % number, b"10.0.0.1:80", lease_id=cluster.session(60))


@pytest.mark.parametrize(("setting", "prefix"), [(registrations, b"/l/"), (leak, b"/l/orders/1")])
def test_keys_that_cannot_be_judged_are_not_waited_for(
    setting: Callable[[FakeCluster], object], prefix: bytes
) -> None:
    """Neither their kind nor the rest of a queue that the prefix cuts shows in renewals."""
    report = scanned(setting, below(prefix))

    assert {each.verdict.kind for each in report.all_locks} == {VerdictKind.UNDETERMINED}
    assert report.watched_s < AT_ONCE_S


def test_two_keyless_leases_delay_the_answer_by_a_second_list_only() -> None:
    """Sessions between two locks are normal: the last list shows that no others come."""

    def setting(cluster: FakeCluster) -> None:
        registrations(cluster)
        for _ in range(2):
            cluster.session(60)

    report = scanned(setting)

    assert AT_ONCE_S < report.watched_s < LISTED_TWICE_S
    assert len(report.sessions) == 2


def test_a_limit_is_waited_for_only_while_its_hold_lasts() -> None:
    """A healthy worker gives its lock back: that hold never exceeds its limit."""

    def setting(cluster: FakeCluster) -> None:
        key = lock(cluster, b"/l/job", cluster.session(10))
        cluster.at(START + 12.0, partial(cluster.delete, key))

    report = scanned(setting, with_limit(50.0))

    assert report.findings == ()
    assert report.watched_s < 20.0


@pytest.mark.parametrize("seconds", [0.5, 3.0, 15.0])
def test_enter_ends_the_run_at_once(seconds: float) -> None:
    """Without a renewal in doubt, the raft term needs no confirmation."""
    _, report = watched(leaked, enter_at_s=seconds)

    assert seconds <= report.watched_s < seconds + AT_ONCE_S


def world(
    ttls: list[int], crashed: list[int], pool: int, kinds: list[bytes]
) -> Callable[[FakeCluster], None]:
    """Return a setting of leaked locks, dead holders, idle sessions and other keys."""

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
        ((each.kind, each.lock.name if each.lock else None) for each in report.findings),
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
def test_an_early_answer_has_the_findings_of_a_late_one(
    ttls: list[int], crashed: list[int], pool: int, keys: list[bytes], max_hold_s: float
) -> None:
    """The long way waits until each session is decided."""
    limits = Limits() if max_hold_s == math.inf else Limits(max_hold_s=max_hold_s)
    request = replace(REQUEST, policy=Policy(overrides=limits))
    setting = world(ttls, crashed, pool, keys)
    early, late = scanned(setting, request), scanned(setting, replace(request, all_sessions=True))

    assert findings(early) == findings(late)
    assert early.watched_s <= late.watched_s + AT_ONCE_S
