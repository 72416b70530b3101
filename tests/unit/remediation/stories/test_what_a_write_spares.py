"""The facts that decide what a write may delete, each beside its nearest case."""

import pytest

from tests.support.commands.incident import keys_of

A, B, JOB = "/shop/a", "/shop/b", "/shop/job"


def form_deadlock(incident, ttl_s=15):
    """Let two sessions each hold one of A and B, and wait for the other. Return A's holder."""
    first, second = (incident.lock(name, incident.cluster.session(ttl_s)) for name in (A, B))
    incident.lock(B, first), incident.lock(A, second)
    return first


@pytest.mark.parametrize("has_job", [True, False])
def test_hold_that_the_scan_could_not_classify_keeps_its_session_from_being_offered(
    incident, has_job
):
    # No keepalive is due within the window, so the job is neither flagged nor known to be healthy.
    session = form_deadlock(incident, ttl_s=300)
    if has_job:
        incident.lock(JOB, session)

    incident.run(f"revoke {A} -p /shop/ --window 5s", "deadlock\n\n")

    assert (f"{A}/{session:x}" in keys_of(incident)) is has_job
