"""Tests for resolving the argument of `show` to a lock, key or lease."""

from collections.abc import Callable

import pytest

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.notes import KeyIsData, KeysOmitted
from lockdoctor.core.report.report import Report
from lockdoctor.errors import AccessDeniedError, NotFoundError
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest, Subject
from lockdoctor.scan.resolve_target import MAX_QUEUES, scan_named
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.scans import lock

TTL_S = 12


class World:
    """A leaked lock with a waiter, a lock with a longer name beside it, and an idle session."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.holder = cluster.session(TTL_S)
        self.waiter = cluster.session(TTL_S)
        self.idle = cluster.session(TTL_S)
        self.key = lock(cluster, b"/l/orders", self.holder)
        lock(cluster, b"/l/orders", self.waiter)
        lock(cluster, b"/l/orders2", cluster.session(TTL_S))


def shown(
    subject: Callable[[World], tuple[bytes, LeaseId | None]],
    window_s: float = 60.0,
    change: Callable[[World], object] = lambda _: None,
) -> tuple[World, Report]:
    async def scenario() -> tuple[World, Report]:
        clock = FakeClock()
        world = World(FakeCluster(clock))
        change(world)
        name, lease_id = subject(world)
        request = ScanRequest(
            subjects=(Subject(name=name, lease_id=lease_id),),
            policy=Policy(),
            window_s=window_s,
            mode=ScanMode.SHOW,
        )
        report = await scan_named(request, ScanEnvironment(world.cluster, clock))
        return world, report

    return run(scenario())


def names(report: Report) -> list[bytes]:
    return [lock_report.lock.name for lock_report in report.all_locks]


def test_lock_name_shows_exactly_that_lock_and_samples_its_waiters() -> None:
    world, report = shown(lambda _: (b"/l/orders", None))

    assert names(report) == [b"/l/orders"]
    (lock_report,) = report.all_locks
    assert lock_report.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert lock_report.traces[world.waiter].renewals >= 2
    assert len(lock_report.waited_s) == 1
    assert lock_report.waited_s[0] > 1


def test_empty_name_shows_only_the_unnamed_lock() -> None:
    """Its keys start with a slash, like those of most other locks."""

    def unnamed(world: World) -> None:
        lock(world.cluster, b"", world.idle)

    _, report = shown(lambda _: (b"", None), change=unnamed)

    assert names(report) == [b""]


def test_key_shows_its_whole_queue() -> None:
    _, report = shown(lambda world: (world.key, None))

    assert names(report) == [b"/l/orders"]
    assert len(report.all_locks[0].lock.keys) == 2


def test_lease_shows_all_locks_it_holds_or_waits_for() -> None:

    def takes_another(world: World) -> None:
        lock(world.cluster, b"/l/other", world.waiter)

    _, report = shown(lambda world: (b"%x" % world.waiter, world.waiter), change=takes_another)

    assert sorted(names(report)) == [b"/l/orders", b"/l/other"]


def test_deadlock_is_detected_when_showing_one_of_its_locks() -> None:

    def waits_in_turn(world: World) -> None:
        lock(world.cluster, b"/l/other", world.waiter)
        lock(world.cluster, b"/l/other", world.holder)

    _, report = shown(lambda _: (b"/l/orders", None), change=waits_in_turn)

    assert names(report) == [b"/l/orders"]
    assert [finding.kind for finding in report.findings] == [
        VerdictKind.DEADLOCK,
        VerdictKind.SUSPECTED_LEAK,
    ]


def test_name_without_prefix_is_suggested_but_not_resolved() -> None:
    with pytest.raises(NotFoundError) as missing:
        shown(lambda _: (b"orders", None))

    assert missing.value.similar == b"/l/orders"


def test_keyless_lease_is_sampled_alone_and_shown_as_idle() -> None:
    world, report = shown(lambda world: (b"%x" % world.idle, world.idle))

    assert names(report) == []
    (session,) = report.sessions
    assert session.trace.lease_id == world.idle
    assert session.verdict.kind is VerdictKind.IDLE_SESSION
    assert not report.findings
    assert world.cluster.lookups <= 4


def test_hex_word_that_matches_no_lease_resolves_to_key() -> None:

    def writes_it(world: World) -> None:
        lease = world.cluster.session(TTL_S)
        world.cluster.put(b"beef", lease_id=lease)

    _, report = shown(lambda _: (b"beef", LeaseId(0xBEEF)), change=writes_it)

    assert names(report) == [b"beef"]


@pytest.mark.parametrize("by_lease", [False, True])
def test_patroni_leader_is_recognized_by_neighboring_member_keys(*, by_lease: bool) -> None:

    def patroni(world: World) -> None:
        member = b'{"conn_url": "postgres://a:5432/postgres", "api_url": "http://a:8008/patroni"}'
        world.cluster.put(b"/service/pg/leader", b"a", lease_id=world.idle)
        other = world.cluster.session(TTL_S)
        world.cluster.put(b"/service/pg/members/a", member, lease_id=other)

    def named(world: World) -> tuple[bytes, LeaseId | None]:
        return b"/service/pg/leader", world.idle if by_lease else None

    _, report = shown(named, change=patroni)
    (leader,) = report.all_locks

    assert (leader.lock.recipe, leader.lock.kind) == (Recipe("patroni"), Kind.ELECTION)
    assert leader.verdict.kind is VerdictKind.HEALTHY


def test_leader_key_without_patroni_members_stays_unknown() -> None:

    def leader(world: World) -> None:
        world.cluster.put(b"/app/leader", b"a", lease_id=world.idle)
        world.cluster.put(b"/app/members/a", b"{}", lease_id=world.idle)

    _, report = shown(lambda _: (b"/app/leader", None), change=leader)

    assert [lock_report.lock.kind for lock_report in report.all_locks] == [Kind.UNKNOWN]


def test_airlock_semaphore_is_shown_as_data_with_its_holders() -> None:
    name = b"com.coreos.airlock/groups/default/v1/semaphore"

    def semaphore(world: World) -> None:
        world.cluster.put(name, b'{"total_slots": 2, "holders": ["node-a", "node-b"]}')

    _, report = shown(lambda _: (name, None), window_s=0, change=semaphore)

    assert report.all_locks == ()
    assert report.notes == (KeyIsData(name, "airlock", b"node-a, node-b"),)


def test_lease_with_too_many_keys_is_truncated_with_note() -> None:

    def fills_it(world: World) -> None:
        for number in range(MAX_QUEUES + 5):
            world.cluster.put(b"/many/%03d" % number, lease_id=world.idle)

    _, report = shown(lambda world: (b"", world.idle), window_s=0, change=fills_it)

    assert len(report.all_locks) == MAX_QUEUES
    assert KeysOmitted(5) in report.notes


@pytest.mark.parametrize("lease_id", [None, LeaseId(0xBEEF)])
def test_partial_lock_name_is_not_found(lease_id: LeaseId | None) -> None:
    with pytest.raises(NotFoundError, match="has this name"):
        shown(lambda _: (b"/l/ord", lease_id))


def test_lease_with_unreadable_keys_is_an_error() -> None:
    """Otherwise it would be mistaken for a keyless lease."""

    def denies(world: World) -> None:
        world.cluster.attached_keys_denied = True

    with pytest.raises(AccessDeniedError, match="Give the lock name or key"):
        shown(lambda world: (b"", world.holder), change=denies)
