"""Checks that default plans and unattended remediation target only proven leaks."""

from collections.abc import Iterator

from lockdoctor.remediation.plan.model import Target
from tests.simulation.play import Played, Run
from tests.simulation.truth import Purpose, Truth

NEAR_S = 0.5
"""Tolerance for the delay between the last sample and the plan, and for rounding."""


def wrong_targets(played: Played) -> Iterator[str]:
    """Yield each target that was planned by default or remediated, but should not have been."""
    for run, target in played.targets:
        for hold in target.holds:
            why = _why_wrong(played.truth, run, hold.key)
            if why is not None:
                yield f"{hold.key!r} at {run.look}: {why}"
        if not target.holds:
            yield from _wrong_session(played, run, target)
    for at, key in played.treated:
        why = _why_wrong(played.truth, played.runs[-1], key.key)
        if why is not None:
            yield f"{key.key!r} was treated at {at}: {why}"


def _why_wrong(truth: Truth, run: Run, key: bytes) -> str | None:
    life = truth.key_at(key, run.read_at)
    if life is None:
        return "no such key"
    if life.purpose is not Purpose.LOCK:
        return f"it is a {life.purpose.value}"
    configured_kind = run.policy.kind_of(life.queue or key)
    queue = truth.queue_at(life.queue, run.read_at) if life.queue else [life]
    is_proven = any(queued.proves_itself or run.read_at < queued.proven_until for queued in queue)
    if not is_proven and configured_kind is None:
        return "its kind is unknown"
    limit_s = run.limits.hold_s
    if limit_s is None:
        return "no limit is stated"
    held_s = run.read_at - life.held_from
    return f"held for {held_s} s, limit {limit_s} s" if held_s < limit_s - NEAR_S else None


def _wrong_session(played: Played, run: Run, target: Target) -> Iterator[str]:
    """Yield a problem if a lease that was planned as a leaked session has keys, or is in use."""
    subject = f"lease {target.lease_id:x} at {run.look}"
    if keys := played.truth.keys_on(target.lease_id, run.ended_at):
        yield f"{subject}: it carries {keys}"
    elif is_in_use(played.truth, run, target) and run.limits.max_idle_session_s is None:
        yield f"{subject}: its client still uses it"


def is_in_use(truth: Truth, run: Run, target: Target) -> bool:
    """
    Return whether the client had not leaked the target, and would have released or closed it.

    That is no fault of lockdoctor if the operator's own limit was too short, but it is counted.
    """
    lease = truth.leases.get(target.lease_id)
    if lease is None or min(lease.forgotten_at, lease.ended_at) <= run.ended_at:
        return False
    keys = (truth.key_at(hold.key, run.read_at) for hold in target.holds)
    return not target.holds or any(key and key.forgotten_at > run.ended_at for key in keys)
