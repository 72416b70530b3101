"""Factories for keyless sessions and their renewal traces."""

from lockdoctor.core.inference.leadership import TERM_CONFIRM_DELAY_S, Leadership
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import (
    LeadershipProbe,
    LeaseId,
    LeaseNotFound,
    LeaseSample,
    Sample,
)
from lockdoctor.core.rules.session_context import SessionContext


def a_session_trace(lease: int, *remaining: int | None) -> RenewalTrace:
    """Return the trace of a 30s lease sampled every 10s. None means not found."""
    samples: list[Sample] = [
        LeaseNotFound(lease_id=LeaseId(lease), asked_at=at, answered_at=at, raft_term=2)
        if left is None
        else LeaseSample(
            lease_id=LeaseId(lease),
            asked_at=at,
            answered_at=at,
            granted_ttl_s=30,
            remaining_ttl_s=left,
            raft_term=2,
            attached_keys=(),
        )
        for at, left in zip((0.0, 10.0, 20.0), remaining, strict=False)
    ]
    probe = LeadershipProbe(20.0 + TERM_CONFIRM_DELAY_S, 2)
    return build_trace(LeaseId(lease), samples, Leadership.from_samples(samples, [probe]))


def a_session_context(
    lease: int, *remaining: int | None, listed_at: float = 0.0, gave_up: bool = False
) -> SessionContext:
    """Return a keyless session, which is new if `listed_at` is after the start of the run."""
    return SessionContext(
        trace=a_session_trace(lease, *(remaining or (29, 29))),
        first_listed_at=listed_at,
        is_new=listed_at > 0,
        was_keyless=True,
        keyless_s=10.0,
        is_kept=True,
        gave_up=gave_up,
        is_left_open=gave_up,
        gave_up_on=b"/l/job" if gave_up else None,
        needed_window_s=12.0,
    )
