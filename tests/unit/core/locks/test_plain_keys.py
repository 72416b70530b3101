"""Plain data keys are counted and dropped without changing any lock."""

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, LockKey, Recipe
from lockdoctor.core.locks.plain_keys import MAX_PLAIN_KEYS
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from tests.support.fakes.cluster import sifted

LEASE = 0x32698F1C0A1B2C3D
DIRECTORIES = st.sampled_from([b"/a", b"/a/b", b"/a/b/c", b"/d", b"/d/config", b""])
NAMES = st.sampled_from([b"config", b"port", b"x", b"0", b"zone", b"LEASE"])


def key_named(name: bytes, revision: int) -> LockKey:
    """Build a key, with a lease if its name ends in LEASE."""
    lease_id = LEASE + revision if name.endswith(b"LEASE") else NO_LEASE
    return LockKey(
        key=name.replace(b"LEASE", b"%x" % lease_id),
        create_revision=revision,
        mod_revision=revision,
        version=1,
        lease_id=LeaseId(lease_id),
        value=b"v" if lease_id == NO_LEASE else b"",
        value_size=int(lease_id == NO_LEASE),
    )


def go_mutex_summaries(all_locks: list[Lock]) -> list[tuple[object, ...]]:
    """Return the name, holder and waiter count of each Go mutex."""
    return [
        (lock.name, lock.holder and lock.holder.key, lock.foreign_holder, len(lock.waiters))
        for lock in all_locks
        if lock.recipe is Recipe.GO_MUTEX
    ]


@given(st.lists(st.tuples(DIRECTORIES, NAMES), unique=True, max_size=40), st.randoms())
def test_dropping_plain_keys_preserves_holders(
    names: list[tuple[bytes, bytes]], rng: object
) -> None:
    """Go's Mutex also waits for older plain keys under its name, so the oldest one is kept."""
    revisions = list(range(1, len(names) + 1))
    rng.shuffle(revisions)  # type: ignore[attr-defined]
    all_keys = [key_named(b"/".join(name), at) for name, at in zip(names, revisions, strict=True)]
    all_keys.sort(key=lambda key: key.key)

    kept, dropped = sifted(all_keys, Policy().may_matter)

    assert go_mutex_summaries(group_into_locks(kept, b"", Policy())) == go_mutex_summaries(
        group_into_locks(all_keys, b"", Policy())
    )
    assert len(kept) + dropped.total() == len(all_keys)


def test_only_first_plain_keys_are_kept() -> None:
    all_keys = [key_named(b"/app/%04d" % number, number + 1) for number in range(1000)]

    kept, dropped = sifted(all_keys, Policy().may_matter)

    assert kept == all_keys[:MAX_PLAIN_KEYS]
    assert dropped.total() == 1000 - MAX_PLAIN_KEYS


def test_possible_lock_keys_are_kept_by_name_or_configured_kind() -> None:
    default = Policy()
    tables = (
        ConfigTable(b"/jobs/", Limits(max_hold_s=60.0)),
        ConfigTable(b"/app/", Limits(kind=Kind.LOCK)),
    )
    configured = Policy(tables=tables)

    assert default.may_matter(b"/my-lock/orders/32698f1c0a1b2c3d")
    assert default.may_matter(b"/service/main/leader")
    assert default.may_matter(b"/locks/orders")
    assert not default.may_matter(b"/app/00042")
    assert not default.may_matter(b"/app/users/deadbeef")
    assert configured.may_matter(b"/app/00042")
    assert not configured.may_matter(b"/jobs/00042")
