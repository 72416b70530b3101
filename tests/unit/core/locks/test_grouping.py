"""Grouping keys into locks, with their holders and waiters, for each recipe."""

import uuid
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.grouping import (
    BUILT_IN,
    group_into_locks,
    queue_of,
    queue_of_key,
)
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, Lock, LockId, LockKey, Recipe
from lockdoctor.core.locks.plain_keys import is_plain
from lockdoctor.core.locks.policy import ConfigTable, Policy
from tests.support.factories.reports import HOLDER, a_key

PYTHON_VALUE = uuid.uuid1().bytes


def only_lock(keys: list[LockKey], prefix: bytes = b"/") -> Lock:
    (lock,) = group_into_locks(keys, prefix, Policy())
    return lock


def test_lowest_create_revision_holds_mutex() -> None:
    keys = [
        a_key(lock=b"/l/q", lease_id=lease, create_revision=rev)
        for lease, rev in ((9, 30), (7, 10), (8, 20))
    ]
    lock = only_lock(keys)

    assert lock.recipe is Recipe.GO_MUTEX
    assert lock.name == b"/l/q"
    assert [key.lease_id for key in lock.keys] == [7, 8, 9]
    assert lock.queue_is_whole


def test_mutex_keys_with_values_are_election() -> None:
    lock = only_lock(
        [
            a_key(lock=b"/e", lease_id=7, value=b"node-1"),
            a_key(lock=b"/e", lease_id=8, value=b"node-2"),
        ]
    )

    assert (lock.recipe, lock.kind) == (Recipe.GO_ELECTION, Kind.ELECTION)


def test_lock_name_keeps_trailing_slash() -> None:
    """NewMutex("/my-lock/") writes /my-lock//<lease>."""
    lock = only_lock([a_key(lock=b"/my-lock/", lease_id=7)], b"/my-lock/")

    assert lock.name == b"/my-lock/"
    assert lock.queue_is_whole


def test_older_nested_key_blocks_outer_mutex() -> None:
    """Go's Mutex waits for every older key under its name, including keys of nested locks."""
    nested = a_key(lock=b"/a/b", lease_id=5, create_revision=3)
    outer = a_key(lock=b"/a", lease_id=6, create_revision=9)
    first, second = group_into_locks([nested, outer], b"/a", Policy())

    assert first.name == b"/a"
    assert first.holder == nested
    assert first.foreign_holder
    assert first.waiters == (outer,)
    assert second.holder == nested
    assert not second.foreign_holder


def test_older_nested_key_blocks_mutex_named_like_lease_id() -> None:
    name = b"jobs/694d71ddacfda2ff"
    reader = a_key(name + b"/read/1700000000000000001", create_revision=10)
    waiter = a_key(lock=name, lease_id=0x694D71DDACFDA222, create_revision=20)
    above = a_key(lock=b"jobs", lease_id=0x694D71DDACFDA221, create_revision=30)
    by_id = {lock.id: lock for lock in group_into_locks([reader, waiter, above], b"", Policy())}
    blocked = by_id[LockId(name, Recipe.GO_MUTEX)]

    assert (blocked.holder, blocked.foreign_holder, blocked.waiters) == (reader, True, (waiter,))


def test_newer_nested_key_does_not_block() -> None:
    outer = a_key(lock=b"/a", lease_id=6, create_revision=1)
    nested = a_key(lock=b"/a/b", lease_id=5, create_revision=9)
    first, _ = group_into_locks([outer, nested], b"/a", Policy())

    assert first.holder == outer
    assert not first.waiters


def test_names_sharing_a_prefix_are_separate_locks() -> None:
    keys = [a_key(lock=b"/l/order", lease_id=7), a_key(lock=b"/l/orders", lease_id=8)]

    assert [lock.name for lock in group_into_locks(keys, b"/l/", Policy())] == [
        b"/l/order",
        b"/l/orders",
    ]


def test_one_lease_can_hold_several_locks() -> None:
    grouped = group_into_locks(
        [a_key(lock=b"/l/a", lease_id=7), a_key(lock=b"/l/b", lease_id=7)], b"/l/", Policy()
    )

    assert [lock.holder.lease_id for lock in grouped if lock.holder] == [7, 7]


def test_prefix_inside_queue_marks_it_incomplete() -> None:
    assert not only_lock([a_key(lock=b"/l/q", lease_id=7)], b"/l/q/0").queue_is_whole
    assert not only_lock([a_key(lock=b"/l/q", lease_id=7)], b"/l/q/7").queue_is_whole
    assert only_lock([a_key(lock=b"/l/q", lease_id=7)], b"/l/q/").queue_is_whole
    assert only_lock([a_key(lock=b"/l/q", lease_id=7)], b"/l/q").queue_is_whole


def test_key_without_lease_stays_in_mutex_queue() -> None:
    bare = a_key(b"/l/q/694d7aef9c2b3a01", lease_id=NO_LEASE, create_revision=1)
    waiting = a_key(lock=b"/l/q", lease_id=8, create_revision=2)
    lock = only_lock([bare, waiting])

    assert lock.recipe is Recipe.GO_MUTEX
    assert lock.holder == bare
    assert lock.waiters == (waiting,)


@pytest.mark.parametrize("created", [1, 3])
def test_key_rewritten_with_different_lease_stays_in_queue(created: int) -> None:
    moved = a_key(b"/l/q/694d7aef9c2b3a01", lease_id=7, create_revision=created)
    other = a_key(lock=b"/l/q", lease_id=8, create_revision=2)
    lock = only_lock([moved, other])

    assert lock.known_kind == KnownKind(Kind.LOCK, Basis.LAYOUT)
    assert list(lock.keys) == sorted([moved, other], key=lambda key: key.create_revision)
    assert not lock.foreign_holder


def test_negative_lease_id_matches_go_mutex() -> None:
    """Go formats a negative lease ID with a minus sign."""
    assert queue_of_key(a_key(b"/l/q/-7", lease_id=LeaseId(-7))).recipe is Recipe.GO_MUTEX


def test_python_etcd3_lock_is_recognized_by_uuid1_value() -> None:
    """Without a lease, the key may be plain data unless it is under /locks/."""
    lock = only_lock([a_key(b"/locks/x", value=PYTHON_VALUE)])

    assert (lock.recipe, lock.kind, lock.name) == (Recipe.PYTHON_ETCD3, Kind.LOCK, b"/locks/x")
    bare = only_lock([a_key(b"/locks/x", value=PYTHON_VALUE, lease_id=NO_LEASE)])
    record = only_lock([a_key(b"/ids/x", value=PYTHON_VALUE, lease_id=NO_LEASE)])
    assert (bare.recipe, bare.kind) == (Recipe.PYTHON_ETCD3, Kind.LOCK)
    assert (record.recipe, record.kind) == (Recipe.UNLEASED_KEY, Kind.UNKNOWN)


@pytest.mark.parametrize(
    "value",
    [str(uuid.uuid1()).encode(), uuid.uuid4().bytes, b""],
    ids=["text", "bytes", "empty"],
)
def test_single_key_is_unknown_unless_kind_is_configured(value: bytes) -> None:
    """Locks and service registrations both use UUIDs or empty values."""
    key = a_key(b"/workers/x", value=value)
    (guessed,) = group_into_locks([key], b"/", Policy())
    (configured,) = group_into_locks(
        [key], b"/", Policy(tables=(ConfigTable(b"", {"kind": Kind.LOCK}),))
    )

    assert (guessed.recipe, guessed.kind, guessed.kind_is_configured) == (
        Recipe.SINGLE_KEY,
        Kind.UNKNOWN,
        False,
    )
    assert (configured.kind, configured.kind_is_configured) == (Kind.LOCK, True)


def rw_key(kind: str, number: int, *, written: int | None = None) -> LockKey:
    """Build a reader or writer key of the read-write lock /rw, ordered by `number`."""
    key = a_key(
        b"/rw/%s/%d" % (kind.encode(), 1_763_942_400_000_000_000 + number),
        lease_id=number,
        create_revision=number,
    )
    return replace(key, mod_revision=written or number)


def test_readers_before_first_writer_share_rw_lock() -> None:
    """In Go's RWMutex a writer waits for earlier readers, and later readers wait for the writer."""
    keys = [rw_key("read", 1), rw_key("read", 2), rw_key("write", 3), rw_key("read", 4)]
    lock = only_lock(keys)

    assert (lock.recipe, lock.kind, lock.name) == (Recipe.RW_MUTEX, Kind.LOCK, b"/rw")
    assert (lock.holder, lock.sharers, lock.waiters) == (keys[0], (keys[1],), tuple(keys[2:]))


def test_writer_with_lowest_mod_revision_holds_rw_lock_alone() -> None:
    writer, reader = rw_key("write", 9, written=10), rw_key("read", 1, written=11)
    lock = only_lock([reader, writer])

    assert (lock.holder, lock.sharers, lock.waiters) == (writer, (), (reader,))


def test_rw_lock_key_encodes_its_write_time() -> None:
    """The last segment of the key is the client's time in nanoseconds."""
    lock = only_lock([rw_key("read", 0)])

    assert lock.holder is not None
    assert BUILT_IN.definition_of(lock.recipe).written_at(lock.holder) == 1_763_942_400.0


def test_double_barrier_key_is_not_lock() -> None:
    key = a_key(b"/barrier/waiters/1763942400000000000", value=b"")

    assert queue_of_key(key).recipe is Recipe.LEASED_KEY


def decimal_key(directory: bytes, lease: int, value: bytes = b"{}", **fields: Any) -> LockKey:
    """Build a key that ends in its lease ID in decimal."""
    return a_key(b"%s/%d" % (directory, lease), lease_id=lease, value=value, **fields)


def test_vitess_queue_is_ordered_by_mod_revision() -> None:
    late = decimal_key(b"/vt/keyspaces/main/locks", 70, create_revision=1, version=10)
    early = decimal_key(b"/vt/keyspaces/main/locks", 80, create_revision=5)
    lock = only_lock([late, early])

    assert (lock.recipe, lock.kind) == (Recipe.VITESS, Kind.LOCK)
    assert lock.name == b"/vt/keyspaces/main"
    assert (lock.holder, lock.waiters) == (early, (late,))


def test_prefix_inside_vitess_queue_marks_it_incomplete() -> None:
    key = decimal_key(b"/vt/locks", 77)

    assert only_lock([key], b"/vt/locks/").queue_is_whole
    assert not only_lock([key], b"/vt/locks/7").queue_is_whole


def test_vitess_and_node_election_layouts_are_elections() -> None:
    vitess = only_lock([decimal_key(b"/vt/elections/vtctld/locks", 70)])
    node = only_lock(
        [decimal_key(b"app:election/cron", lease, b"me") for lease in (70, 80)], b"app:"
    )

    assert (vitess.recipe, vitess.kind) == (Recipe("vitess-election"), Kind.ELECTION)
    assert vitess.name == b"/vt/elections/vtctld"
    assert (node.recipe, node.kind) == (Recipe("node-election"), Kind.ELECTION)
    assert (node.name, len(node.waiters)) == (b"app:election/cron", 1)


def test_vitess_key_must_end_in_its_own_lease_id() -> None:
    assert queue_of_key(a_key(b"/vt/locks/7", lease_id=8, value=b"{}")).recipe is Recipe.LEASED_KEY
    assert only_lock([a_key(b"/vt/locks/7", lease_id=NO_LEASE)]).kind is Kind.UNKNOWN


NO_OWN_LEASE = {
    "mutex": (b"/l/q/694d7aef9c2b3a01", b""),
    "election": (b"/l/q/694d7aef9c2b3a01", b"node-1"),
    "rw-mutex": (b"/l/q/read/1763942400000000000", b""),
    "vitess": (b"/l/q/locks/123", b"{}"),
    "vitess-election": (b"/l/elections/q/locks/123", b"{}"),
    "node-election": (b"/l/election/q/123", b"node-1"),
}


@pytest.mark.parametrize(("name", "value"), NO_OWN_LEASE.values(), ids=NO_OWN_LEASE.keys())
def test_key_without_lease_is_lock_only_next_to_leased_key_of_same_layout(
    name: bytes, value: bytes
) -> None:
    """Any key can end in digits, but in a queue of leased keys it blocks the waiters."""
    bare = a_key(name, lease_id=NO_LEASE, value=value, create_revision=1)
    directory = name.rpartition(b"/")[0]
    is_decimal = b"read" not in name and not name.endswith(b"3a01")
    leased_name = directory + (b"/%d" % HOLDER if is_decimal else b"/%x" % HOLDER)
    if b"read" in name:
        leased_name = b"/l/q/write/1763942400000000001"
    alone = only_lock([bare])
    queue = only_lock([bare, a_key(leased_name, value=value, create_revision=9)])

    assert alone.kind is Kind.UNKNOWN
    assert is_plain(alone)
    assert queue.kind in {Kind.LOCK, Kind.ELECTION}
    assert (queue.holder, len(queue.waiters)) == (bare, 1)


def test_foreign_key_blocking_mutex_keeps_its_own_kind() -> None:
    """Go's Mutex also waits for a registration under its name, which does not make that a lock."""
    waiting = a_key(lock=b"/svc", lease_id=9, create_revision=9)
    kinds = {
        a_key(b"/svc/x", lease_id=5, value=b"", create_revision=1): Kind.UNKNOWN,
        a_key(b"/svc/70", lease_id=70, value=b"10.0.0.7:80", create_revision=1): Kind.REGISTRATION,
        a_key(b"/svc/x", lease_id=NO_LEASE, value=b"x", create_revision=1): Kind.UNKNOWN,
        a_key(lock=b"/svc/x", lease_id=5, create_revision=1): Kind.LOCK,
    }
    for older, kind in kinds.items():
        lock = next(
            candidate
            for candidate in group_into_locks([older, waiting], b"/", Policy())
            if candidate.name == b"/svc"
        )

        assert (lock.foreign_holder, lock.foreign_kind) == (True, kind)
        actual = (lock.kind_of(older).kind, lock.kind_of(waiting).kind)
        assert actual == (kind, Kind.LOCK)


PATRONI_MEMBER = b'{"conn_url": "postgres://a:5432/postgres", "api_url": "http://a:8008/patroni"}'
PATRONI_CONFIG = b'{"ttl": 30, "loop_wait": 10, "retry_timeout": 10}'


def a_patroni(*, leader_lease: int = 7) -> dict[bytes, LockKey]:
    """Build the keys of one Patroni cluster, indexed by relative name."""
    entries = {
        b"leader": (b"node-a", leader_lease),
        b"members/node-a": (PATRONI_MEMBER, 7),
        b"members/node-b": (PATRONI_MEMBER, 8),
        b"config": (PATRONI_CONFIG, NO_LEASE),
        b"initialize": (b"7301234567890123456", NO_LEASE),
        b"history": (b"[]", NO_LEASE),
        b"status": (b'{"optime": 1}', NO_LEASE),
        b"sync": (b'{"leader": "node-a"}', NO_LEASE),
        b"optime/leader": (b"1", NO_LEASE),
    }
    return {
        name: a_key(b"/service/pg/" + name, lease_id=lease, value=value)
        for name, (value, lease) in entries.items()
    }


@pytest.mark.parametrize("lease", [7, NO_LEASE], ids=["leased", "without a lease"])
def test_patroni_keys_are_classified_together(lease: int) -> None:
    by_name = {
        lock.name: lock
        for lock in group_into_locks(list(a_patroni(leader_lease=lease).values()), b"/", Policy())
    }
    kinds = {name.removeprefix(b"/service/pg/"): lock.known_kind for name, lock in by_name.items()}

    election = KnownKind(Kind.ELECTION, Basis.LAYOUT)
    assert kinds.pop(b"leader") == election
    assert by_name[b"/service/pg/leader"].recipe is Recipe("patroni")
    members = {kinds.pop(b"members/node-a"), kinds.pop(b"members/node-b")}
    assert members == {KnownKind(Kind.REGISTRATION, Basis.LAYOUT)}
    assert set(kinds.values()) == {KnownKind(Kind.DATA, Basis.LAYOUT)}


def test_patroni_leader_is_recognized_from_config_key_alone() -> None:
    """A leader key without a lease is stuck even when all members are gone."""
    keys = a_patroni(leader_lease=NO_LEASE)
    remaining = [keys[b"leader"], keys[b"config"]]
    leader = next(
        lock
        for lock in group_into_locks(remaining, b"/", Policy())
        if lock.name.endswith(b"leader")
    )

    assert (leader.recipe, leader.kind) == (Recipe("patroni"), Kind.ELECTION)


@pytest.mark.parametrize("lease", [7, NO_LEASE], ids=["leased", "without a lease"])
def test_patroni_leader_queue_matches_claim_of_its_key(lease: int) -> None:
    """`show` looks up the lock by its key, which alone does not identify Patroni."""
    keys = a_patroni(leader_lease=lease)
    leader = next(
        lock
        for lock in group_into_locks(list(keys.values()), b"/", Policy())
        if lock.recipe is Recipe("patroni")
    )

    assert queue_of(leader) == queue_of_key(keys[b"leader"])


def test_leader_key_without_valid_patroni_neighbor_is_unknown() -> None:
    keys = a_patroni(leader_lease=NO_LEASE)
    leader, member = keys[b"leader"], keys[b"members/node-b"]
    for neighbors in (
        [],
        [replace(member, key=b"/service/b/members/node-b")],
        [replace(member, value=b"x", value_size=1)],
    ):
        lock = next(
            candidate
            for candidate in group_into_locks([leader, *neighbors], b"/", Policy())
            if candidate.name.endswith(b"leader")
        )

        assert lock.known_kind == KnownKind(Kind.UNKNOWN, Basis.UNKNOWN)


def test_unrecognized_keys_fall_back_to_generic_recipes() -> None:
    assert queue_of_key(a_key(b"/x", value=b"10.0.0.7:8080")).recipe is Recipe.LEASED_KEY
    assert queue_of_key(a_key(b"/x", value=b"x", lease_id=NO_LEASE)).recipe is Recipe.UNLEASED_KEY
    assert only_lock([a_key(b"/x", value=b"10.0.0.7:8080")]).kind is Kind.UNKNOWN


def test_configured_kind_overrides_layout() -> None:
    (lock,) = group_into_locks(
        [a_key(lock=b"/l/q", lease_id=7)],
        b"/l/",
        Policy(tables=(ConfigTable(b"/l/", {"kind": Kind.ELECTION}),)),
    )

    assert lock.kind is Kind.ELECTION


@given(
    keys=st.lists(
        st.builds(
            lambda name, lease, value, own: a_key(
                key=name + (b"/%x" % lease if own else b""), lease_id=LeaseId(lease), value=value
            ),
            st.binary(min_size=1, max_size=12) | st.sampled_from([b"/a", b"/a/b", b"a//", b"/"]),
            st.integers(0, 2**63 - 1),
            st.sampled_from([b"", b"x", PYTHON_VALUE]),
            st.booleans(),
        ),
        unique_by=lambda key: key.key,
    )
)
def test_every_key_belongs_to_exactly_one_queue(keys: list[LockKey]) -> None:
    grouped = group_into_locks(keys, b"", Policy())
    queued = [
        key for lock in grouped for key in (lock.waiters if lock.foreign_holder else lock.keys)
    ]

    assert sorted(key.key for key in queued) == sorted(key.key for key in keys)
    for lock in grouped:
        ages = [BUILT_IN.definition_of(lock.recipe).queue_revision(key) for key in lock.keys]
        assert ages == sorted(ages)
