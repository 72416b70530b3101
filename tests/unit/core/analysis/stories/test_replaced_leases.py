"""Detecting from watch events that a lease's last key moved to another lease."""

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.rules.session_rules import find_replaced_leases
from tests.support.factories.reports import a_key

LEASES = st.integers(0, 3)


@given(
    first=st.dictionaries(st.sampled_from([b"a", b"b", b"c"]), LEASES),
    writes=st.lists(
        st.tuples(st.sampled_from([b"a", b"b", b"c"]), LEASES | st.none()), max_size=12
    ),
)
def test_lease_is_replaced_when_its_last_key_moves_to_another_lease(
    first: dict[bytes, int], writes: list[tuple[bytes, int | None]]
) -> None:
    """Deleting a key does not replace its lease, and attaching a new key undoes it."""
    keys, versions = dict(first), dict.fromkeys(first, 1)
    events: list[WatchEvent] = []
    expected: dict[LeaseId, float] = {}
    for at, (key, lease) in enumerate(writes):
        before = keys.pop(key, NO_LEASE)
        if lease is None:
            versions.pop(key, None)
            events.append(KeyDeleted(seen_at=at, key=key, revision=at))
            continue
        keys[key], versions[key] = lease, versions.get(key, 0) + 1
        events.append(KeyPut(seen_at=at, key=a_key(key, lease_id=lease, version=versions[key])))
        expected.pop(LeaseId(lease), None)
        if before and lease and before not in keys.values():
            expected[LeaseId(before)] = at

    assert (
        find_replaced_leases([a_key(k, lease_id=v) for k, v in first.items()], events) == expected
    )
