"""
Decide the write for one lease: its outcome, its action, and the keys that it deletes.

The plan, the prompt, the executor and the journal all follow `choose_write`. It takes the action
from --how, or else from the first row of DEFAULT_WRITES that fits. The rules in rules.py then say
whether that action may be applied to each selected key.

Nothing in etcd says whether a session serves one hold or a whole process, so no row guesses it. A
leak lacks an Unlock, so its key is deleted. A deadlock needs a Lock to fail, so a session must end.

docs/reference/revoke.md is generated from the table, and from the first paragraph of each row.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.write_policy import reasons
from lockdoctor.core.write_policy.facts import Facts, LeaseFacts, Role
from lockdoctor.core.write_policy.reasons import NeedsHow, RefusalReason
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import ASK, OK, REFUSE, Outcome, Response, decide


class Write(NamedTuple):
    """What may be done to the selected keys of one lease, or to a keyless lease."""

    outcome: Outcome
    reasons: tuple[RefusalReason, ...]
    """Why the write is refused; empty if it is not."""
    action: Action
    others: tuple[bytes, ...] = ()
    """The unselected keys that the write deletes too."""
    alternative: Write | None = None
    """The write that ends the session, if the question offers it."""
    obstacle: RefusalReason | None = None
    """Why the question does not."""
    question: NeedsHow | None = None
    """Set if a person must choose between this write and its alternative."""
    needs_how_in_script: bool = False
    """Whether a script needs --how for this write, and would otherwise be refused or do more."""
    refuses_new_keys: bool = False
    """Whether a key-only write is off once the lease gains a key: its holder may be waiting."""
    follows_waits: bool = False
    """Whether a person chose to end the session, so that its waits may come and go until then."""
    needs_proof: bool = False
    """Whether only etcd's history allows the revoke, so that a later hold must refuse it."""


class Case(NamedTuple):
    """One lease, the keys that were selected on it, and the request."""

    selected: Sequence[Facts]
    """The facts about each selected key, or about the lease if it is keyless."""
    lease: LeaseFacts
    request: Request

    @property
    def may_reuse_lease(self) -> bool:
        """Whether --local shows that the program may use the lease again. Scripts ignore that."""
        return self.request.caller is Caller.PROMPT and self.selected[0].may_reuse_lease

    @property
    def is_in_cycle(self) -> bool:
        """Whether a selected hold waits for itself, or may be in a cycle of several sessions."""
        # A prompt asks "leak or deadlock" only about a lock that the cycle waits for. A script is
        # also kept from its session's other locks.
        is_script = self.request.caller is not Caller.PROMPT
        return any(key.role is Role.SELF_WAIT for key in self.lease.other_keys) or any(
            facts.is_in_cycle or facts.cycle_search or (is_script and facts.is_wait_mutual)
            for facts in self.selected
        )


def choose_write(selected: Sequence[Facts], lease: LeaseFacts, request: Request) -> Write:
    """Return the write for the selected keys of one lease, or for a keyless lease."""
    case = Case(selected, lease, request)
    is_prompt = request.caller is Caller.PROMPT
    if request.action is not None:
        is_unleased = selected[0].lease_id == NO_LEASE and request.action is Action.REVOKE
        write = _apply_rules(case, Action.RELEASE if is_unleased else request.action)
        ends_holder = write.action is Action.REVOKE and not keyless_lease(case)
        return write._replace(follows_waits=is_prompt and ends_holder)
    rows = (
        row for row in DEFAULT_WRITES if is_prompt or row.response.in_script is not Outcome.SKIP
    )
    row = next(row for row in rows if row.fits(case))
    write = _apply_rules(case, row.action)
    outcome = row.response.at_prompt if is_prompt else row.response.in_script
    reason = row.explain(case) if row.explain else None
    is_hidden = any(found.hides_other_reasons for found in write.reasons)
    if reason and outcome is Outcome.REFUSE and not is_hidden:
        search = selected[0].cycle_search
        unchecked = [search] if isinstance(search, reasons.CycleUnchecked) else []
        write = write._replace(reasons=(*write.reasons, *unchecked, reason))
    write = write._replace(outcome=max(write.outcome, outcome))
    if row.action is Action.REVOKE or selected[0].lease_id == NO_LEASE:
        is_proven = row.fits is own_lease and not selected[0].has_lease_per_hold
        return write._replace(needs_proof=is_proven)
    if outcome is Outcome.ASK and isinstance(reason, NeedsHow):
        obstacle = find_obstacle(lease, request)
        others = tuple(key.key for key in lease.other_keys)
        revoke = Write(Outcome.ASK, (), Action.REVOKE, others, follows_waits=True)
        write = write._replace(
            question=reason, alternative=None if obstacle else revoke, obstacle=obstacle
        )
    return write._replace(
        others=tuple(key.key for key in lease.other_keys if key.role is Role.COMPANION),
        needs_how_in_script=row.response.in_script is Outcome.REFUSE or case.may_reuse_lease,
        refuses_new_keys=not is_prompt,
    )


def find_obstacle(lease: LeaseFacts, request: Request) -> RefusalReason | None:
    """
    Return why nobody is offered to end this session, or None.

    Two healthy replicas form a cycle after one request each. So a wrong answer must not cost a
    leadership or a long job. `--how revoke` can still end such a session, if the rules allow it.
    """
    if lease.key_count is None:
        return reasons.KeysUnseen(None)
    if lease.key_count > request.max_keys:
        return reasons.TooManyKeys(lease.key_count, request.max_keys)
    roles = [key.role for key in lease.other_keys]
    if Role.PRODUCT in roles:
        return reasons.ProductKeyOnLease(lease.other_keys[roles.index(Role.PRODUCT)].key)
    if Role.LEADER in roles or Role.HOLD in roles:
        return reasons.SessionHasWork(Role.LEADER in roles, roles.count(Role.HOLD))
    return None


def asks_about_each_lock(outcome: Outcome, selected: Sequence[Facts], request: Request) -> bool:
    """
    Return whether each selected lock of a lease needs a question of its own.

    A leak and a job can share a session, so one answer must not free both. But a revoke ends them
    together anyway, and named locks were chosen one by one, unless they were copied from a cycle.
    """
    is_in_cycle = any(facts.is_in_cycle or facts.cycle_search for facts in selected)
    is_chosen = request.is_named and not is_in_cycle
    return outcome is Outcome.ASK and request.action in {None, Action.RELEASE} and not is_chosen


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
    return Write(outcome, found, action, tuple(key.key for key in others))


def keyless_lease(case: Case) -> bool:
    """The target is a lease without keys."""
    return case.selected[0].key is None


def key_without_lease(case: Case) -> bool:
    """The key has no lease."""
    return case.selected[0].lease_id == NO_LEASE


def named_lease_of_one_hold(case: Case) -> bool:
    """You give the ID of a lease that has one holder's key, and at most its companion key."""
    first, *more = case.selected
    has_one_hold = all(key.role is Role.COMPANION for key in case.lease.other_keys)
    is_one_hold = has_one_hold and not (more or first.is_waiter or case.lease.key_count is None)
    return is_one_hold and any_other_named_lease(case)


def any_other_named_lease(case: Case) -> bool:
    """You give the ID of a lease that has several keys, or a waiter's."""
    return case.selected[0].lease_id in case.request.leases


def dropped_session(case: Case) -> bool:
    """
    `--local` or `--pid` shows that a mutex's Session is dropped, and its lease shows no other key.

    No code can lock on that session again, so this needs no history. But a leader that was elected
    with a mutex drops its Session too, and an ID that is kept as text can still be used.
    """
    is_dropped = case.selected[0].session_state is SessionState.DROPPED
    return is_dropped and case.lease.key_count == 1 and not (leader(case) or case.may_reuse_lease)


def own_lease(case: Case) -> bool:
    """
    The lease has no other key, and is proven to have served only this hold.

    The proof is etcd's whole history or, without that, a client that grants a lease for each hold.
    But the very first hold of a shared session has the same history. So there is no proof if the
    source reuses the session, or if the process still has it, or may use its lease again.
    """
    first, lease = case.selected[0], case.lease
    is_kept = first.session_state.may_have_survived or case.may_reuse_lease
    if lease.key_count != 1 or first.is_shared_in_source or is_kept:
        return False
    return first.has_lease_per_hold if lease.has_had_one_hold is None else lease.has_had_one_hold


def hold_in_cycle(case: Case) -> bool:
    """The hold is in a cycle of waits or retries, however young, or could not be checked."""
    return case.is_in_cycle


def leader(case: Case) -> bool:
    """The lock is an election, or is named like a leader and has no `[[lock]]` of its own."""
    return any(facts.is_election or facts.is_named_like_leader for facts in case.selected)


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
IGNORED_BY_SCRIPTS = Response(Outcome.ALLOW, Outcome.SKIP)
"""A script skips the row, and takes the next one that fits."""


def _needs_how(reason: type[NeedsHow]) -> Callable[[Case], RefusalReason]:
    return lambda case: reason(find_obstacle(case.lease, case.request) is None)


def _list_other_keys(case: Case) -> RefusalReason:
    others = case.lease.other_keys
    if not others:
        return reasons.KeysUnseenNeedHow(None)
    is_outside = all(key.is_outside for key in others)
    if all(key.role is Role.COMPANION for key in others):  # --how release would leave that key
        reason = reasons.OutsideKeys if is_outside else reasons.UnselectedKeys
    else:
        reason = reasons.KeysOutsideNeedHow if is_outside else reasons.KeysUnselectedNeedHow
    return reason(len(others), others[0].key)


# fmt: off
DEFAULT_WRITES = (
    #   the target               the write       who may      why a script may not
    Row(keyless_lease,           Action.REVOKE,  OK),
    Row(key_without_lease,       Action.RELEASE, OK),
    Row(named_lease_of_one_hold, Action.REVOKE,  OK),
    Row(any_other_named_lease,   Action.RELEASE, REFUSE,      _needs_how(reasons.LeaseNeedsHow)),
    Row(dropped_session,         Action.REVOKE,  IGNORED_BY_SCRIPTS),
    Row(own_lease,               Action.REVOKE,  OK),
    Row(hold_in_cycle,           Action.RELEASE, ASK,         _needs_how(reasons.CycleNeedsHow)),
    Row(leader,                  Action.RELEASE, ASK,         _needs_how(reasons.LeaderNeedsHow)),
    Row(lease_with_other_keys,   Action.RELEASE, PROMPT_ONLY, _list_other_keys),
    Row(any_other_hold,          Action.RELEASE, OK),
)
# fmt: on
