"""Converting between etcd messages and lockdoctor values."""

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.etcd.protos import EVERYTHING, prefix_range, rpc, to_sample


@given(prefix=st.binary(min_size=1, max_size=8), key=st.binary(max_size=12))
def test_range_contains_exactly_the_keys_with_its_prefix(prefix: bytes, key: bytes) -> None:
    start, end = prefix_range(prefix)

    inside = start <= key and (key < end or end == EVERYTHING)

    assert inside == key.startswith(prefix)


def test_empty_prefix_gives_the_full_key_range() -> None:
    assert prefix_range(b"") == (b"\x00", b"\x00")


def answered(remaining_ttl_s: int, granted_ttl_s: int) -> Sample:
    answer = rpc.LeaseTimeToLiveResponse(TTL=remaining_ttl_s, grantedTTL=granted_ttl_s)
    return to_sample(answer, LeaseId(7), 1.0, 2.0, with_keys=True)


def test_negative_ttl_means_not_found_only_without_a_granted_ttl() -> None:
    """A lease that etcd is late to expire also has a negative TTL, but still exists."""
    assert isinstance(answered(-1, 0), LeaseNotFound)
    overdue = answered(-1, 8)
    assert isinstance(overdue, LeaseSample)
    assert overdue.remaining_ttl_s == -1
    assert isinstance(answered(0, 8), LeaseSample)
