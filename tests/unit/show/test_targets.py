"""Finding what a word means, and examining just that."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from lockdoctor.analysis.notes import KeysLeftOut, NamedData
from lockdoctor.analysis.report import Report
from lockdoctor.errors import AccessDeniedError, NotFoundError
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Kind, Recipe
from lockdoctor.locks.policy import Policy
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import NamedRequest, ScanMode, Subject
from lockdoctor.scan.resolve_target import MAX_QUEUES, scan_named
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.unit.scan.test_single_scan import lock

TTL_S = 12


class World:
    """A leaked lock with a waiter, a lock with a longer name beside it, and an idle session."""

    def __init__(self, cluster: FakeCluster) -> None:
        """Lay it out."""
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
    async def story() -> tuple[World, Report]:
        clock = FakeClock()
        world = World(FakeCluster(clock))
        change(world)
        name, lease_id = subject(world)
        request = NamedRequest(
            subjects=(Subject(name=name, lease_id=lease_id),),
            policy=Policy(),
            window_s=window_s,
            mode=ScanMode.SHOW,
            whole_queue=True,
        )
        report = await scan_named(request, ScanEnvironment(world.cluster, clock))
        return world, report

    return run(story())


def names(report: Report) -> list[bytes]:
    return [each.lock.name for each in report.all_locks]


def test_a_lock_by_its_name() -> None:
    """With those who wait, watched as closely as the holder; not one whose name is longer."""
    world, report = shown(lambda _: (b"/l/orders", None))

    assert names(report) == [b"/l/orders"]
    (found,) = report.all_locks
    assert found.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert found.traces[world.waiter].renewals >= 2
    assert len(found.waited_s) == 1
    assert found.waited_s[0] > 1


def test_the_lock_of_the_empty_name() -> None:
    """Its keys begin with a slash, as those of most other locks do."""

    def unnamed(world: World) -> None:
        lock(world.cluster, b"", world.idle)

    _, report = shown(lambda _: (b"", None), change=unnamed)

    assert names(report) == [b""]


def test_a_lock_by_one_of_its_keys() -> None:
    """The key of any contender leads to the whole queue."""
    _, report = shown(lambda world: (world.key, None))

    assert names(report) == [b"/l/orders"]
    assert len(report.all_locks[0].lock.keys) == 2


def test_the_locks_of_a_lease() -> None:
    """All of them, whether it holds or waits."""

    def takes_another(world: World) -> None:
        lock(world.cluster, b"/l/other", world.waiter)

    _, report = shown(lambda world: (b"%x" % world.waiter, world.waiter), change=takes_another)

    assert sorted(names(report)) == [b"/l/orders", b"/l/other"]


def test_a_lock_of_a_deadlock() -> None:
    """The other lock is followed, so the page of one lock says what a scan says."""

    def waits_in_turn(world: World) -> None:
        lock(world.cluster, b"/l/other", world.waiter)
        lock(world.cluster, b"/l/other", world.holder)

    _, report = shown(lambda _: (b"/l/orders", None), change=waits_in_turn)

    assert names(report) == [b"/l/orders"]
    assert [each.kind for each in report.findings] == [VerdictKind.DEADLOCK]


def test_a_name_without_its_folder() -> None:
    """It is proposed with its folder, not taken for it."""
    with pytest.raises(NotFoundError) as missing:
        shown(lambda _: (b"orders", None))

    assert missing.value.similar == b"/l/orders"


def test_a_lease_without_keys() -> None:
    """It is watched by itself, and no other lease of the cluster is."""
    world, report = shown(lambda world: (b"%x" % world.idle, world.idle))

    assert names(report) == []
    (session,) = report.sessions
    assert session.trace.lease_id == world.idle
    assert session.verdict.kind is VerdictKind.IDLE_SESSION
    assert not report.findings
    assert world.cluster.lookups <= 4


def test_a_word_that_looks_like_a_lease_but_is_a_key() -> None:
    """Where there is no such lease, the key of that name is meant."""

    def writes_it(world: World) -> None:
        lease = world.cluster.session(TTL_S)
        world.cluster.put(b"beef", lease_id=lease)

    _, report = shown(lambda _: (b"beef", LeaseId(0xBEEF)), change=writes_it)

    assert names(report) == [b"beef"]


@pytest.mark.parametrize("by_lease", [False, True])
def test_a_key_whose_neighbors_show_its_kind(*, by_lease: bool) -> None:
    """Patroni's leader is an election here, too, as in a scan: its members are read beside it."""

    def patroni(world: World) -> None:
        member = b'{"conn_url": "postgres://a:5432/postgres", "api_url": "http://a:8008/patroni"}'
        world.cluster.put(b"/service/pg/leader", b"a", lease_id=world.idle)
        other = world.cluster.session(TTL_S)
        world.cluster.put(b"/service/pg/members/a", member, lease_id=other)

    def named(world: World) -> tuple[bytes, LeaseId | None]:
        return b"/service/pg/leader", world.idle if by_lease else None

    _, report = shown(named, change=patroni)
    (leader,) = report.all_locks

    assert (leader.lock.recipe, leader.lock.kind) == (Recipe.PATRONI, Kind.ELECTION)
    assert leader.verdict.kind is VerdictKind.HEALTHY


def test_a_leader_without_such_neighbors_stays_unknown() -> None:
    """Any program can have a key of that name, and keys beside it."""

    def leader(world: World) -> None:
        world.cluster.put(b"/app/leader", b"a", lease_id=world.idle)
        world.cluster.put(b"/app/members/a", b"{}", lease_id=world.idle)

    _, report = shown(lambda _: (b"/app/leader", None), change=leader)

    assert [each.lock.kind for each in report.all_locks] == [Kind.UNKNOWN]


def test_data_of_a_known_product_are_called_so() -> None:
    """A record of slots is no lock, but it names who holds one."""
    name = b"com.coreos.airlock/groups/default/v1/semaphore"

    def semaphore(world: World) -> None:
        world.cluster.put(name, b'{"total_slots": 2, "holders": ["node-a", "node-b"]}')

    _, report = shown(lambda _: (name, None), window_s=0, change=semaphore)

    assert report.all_locks == ()
    assert report.notes == (NamedData(name, "airlock", b"node-a, node-b"),)


def test_a_lease_of_many_keys_is_cut_and_says_so() -> None:
    """So many queues are looked at; the rest is counted."""

    def fills_it(world: World) -> None:
        for number in range(MAX_QUEUES + 5):
            world.cluster.put(b"/many/%03d" % number, lease_id=world.idle)

    _, report = shown(lambda world: (b"", world.idle), window_s=0, change=fills_it)

    assert len(report.all_locks) == MAX_QUEUES
    assert KeysLeftOut(5) in report.notes


@pytest.mark.parametrize("lease_id", [None, LeaseId(0xBEEF)])
def test_nothing_of_that_name(lease_id: LeaseId | None) -> None:
    """Neither a lease, nor a key, nor a lock; a prefix of names is none of them."""
    with pytest.raises(NotFoundError, match="has this name"):
        shown(lambda _: (b"/l/ord", lease_id))


def test_a_lease_whose_keys_may_not_be_seen() -> None:
    """Then it would look like one without keys, which it may not be."""

    def denies(world: World) -> None:
        world.cluster.attached_keys_denied = True

    with pytest.raises(AccessDeniedError, match="Give the lock name or key"):
        shown(lambda world: (b"", world.holder), change=denies)
