"""The wait graph: cycles of waiting sessions, and the tree of locks blocked by locks."""

import time
import tracemalloc
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Kind, Lock, LockKey, Recipe
from lockdoctor.core.report.blocking_tree import BlockedLock, BlockingTree
from lockdoctor.core.rules.wait_graph import (
    Cycle,
    find_standing_cycles,
    list_links,
    map_awaited_locks,
)
from tests.support.analysis.graphs import mutually_reachable, reach_from
from tests.support.effort import examples
from tests.support.factories.reports import a_key

Queues = dict[str, list[int]]


def mutexes(queues: Queues) -> list[Lock]:
    """Return a mutex for each name, with its queue of leases, holder first."""
    return [a_queue(name.encode(), leases) for name, leases in queues.items()]


def a_queue(name: bytes, leases: Sequence[int], kind: Kind = Kind.LOCK) -> Lock:
    keys = [
        a_key(lock=name, lease_id=lease, create_revision=10 + n) for n, lease in enumerate(leases)
    ]
    return Lock(
        name=name, recipe=Recipe.GO_MUTEX, kind=kind, holder=keys[0], waiters=tuple(keys[1:])
    )


def cycles(queues: Queues) -> list[Cycle]:
    return find_standing_cycles(mutexes(queues))


def tree_rows(locks: list[Lock]) -> list[BlockedLock]:
    return list(BlockingTree(locks, map_awaited_locks(locks, lambda *_: True)).list_rows())


def edges(cycle: Cycle) -> list[tuple[int, str, int]]:
    return [(wait.waiter, wait.lock.name.decode(), wait.waits_for) for wait in cycle.edges]


def test_two_sessions_with_opposite_lock_order_form_a_cycle() -> None:
    (cycle,) = cycles({"a": [1, 2], "b": [2, 1]})

    assert edges(cycle) == [(2, "a", 1), (1, "b", 2)]
    assert cycle.sessions == {1, 2}


def test_three_sessions_form_a_cycle() -> None:
    (cycle,) = cycles({"a": [1, 3], "b": [2, 1], "c": [3, 2]})

    assert edges(cycle) == [(3, "a", 1), (1, "b", 2), (2, "c", 3)]


def test_chain_of_waits_is_not_a_cycle() -> None:
    assert cycles({"a": [9, 1, 2], "b": [1, 2], "c": [2, 3]}) == []


def test_standbys_that_queue_in_opposite_orders_form_no_cycle() -> None:
    """A session that waits in two queues is no thread, so neither wait holds up the other."""
    assert cycles({"a": [9, 1, 2], "b": [9, 2, 1]}) == []


@pytest.mark.parametrize("young", [1, 3])
def test_young_hold_or_wait_hides_no_cycle(young: int) -> None:
    def has_lasted(lock: Lock, key: LockKey) -> bool:
        return not (lock.name.startswith(b"busy") and key.lease_id == young)

    locks = mutexes({"x": [1, 2], "y": [2, 1], "busy-a": [1, 3], "busy-b": [3, 1]})
    (cycle,) = find_standing_cycles(locks, has_lasted)

    assert cycle.sessions == {1, 2}
    assert {lock.name for lock in cycle.locks} == {b"x", b"y"}


def test_other_waiters_are_not_part_of_the_cycle() -> None:
    (cycle,) = cycles({"a": [1, 7, 8, 2, 9], "b": [2, 1, 6]})

    assert cycle.sessions == {1, 2}
    assert len(cycle.edges) == 2


def test_session_behind_its_own_key_is_a_cycle() -> None:
    """Go's Mutex waits for every older key under its prefix, even one of the same session."""
    inner = a_key(b"/a/b/7", lease_id=7, create_revision=5)
    outer = a_key(lock=b"/a", lease_id=7, create_revision=6)
    lock = Lock(
        name=b"/a", recipe=Recipe.GO_MUTEX, kind=Kind.LOCK, holder=inner, waiters=(outer,),
        foreign_holder=True,
    )  # fmt: skip
    (cycle,) = find_standing_cycles([lock])

    assert edges(cycle) == [(7, "/a", 7)]


def test_keys_without_a_lease_do_not_form_a_cycle() -> None:
    first = a_queue(b"a", [NO_LEASE, 1])
    second = a_queue(b"b", [1, NO_LEASE])

    assert find_standing_cycles([first, second]) == []


def test_election_does_not_form_a_cycle() -> None:
    """A candidate campaigns in the background, so waiting does not block its work."""
    work, election = a_queue(b"a", [1, 2]), a_queue(b"b", [2, 1], Kind.ELECTION)

    assert find_standing_cycles([work, election]) == []


def test_read_write_lock_does_not_form_a_cycle() -> None:
    shared = replace(a_queue(b"b", [2, 1]), recipe=Recipe.RW_MUTEX)

    assert find_standing_cycles([a_queue(b"a", [1, 2]), shared]) == []


def test_disjoint_cycles_are_reported_separately_in_lock_order() -> None:
    disjoint = cycles({"c": [3, 4], "d": [4, 3], "a": [1, 2], "b": [2, 1]})

    assert [sorted(cycle.sessions) for cycle in disjoint] == [[1, 2], [3, 4]]


def test_cycles_that_share_a_session_are_one() -> None:
    (cycle,) = cycles({"a": [1, 2], "b": [2, 1], "c": [3, 1], "d": [1, 3]})

    assert cycle.sessions == {1, 2, 3}


@st.composite
def some_queues(draw: st.DrawFn) -> Queues:
    leases = st.lists(st.integers(1, 6), min_size=2, max_size=5, unique=True)
    return draw(st.dictionaries(st.sampled_from("abcdef"), leases, max_size=6))


@given(some_queues())
@examples(400)
def test_cycles_match_brute_force(queues: Queues) -> None:
    to_holders = {
        (leases[n], leases[0]) for leases in queues.values() for n in range(1, len(leases))
    }
    closed = mutually_reachable(to_holders)
    actual = cycles(queues)

    assert sorted(map(sorted, (c.sessions for c in actual))) == sorted(map(sorted, closed))
    for cycle in actual:
        _check_edges(cycle, queues)


@given(some_queues())
def test_links_are_the_sessions_that_both_hold_and_wait(queues: Queues) -> None:
    holding = {leases[0] for leases in queues.values()}
    waiting = {lease for leases in queues.values() for lease in leases[1:]}

    assert {link.holds[0].lease_id for link in list_links(mutexes(queues))} == holding & waiting


@given(some_queues())
def test_cycles_do_not_depend_on_lock_order(queues: Queues) -> None:
    backwards = dict(reversed(queues.items()))

    assert cycles(backwards) == cycles(queues)


@given(some_queues())
@examples(200)
def test_tree_lists_each_lock_once_under_a_lock_its_holder_waits_for(queues: Queues) -> None:
    rows = tree_rows(mutexes(queues))
    names = [row.lock.name for row in rows]
    behind = {
        name: {n for n, other in queues.items() if n != name and leases[0] in other[1:]}
        for name, leases in queues.items()
    }

    assert len(names) == len(set(names))
    assert set(names) == {
        name.encode()
        for name, others in behind.items()
        if others or any(name in blockers for blockers in behind.values())
    }
    for row in rows:
        name = row.lock.name.decode()
        if row.level:
            assert row.behind is not None
            assert row.behind.name.decode() in behind[name]
            assert names.index(row.behind.name) < names.index(row.lock.name)
        else:
            subtree = _all_behind(name, behind)
            assert row.total_waiters == sum(len(queues[n]) - 1 for n in subtree)
            assert not behind[name] or name in _all_behind_strictly(name, behind)


def test_tree_roots_are_sorted_by_blocked_waiters() -> None:
    rows = tree_rows(
        mutexes({
            "a": [1, 2], "b": [2, 9], "x": [5, 6, 3], "y": [6, 7], "z": [7, 8], "alone": [4, 10],
        })
    )  # fmt: skip

    assert [(row.level, row.lock.name, row.total_waiters) for row in rows] == [
        (0, b"x", 4),
        (1, b"y", None),
        (2, b"z", None),
        (0, b"a", 2),
        (1, b"b", None),
    ]


def test_locks_blocked_by_a_cycle_are_nested_under_it() -> None:
    rows = tree_rows(mutexes({"p": [1, 2], "q": [2, 1, 3], "c": [3, 4]}))

    assert [(row.level, row.lock.name, row.total_waiters) for row in rows] == [
        (0, b"p", 4),
        (1, b"q", None),
        (2, b"c", None),
    ]


@pytest.mark.slow
@pytest.mark.benchmark
def test_cycle_with_100_000_waiters_is_found_in_seconds() -> None:
    leases = list(range(10, 100_010))
    locks = mutexes({"a": [1, *leases, 2], "b": [2, 1]})
    started = time.process_time()
    (cycle,) = find_standing_cycles(locks)
    tree = tree_rows(locks)

    assert cycle.sessions == {1, 2}
    assert [row.total_waiters for row in tree] == [100_002, None]
    assert time.process_time() - started < 20  # 1-2s on an idle machine


def test_long_queue_needs_under_2_kb_per_waiter() -> None:
    locks = mutexes({"a": [1, *range(10, 10_010), 2], "b": [2, 1]})
    tracemalloc.start()
    find_standing_cycles(locks)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert peak / 10_000 < 2_000


def _check_edges(cycle: Cycle, queues: Queues) -> None:
    for wait, after in zip(cycle.edges, (*cycle.edges[1:], cycle.edges[0]), strict=True):
        queue = queues[wait.lock.name.decode()]
        assert queue.index(wait.waits_for) == 0 < queue.index(wait.waiter)
        assert wait.waits_for == after.waiter
        assert {wait.waits_for, wait.waiter} <= cycle.sessions


def _all_behind_strictly(name: str, behind: dict[str, set[str]]) -> set[str]:
    return reach_from(name, [(parent, child) for child, ps in behind.items() for parent in ps])


def _all_behind(name: str, behind: dict[str, set[str]]) -> set[str]:
    return _all_behind_strictly(name, behind) | {name}
