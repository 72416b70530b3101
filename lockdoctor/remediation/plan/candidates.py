"""The keys and leases that a command selects, with the facts that the write policy needs."""

from collections import defaultdict
from collections.abc import Container

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.recipes.companions import name_companion_key
from lockdoctor.core.model.verdict import Verdict
from lockdoctor.core.write_policy.facts import Facts, find_scope
from lockdoctor.core.write_policy.queued_key import QueuedKey
from lockdoctor.core.write_policy.reasons import RefusalReason
from lockdoctor.core.write_policy.request import Scope
from lockdoctor.core.write_policy.rules import is_selected
from lockdoctor.output.status import lock_status, verdict_status
from lockdoctor.remediation.plan.model import WAITING_STATUS, Refusal, Selection


class Contender(Struct, frozen=True):
    """A holder's or waiter's key, with the verdict that would justify deleting it."""

    queued: QueuedKey
    verdict: Verdict | None
    facts: Facts

    @property
    def is_sole_holder(self) -> bool:
        """Return whether the lock's name selects exactly this key."""
        lock = self.queued.report.lock
        return lock.owners == (self.queued.key,) and not lock.foreign_holder


class Candidate(Struct, frozen=True, kw_only=True):
    """
    A lease, or a key without a lease, that was selected for deletion from a scan's report.

    The planner reads its current state from etcd before it becomes a target of the plan.
    """

    lease_id: LeaseId
    contenders: tuple[Contender, ...] = ()
    """The chosen keys on the lease, oldest first; empty for a keyless lease."""
    session: Verdict | None = None
    """The verdict on the lease, if it is keyless."""
    session_facts: Facts = Facts()
    needs_answer: bool = False
    """Whether the scan alone calls for a question. The planner's reads can show more reasons."""

    @property
    def was_seen(self) -> bool:
        """Return whether the scan saw this candidate. A lease named by the user may not exist."""
        return bool(self.contenders) or self.session is not None

    @property
    def is_dropped(self) -> bool:
        """Return whether the lease's process has dropped its Session."""
        facts = [contender.facts for contender in self.contenders] or [self.session_facts]
        return any(fact.session_state is SessionState.DROPPED for fact in facts)

    @property
    def companion_keys(self) -> frozenset[bytes]:
        """Return the keys that would be part of its holds, if they were on its lease."""
        return frozenset(name_companion_key(contender.queued.key) for contender in self.contenders)

    def build_refusal(self, *reasons: RefusalReason) -> Refusal:
        if not self.contenders:
            return Refusal(lease_id=self.lease_id, lock=None, key=None, reasons=reasons)
        first, facts = self.contenders[0], self.contenders[0].facts
        is_unrecognized = facts.may_be_data and facts.key == facts.lock
        return Refusal(
            lease_id=self.lease_id,
            lock=facts.lock,
            key=facts.key,
            is_sole_holder=first.is_sole_holder,
            may_be_a_lock=is_unrecognized and not facts.resembles_other_kind,
            more_keys=tuple(contender.queued.key.key for contender in self.contenders[1:]),
            reasons=reasons,
        )


def split_by_lock(candidate: Candidate) -> list[Candidate]:
    """Return a candidate for each lock on one lease."""
    # A companion key may be listed as a lock of its own, but must be deleted with its holder.
    owners = {name_companion_key(key.queued.key): key.facts.lock for key in candidate.contenders}
    by_lock = defaultdict(list)
    for contender in candidate.contenders:
        by_lock[owners.get(contender.queued.key.key, contender.facts.lock)].append(contender)
    return [replace(candidate, contenders=tuple(keys)) for keys in by_lock.values()]


def describe_contender(
    queued: QueuedKey, selection: Selection, queue_names: Container[bytes] = ()
) -> Contender:
    """
    Gather the facts about a key, based on the verdict that best justifies deleting it.

    That is normally the key's own verdict. If the user named the key and that verdict is not
    enough, a proven deadlock is used instead.

    Args:
        queue_names: The names of the scanned locks that have a queue.
    """

    def describe(verdict: Verdict | None) -> Contender:
        facts = replace(
            queued.gather_facts(verdict, _describe_status(queued, verdict)),
            has_lock_under_name=queued.key.key in queue_names and queued.may_be_guarded_data,
            neighbor_of=selection.neighbors.get(queued.report.lock.name),
            is_sampled_once=selection.is_unsampled and queued.report.is_undetermined,
        )
        return Contender(queued, verdict, selection.doubt.add_to(facts, queued.report, verdict))

    contender = describe(queued.verdict)
    facts = contender.facts
    is_enough = is_selected(facts, selection) and not facts.has_few_keepalives
    if is_enough or find_scope(facts, selection) is not Scope.NAME:
        return contender
    stuck = queued.proven_stuck_verdict
    return describe(stuck) if stuck else contender


def _describe_status(queued: QueuedKey, verdict: Verdict | None) -> str:
    """Return the STATUS that tables show for a key."""
    if verdict is None and not queued.is_holder:
        return WAITING_STATUS
    if verdict is None or verdict is queued.report.verdict:
        return lock_status(queued.report)
    return verdict_status(verdict, queued.report.lock.kind)
