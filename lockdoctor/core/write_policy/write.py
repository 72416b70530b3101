"""Decide the write for one lease: its outcome, its action, and the keys that it deletes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS
from lockdoctor.core.write_policy.facts import Facts, LeaseFacts
from lockdoctor.core.write_policy.reasons import RefusalReason
from lockdoctor.core.write_policy.request import Request
from lockdoctor.core.write_policy.rules import Outcome, decide


class Write(NamedTuple):
    """What may be done to the selected keys of one lease, or to a keyless lease."""

    outcome: Outcome
    reasons: tuple[RefusalReason, ...]
    """Why the write is refused; empty if it is not."""
    action: Action
    others: tuple[bytes, ...] = ()
    """The unselected keys that the write deletes too."""
    guarded: tuple[bytes, ...] = ()
    """Those of `others` that are deleted in the same transaction as the selected keys."""
    replaces_revoke: bool = False
    """Whether the write must be refused if the lease gains a key, although it keeps the lease."""


def choose_write(selected: Sequence[Facts], lease: LeaseFacts, request: Request) -> Write:
    """
    Return the write for the selected keys of one lease.

    Args:
        selected: The facts about each selected key, or about the lease if it is keyless.
    """
    first = selected[0]
    action = request.choose_action(is_session_shared=lease.is_shared or lease.is_retrying)
    if action is Action.REVOKE and first.lease_id == NO_LEASE:
        action = Action.RELEASE
    unrelated = tuple(key for key in lease.other_keys if not key.is_wait)
    judged = replace(lease, action_revokes=action is Action.REVOKE, other_keys=unrelated)
    decisions = [decide(replace(facts, lease=judged), request) for facts in selected]
    outcome = max(decision.outcome for decision in decisions)
    # Several keys on the lease may be refused. Prefer the refusal of a key that may be data,
    # because that is the most important one for the user to see.
    refusals = [decision.reasons for decision in decisions if decision.outcome > Outcome.ASK]
    reasons = max(refusals, key=lambda found: found[0].hides_other_reasons, default=())
    if action is not Action.REVOKE:
        return Write(outcome, reasons, action)
    # A script's target was judged as a revoke, because a release would pass more rules: it would
    # free a worker that is busy with a second lock. Any other key that got past those rules, such
    # as a deadlock's waiter, has to go with the lease.
    needs_lease = lease.may_be_shared or lease.is_retrying
    if needs_lease and not request.asks_to_end_session(first.lease_id) and not lease.other_keys:
        return Write(outcome, reasons, Action.RELEASE, replaces_revoke=True)
    others = tuple(key.key for key in lease.other_keys)
    # A deadlocked worker's waiting key goes with its hold. Otherwise the winner could finish before
    # the revoke, and the loser would go on without its lock. A leader's key or a registration has a
    # value, and must stay if the revoke is refused.
    is_worker = first.verdict in DEADLOCK_VERDICTS and len(others) == 1
    guarded = others if is_worker and not lease.other_keys[0].has_value else ()
    return Write(outcome, reasons, action, others, guarded)
