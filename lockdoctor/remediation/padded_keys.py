"""
How a script's named targets are planned, if their keys end in a zero-padded lease ID.

Up to 0.8.0, such keys formed no queue. A name in a script must not come to mean more than it did:
a known lock, a deadlock, or the holder's other locks. So each key is judged alone, and its mutex
can only protect it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from datetime import datetime, timezone

from msgspec.structs import replace

from lockdoctor.core.analysis.accepted_findings import WEAKER_VERDICTS, Acceptance
from lockdoctor.core.locks.locks import PADDED_MUTEX, Kind, LockId, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.context import RemediationContext, read_queue
from lockdoctor.remediation.plan.model import Refusal, RevokePlan, Target
from lockdoctor.remediation.plan.refusals import (
    AcceptedFinding,
    MayBeWaiting,
    NotJudged,
    NotOverLimit,
    RefusalReason,
)


def keep_padded_keys_apart(policy: Policy) -> Policy:
    """Return a policy under which each zero-padded key is a lock of its own."""
    return replace(policy, recipes=policy.recipes.without(PADDED_MUTEX))


def has_padded_key(plan: RevokePlan, policy: Policy) -> bool:
    """Return whether a plan acts on a key of a zero-padded mutex."""
    keys = (key for target in plan.targets for key in target.holds)
    return any(policy.recipes.match_key(key)[0].name == PADDED_MUTEX for key in keys)


async def refuse_protected_keys(
    context: RemediationContext, plan: RevokePlan, policy: Policy, acceptances: Sequence[Acceptance]
) -> RevokePlan:
    """Refuse each target with a zero-padded key that is waiting, or whose mutex allows the hold."""
    today = datetime.fromtimestamp(plan.made_at, timezone.utc).date()
    valid = [acceptance for acceptance in acceptances if acceptance.is_valid_on(today)]
    targets: list[Target] = []
    refused = list(plan.refused)
    for target in plan.targets:
        if refusal := await _check_target(context, target, policy, valid):
            refused.append(refusal)
        else:
            targets.append(target)
    return replace(plan, targets=tuple(targets), refused=tuple(refused))


async def _check_target(
    context: RemediationContext, target: Target, policy: Policy, valid: Sequence[Acceptance]
) -> Refusal | None:
    for key in target.holds:
        recipe, mutex = policy.recipes.match_key(key)
        if recipe.name != PADDED_MUTEX:
            continue
        reason = _check_settings(target, key, mutex, policy, valid)
        if await _is_waiting(context, key, LockId(mutex, recipe.recipe)):
            reason = MayBeWaiting()
        if reason:
            return Refusal(
                lease_id=target.lease_id,
                lock=key.key,
                key=key.key,
                more_keys=tuple(other.key for other in target.holds if other != key),
                reasons=(reason,),
            )
    return None


def _check_settings(
    target: Target, key: LockKey, mutex: bytes, policy: Policy, valid: Sequence[Acceptance]
) -> RefusalReason | None:
    """Return a reason if the config allows the mutex more than it allows the key."""
    if policy.kind_of(mutex) not in {None, Kind.LOCK, policy.kind_of(key.key)}:
        return NotJudged(None)
    for acceptance in valid:
        verdicts = {acceptance.verdict, WEAKER_VERDICTS.get(acceptance.verdict)}
        if acceptance.lock == mutex and target.verdict in verdicts:
            return AcceptedFinding(str(acceptance.until), acceptance.reason)
    limit_s = policy.limit_of(mutex)
    is_longer = not policy.has_limit(key.key) or limit_s > policy.limit_of(key.key)
    held_s = target.held_at_least_s if key == target.holds[0] else None  # only that key is dated
    if policy.has_limit(mutex) and is_longer and (held_s or 0.0) <= limit_s:
        return NotOverLimit(limit_s)
    return None


async def _is_waiting(context: RemediationContext, key: LockKey, mutex: LockId) -> bool:
    with contextlib.suppress(AccessDeniedError):  # a role for this key alone was enough in 0.8.0
        _, locks = await read_queue(context, mutex)
        return any(waiter.key == key.key for lock in locks for waiter in lock.waiters)
    return False
