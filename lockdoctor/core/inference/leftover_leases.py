"""
Recognize keyless leases that a client has left to expire, without waiting for them to expire.

python-etcd3 and etcd3gw grant a lease for each lock attempt, and never revoke it. At first, such a
lease looks like a leaked session whose first keepalive is not due yet.

The order of the lease IDs distinguishes the two. Each member assigns IDs in increasing order, so
leases that have the same TTL and are never renewed expire in the order of their IDs. A session that
has been renewed breaks that order.

The result only lets a scan finish sooner. No verdict is based on it.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from lockdoctor.core.inference.deadlines import infer_last_refresh, is_usable
from lockdoctor.core.inference.lease_origin import decode_member_bits
from lockdoctor.core.inference.sample_schedule import overdue_after_s
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample


def find_leftover_leases(
    samples: Mapping[LeaseId, Sequence[Sample]],
    keyless: Collection[LeaseId],
    single_use: Iterable[LeaseId],
) -> set[LeaseId]:
    """
    Return the keyless leases that were probably left to expire, so a scan need not wait for them.

    Leases are grouped by granting member and TTL, and each group is included or excluded as a
    whole.

    Args:
        single_use: Leases known to belong to a client that grants a new lease for each attempt.
    """

    def group(leases: Iterable[LeaseId]) -> dict[tuple[int, int], list[LeaseSample]]:
        groups = defaultdict(list)
        for lease_id in sorted(leases):
            last = samples.get(lease_id, (None,))[-1]
            if isinstance(last, LeaseSample) and is_usable(last):
                groups[decode_member_bits(lease_id), last.granted_ttl_s].append(last)
        return groups

    with_known_client = group(single_use)
    return {
        sample.lease_id
        for origin, alike in group(keyless).items()
        if (origin in with_known_client or _are_running_down(alike))
        and _count_out_of_order(alike) < MIN_NEW_SESSIONS
        for sample in alike
    }


def _are_running_down(samples: Sequence[LeaseSample]) -> bool:
    """
    Return whether a group of leases with the same TTL appears to be expiring.

    Most of them must have missed a keepalive. One must also be in the last third of its TTL, which
    rules out a client that just renews late.
    """
    granted_s = samples[0].granted_ttl_s
    unrenewed_s = sorted(granted_s - sample.remaining_ttl_s - 1 for sample in samples)
    is_most_overdue = unrenewed_s[(len(samples) - 1) // 2] > overdue_after_s(granted_s)
    return is_most_overdue and unrenewed_s[-1] > overdue_after_s(granted_s, granted_s * 2 / 3)


def _count_out_of_order(samples: Sequence[LeaseSample]) -> int:
    """
    Count the leases that were renewed after a lease with a higher ID was granted.

    `samples` must be sorted by lease ID.
    """
    count, granted_by = 0, math.inf
    for refresh in map(infer_last_refresh, reversed(samples)):
        count += refresh.earliest > granted_by
        granted_by = min(granted_by, refresh.latest)
    return count
