"""Plain keys are counted, and no lock is judged otherwise without them."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.locks.leases import NO_LEASE, LeaseId
from lockdoctor.locks.locks import Kind, Lock, LockKey, Recipe
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.locks.recipes.grouping import locks
from lockdoctor.locks.recipes.plain_keys import MAX_PLAIN
from tests.support.fakes.cluster import sifted

LEASE = 0x32698F1C0A1B2C3D
FOLDERS = st.sampled_from([b"/a", b"/a/b", b"/a/b/c", b"/d", b"/d/config", b""])
NAMES = st.sampled_from([b"config", b"port", b"x", b"0", b"zone", b"LEASE"])


def a_key(name: bytes, revision: int) -> LockKey:
    """A key that has a lease where its name ends so."""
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


def of_go(found: list[Lock]) -> list[tuple[object, ...]]:
    """What is said of the locks of Go's clients."""
    return [
        (lock.name, lock.holder and lock.holder.key, lock.foreign_holder, len(lock.waiters))
        for lock in found
        if lock.recipe is Recipe.GO_MUTEX
    ]


@given(st.lists(st.tuples(FOLDERS, NAMES), unique=True, max_size=40), st.randoms())
def test_each_lock_has_the_same_holder_without_them(
    names: list[tuple[bytes, bytes]], chance: object
) -> None:
    """Go's Mutex waits for older plain keys below its name, too: the oldest of them is kept."""
    revisions = list(range(1, len(names) + 1))
    chance.shuffle(revisions)  # type: ignore[attr-defined]
    every = [a_key(b"/".join(name), at) for name, at in zip(names, revisions, strict=True)]
    every.sort(key=lambda key: key.key)

    kept, left_out = sifted(every, Policy().may_matter)

    assert of_go(locks(kept, b"", Policy())) == of_go(locks(every, b"", Policy()))
    assert len(kept) + left_out.total() == len(every)


def test_few_plain_keys_are_kept() -> None:
    """With their values, so that what they are can be said."""
    every = [a_key(b"/app/%04d" % number, number + 1) for number in range(1000)]

    kept, left_out = sifted(every, Policy().may_matter)

    assert kept == every[:MAX_PLAIN]
    assert left_out.total() == 1000 - MAX_PLAIN


def test_what_can_be_a_lock_without_its_lease_is_kept() -> None:
    """By the name of the key, or because the operator has said what it is for."""
    registry = Policy()
    rules = (Rule(b"/jobs/", Limits(max_hold_s=60.0)), Rule(b"/app/", Limits(kind=Kind.LOCK)))
    stated = Policy(rules=rules)

    assert registry.may_matter(b"/my-lock/orders/32698f1c0a1b2c3d")
    assert registry.may_matter(b"/service/main/leader")
    assert registry.may_matter(b"/locks/orders")
    assert not registry.may_matter(b"/app/00042")
    assert not registry.may_matter(b"/app/users/deadbeef")
    assert stated.may_matter(b"/app/00042")
    assert not stated.may_matter(b"/jobs/00042")
