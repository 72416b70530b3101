"""
Decide the write for one lease: its outcome, its action, and the keys that it deletes.

The plan, the prompt, the executor and the journal all follow `choose_write`. It takes the action
from --how, or else from the first row of DEFAULT_WRITES that fits. The rules in rules.py then say
whether that action may be applied to each selected key.

Nothing in etcd says whether a session serves one hold or a whole process, so no row guesses it. A
leak lacks an Unlock, so its key is deleted. A deadlock needs a Lock to fail, so a session must end.

docs/reference/revoke.md is generated from the table, and from the first paragraph of each row.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.write_policy import reasons
from lockdoctor.core.write_policy.facts import Facts, LeaseFacts
from lockdoctor.core.write_policy.reasons import NeedsHow, RefusalReason
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import (
    ASK,
    OK,
    REFUSE,
    Outcome,
    Response,
    decide,
    explain_other_keys,
)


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
    alternative: Write | None = None
    """What `--how revoke` would do instead of a default that keeps the lease, if it is allowed."""
    question: NeedsHow | None = None
    """Set if a person must choose between this write and its alternative."""
    needs_how_in_script: bool = False
    """Whether a script would be refused this write, unless it passes --how."""
    refuses_new_keys: bool = False
    """Whether a key-only write is off once the lease gains a key: its holder may be waiting."""


class Case(NamedTuple):
    """One lease, the keys that were selected on it, and the request."""

    selected: Sequence[Facts]
    """The facts about each selected key, or about the lease if it is keyless."""
    lease: LeaseFacts
    request: Request

    @property
    def has_only_own_keys(self) -> bool:
        """Whether every other key on the lease is a companion key, or a wait in a cycle."""
        are_own = all(key.is_companion or key.is_wait for key in self.lease.other_keys)
        return are_own and self.lease.key_count is not None

    @property
    def may_revoke(self) -> bool:
        """Whether a prompt would allow `--how revoke`, without an override for any other key."""
        return self.has_only_own_keys and (self.lease.key_count or 0) <= self.request.max_keys


def choose_write(selected: Sequence[Facts], lease: LeaseFacts, request: Request) -> Write:
    """Return the write for the selected keys of one lease, or for a keyless lease."""
    case = Case(selected, lease, request)
    if request.action is not None:
        is_unleased = selected[0].lease_id == NO_LEASE and request.action is Action.REVOKE
        return _apply_rules(case, Action.RELEASE if is_unleased else request.action)
    row = next(row for row in DEFAULT_WRITES if row.fits(case))
    write = _apply_rules(case, row.action)
    is_prompt = request.caller is Caller.PROMPT
    outcome = row.response.at_prompt if is_prompt else row.response.in_script
    reason = row.explain(case) if row.explain else None
    is_hidden = any(found.hides_other_reasons for found in write.reasons)
    if reason and outcome is Outcome.REFUSE and not is_hidden:
        write = write._replace(reasons=(*write.reasons, reason))
    write = write._replace(outcome=max(write.outcome, outcome))
    if row.action is Action.REVOKE or selected[0].lease_id == NO_LEASE:
        return write
    companions = tuple(key.key for key in lease.other_keys if key.is_companion)
    return write._replace(
        others=companions,
        guarded=companions,
        alternative=_apply_rules(case, Action.REVOKE) if case.may_revoke else None,
        question=reason if outcome is Outcome.ASK and isinstance(reason, NeedsHow) else None,
        needs_how_in_script=row.response.in_script is Outcome.REFUSE,
        refuses_new_keys=not is_prompt,
    )


def _apply_rules(case: Case, action: Action) -> Write:
    """Return the write with a given action. Its keys share the strictest decision."""
    lease = replace(case.lease, action_revokes=action is Action.REVOKE)
    decisions = [decide(replace(facts, lease=lease), case.request) for facts in case.selected]
    outcome = max(decision.outcome for decision in decisions)
    # Several keys on the lease may be refused. Prefer the refusal of a key that may be data,
    # because that is the most important one for the user to see.
    refusals = [decision.reasons for decision in decisions if decision.outcome > Outcome.ASK]
    found = max(refusals, key=lambda found: found[0].hides_other_reasons, default=())
    others = lease.other_keys if lease.action_revokes else ()
    # A deadlocked worker's waits go with its hold. Otherwise the winner could finish before the
    # revoke, and the loser would go on without its lock. Any other key, such as a registration,
    # must stay if the revoke is then refused.
    waits = tuple(key.key for key in others if key.is_wait)
    return Write(outcome, found, action, tuple(key.key for key in others), waits)


def keyless_lease(case: Case) -> bool:
    """The target is a lease without keys."""
    return case.selected[0].key is None


def key_without_lease(case: Case) -> bool:
    """The key has no lease."""
    return case.selected[0].lease_id == NO_LEASE


def named_lease_of_one_hold(case: Case) -> bool:
    """You give the ID of a lease that has one holder's key, and at most its companion key."""
    first, *more = case.selected
    has_waits = any(key.is_wait for key in case.lease.other_keys)
    is_one_hold = case.has_only_own_keys and not (more or first.is_waiter or has_waits)
    return is_one_hold and any_other_named_lease(case)


def any_other_named_lease(case: Case) -> bool:
    """You give the ID of a lease that has several keys, or a waiter's."""
    return case.selected[0].lease_id in case.request.leases


def own_lease(case: Case) -> bool:
    """
    The lease has no other key, and is proven to have served only this hold.

    The proof is etcd's whole history or, without that, a client that grants a lease for each hold.
    """
    first, lease = case.selected[0], case.lease
    if lease.key_count != 1 or first.is_shared_in_source:
        return False
    return first.has_lease_per_hold if lease.hold_count is None else lease.hold_count == 1


def hold_in_cycle(case: Case) -> bool:
    """The hold is in a cycle of waits, however young, and its lease has only it and its waits."""
    return case.has_only_own_keys and any(key.is_wait for key in case.lease.other_keys)


def leader(case: Case) -> bool:
    """The lock is an election, or is named like a leader and has no `[[lock]]` of its own."""
    return any(facts.is_election or facts.is_named_like_leader for facts in case.selected)


def any_other_hold_in_cycle(case: Case) -> bool:
    """The hold is in a cycle of retries, or in a cycle with other keys on its lease."""
    has_waits = any(key.is_wait for key in case.lease.other_keys)
    return has_waits or any(facts.is_in_cycle or facts.is_wait_mutual for facts in case.selected)


def lease_with_other_keys(case: Case) -> bool:
    """The lease has a key that was not selected, or this etcd user may not list its keys."""
    return bool(case.lease.other_keys) or case.lease.key_count is None


def any_other_hold(_: Case) -> bool:
    """The session may serve other holds, before or after this one."""
    return True


class Row(NamedTuple):
    """A kind of target, and its write without --how."""

    fits: Callable[[Case], bool]
    action: Action
    response: Response
    """With ASK, the action is only one of the writes that the prompt offers."""
    explain: Callable[[Case], RefusalReason] | None = None


PROMPT_ONLY = Response(Outcome.ALLOW, Outcome.REFUSE)


def _needs_how(reason: type[NeedsHow]) -> Callable[[Case], RefusalReason]:
    return lambda case: reason(case.may_revoke)


def _list_other_keys(case: Case) -> RefusalReason:
    others = case.lease.other_keys
    return explain_other_keys(others, case.lease) if others else reasons.KeysUnseen(None)


# fmt: off
DEFAULT_WRITES = (
    #   the target               the write       who may      why a script may not
    Row(keyless_lease,           Action.REVOKE,  OK),
    Row(key_without_lease,       Action.RELEASE, OK),
    Row(named_lease_of_one_hold, Action.REVOKE,  OK),
    Row(any_other_named_lease,   Action.RELEASE, REFUSE,      _needs_how(reasons.LeaseNeedsHow)),
    Row(own_lease,               Action.REVOKE,  OK),
    Row(hold_in_cycle,           Action.RELEASE, ASK,         _needs_how(reasons.CycleNeedsHow)),
    Row(leader,                  Action.RELEASE, ASK,         _needs_how(reasons.LeaderNeedsHow)),
    Row(any_other_hold_in_cycle, Action.RELEASE, PROMPT_ONLY, _needs_how(reasons.CycleNeedsHow)),
    Row(lease_with_other_keys,   Action.RELEASE, PROMPT_ONLY, _list_other_keys),
    Row(any_other_hold,          Action.RELEASE, OK),
)
# fmt: on
