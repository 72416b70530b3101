"""Leases that nobody renews run out in the order of their IDs, and sessions do not."""

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.inference.leftover_leases import find_leftover_leases
from lockdoctor.core.locks.leases import LeaseSample

TTL_S, OTHER_MEMBER = 60, 1 << 48
AGES_S = st.lists(st.floats(0, TTL_S - 2), min_size=1, max_size=30)


def sample_leases(unrenewed_s, first_id=100, ttl_s=TTL_S):
    """Return one sample each of leases with rising IDs, given the time since their last reset."""
    return {
        lease: [
            LeaseSample(
                lease_id=lease,
                asked_at=1000.0,
                answered_at=1000.01,
                remaining_ttl_s=int(ttl_s - since_s),
                granted_ttl_s=ttl_s,
                raft_term=2,
                attached_keys=(),
            )
        ]
        for lease, since_s in enumerate(unrenewed_s, first_id)
    }


@given(AGES_S)
def test_unrenewed_leases_of_a_known_client_are_leftovers(ages_s):
    samples = sample_leases(sorted(ages_s, reverse=True))

    assert find_leftover_leases(samples, samples, single_use=[100]) == samples.keys()


@given(AGES_S, st.lists(st.floats(0, TTL_S / 3), min_size=3, max_size=9))
def test_three_older_sessions_rule_out_their_whole_group(ages_s, sessions_s):
    samples = sample_leases([*sessions_s, TTL_S / 2, *ages_s])

    assert not find_leftover_leases(samples, samples, single_use=samples)


@given(st.lists(st.floats(0, TTL_S * 2 / 3), min_size=1, max_size=30))
def test_sessions_that_may_only_renew_late_are_no_leftovers(unrenewed_s):
    samples = sample_leases(sorted(unrenewed_s, reverse=True))

    assert not find_leftover_leases(samples, samples, single_use=[])


def test_leases_of_another_member_or_ttl_are_judged_on_their_own():
    run_down = sample_leases([55, 40, 25, 10])
    samples = run_down | sample_leases([3, 2, 1], OTHER_MEMBER) | sample_leases([3, 2, 1], 200, 30)

    assert find_leftover_leases(samples, samples, single_use=[]) == run_down.keys()
