"""Changes since the plan that are easy to miss: a late keepalive, and a key in another lock."""

import pytest

from lockdoctor.core.write_policy.reasons import HolderChanged
from lockdoctor.remediation.plan.drift import CurrentState, find_target_changes
from lockdoctor.remediation.plan.refusals import KeptAliveAgain
from tests.support.factories.plans import ORDERS, a_plan, a_target
from tests.support.factories.reports import NOON, a_key, a_lease_sample, a_lock
from tests.support.remediation.lock_reports import a_single_key_lock

KEY = a_key()


def a_state(lock, remaining_ttl_s: int = 59) -> CurrentState:
    lease = a_lease_sample(remaining_ttl_s=remaining_ttl_s, attached_keys=(KEY.key,))
    return CurrentState(raft_term=2, lease=lease, keys={KEY.key: KEY}, locks=[lock])


@pytest.mark.parametrize(("remaining_s", "changes"), [(31, ()), (32, (KeptAliveAgain(),))])
def test_later_expiry_than_rounding_explains_is_a_keepalive(remaining_s, changes):
    target = a_target(expires_by=NOON + 30)

    assert find_target_changes(target, a_plan(), a_state(a_lock(), remaining_s)) == changes


def test_queue_key_that_now_counts_as_a_lock_of_its_own_is_a_change():
    changes = find_target_changes(a_target(), a_plan(), a_state(a_single_key_lock(KEY)))

    assert changes == (HolderChanged(ORDERS, None),)
