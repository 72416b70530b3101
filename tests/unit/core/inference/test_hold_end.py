"""Inferring how a hold ended from the samples of its lease."""

import pytest

from lockdoctor.core.evidence.queue import Ending, EndingDetail
from lockdoctor.core.inference.hold_end import EndFacts, decide_ending
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import LeaseNotFound
from tests.support.factories.contexts import NEVER_RENEWED
from tests.support.simulated_lease import LEASE, kept_alive


def not_found(at: float) -> LeaseNotFound:
    return LeaseNotFound(lease_id=LEASE, asked_at=at, answered_at=at + 0.001, raft_term=2)


@pytest.mark.parametrize(
    ("gone_at", "deleted_at", "how"),
    [
        (20.0, 19.9, EndingDetail.REVOKED),
        (20.0, 20.5, EndingDetail.REVOKED),  # the watch was a little late
        (20.0, 23.0, EndingDetail.UNKNOWN),  # corrupt data: the key outlived its lease
    ],
)
def test_hold_counts_as_revoked_only_if_key_and_lease_ended_together(
    gone_at: float, deleted_at: float, how: EndingDetail
) -> None:
    """A revoke deletes a lease and its keys atomically."""
    alive = kept_alive(60, phase_s=1.0, until=100.0).read(10.0, asked_s=0.01, answered_s=0.01)
    samples = [alive, not_found(gone_at), not_found(gone_at + 8.0)]

    trace = build_trace(LEASE, samples, Leadership.from_samples(samples, []))

    assert decide_ending(EndFacts(deleted_at, trace=trace)) is how


@pytest.mark.parametrize(
    ("facts", "ending"),
    [
        (EndFacts(5.0), Ending.UNKNOWN),
        (EndFacts(5.0, lease_lived_on=True), Ending.RELEASED),
        (EndFacts(5.0, no_lease_expired=True), Ending.RELEASED),
        (EndFacts(5.0, was_forced=True, lease_lived_on=True), Ending.FORCE_RELEASED),
        (EndFacts(5.0, was_forced=True, no_lease_expired=True), Ending.FORCE_RELEASED),
        (EndFacts(55.5, trace=NEVER_RENEWED), Ending.EXPIRED),
        (EndFacts(55.5, trace=NEVER_RENEWED, lived_s=0.5), Ending.EXPIRED),
        (EndFacts(53.0, trace=NEVER_RENEWED), Ending.RELEASED),
        (EndFacts(70.0, trace=NEVER_RENEWED), Ending.UNKNOWN),
    ],
)
def test_stronger_facts_decide_first(facts: EndFacts, ending: Ending) -> None:
    assert decide_ending(facts).ending is ending


@pytest.mark.parametrize(
    ("gone_at", "later_samples", "ending"),
    [
        (54.5, [], Ending.UNKNOWN),
        (54.5, [not_found(55.5)], Ending.EXPIRED),
        (55.5, [], Ending.EXPIRED),
    ],
)
def test_key_deleted_in_its_leases_last_second_has_expired_only_if_the_lease_is_gone(
    gone_at: float, later_samples: list[LeaseNotFound], ending: Ending
) -> None:
    """The samples put the deadline between 54s and 55s."""
    samples = [*NEVER_RENEWED.samples, *later_samples]
    trace = build_trace(LEASE, samples, Leadership.from_samples(samples, []))

    assert decide_ending(EndFacts(gone_at, trace=trace)).ending is ending
