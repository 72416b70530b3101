"""How many renewals a lease needs as its keys come and go."""

import tracemalloc

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.scan.leases.tracked_lease import LeaseRole, TrackedLease

DELETE = None


@given(st.lists(st.tuples(st.sampled_from([b"a", b"b", b"c"]), st.sampled_from([0, 1, 2, DELETE]))))
def test_lease_needs_the_most_renewals_that_any_of_its_keys_needs(changes):
    lease, needs = TrackedLease(LeaseRole.DROPPED, 0), {}
    for key, needed in changes:
        before = lease.needed_renewals
        if needed is DELETE:
            needs.pop(key, None)
            assert lease.remove_key(key) == (max(needs.values(), default=0) < before)
        else:
            needs[key] = max(needed, needs.get(key, 0))
            lease.add_key(key, needed)
        assert lease.needed_renewals == max(needs.values(), default=0)


def test_first_key_of_a_lease_allocates_no_memory():
    leases = [TrackedLease(LeaseRole.DROPPED, 0) for _ in range(10_000)]
    tracemalloc.start()
    for lease in leases:
        lease.add_key(b"/jobs/1", 2)
    size_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    smallest_object_bytes = 16
    assert size_bytes < len(leases) * smallest_object_bytes
