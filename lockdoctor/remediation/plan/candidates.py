"""The keys and leases that a command selects, with the facts that the write policy needs."""

from __future__ import annotations

from collections.abc import Container

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.shared_sessions import SharingUnchecked
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import Verdict, first_evidence
from lockdoctor.core.write_policy.facts import Facts
from lockdoctor.core.write_policy.queued_key import QueuedKey
from lockdoctor.core.write_policy.reasons import RefusalReason
from lockdoctor.core.write_policy.rules import Scope, find_scope, is_selected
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
    """Whether the user must confirm this candidate at its own prompt."""
    has_siblings: bool = False
    """Whether other locks on the lease are candidates of their own."""
    had_other_keys: bool = False
    """Whether the planner found another key on the lease in an old revision."""
    is_unsearched: bool = False
    """Whether there was no time to look for such a key, so that the session may be shared."""

    @property
    def was_seen(self) -> bool:
        """Return whether the scan saw this candidate. A lease named by the user may not exist."""
        return bool(self.contenders) or self.session is not None

    @property
    def is_session_shared(self) -> bool:
        """Return whether the lease is known to serve more than one hold."""
        if self.has_siblings or self.had_other_keys:
            return True
        return any(key.queued.is_session_shared for key in self.contenders)

    @property
    def may_be_shared(self) -> bool:
        """Return whether the session is shared, or a search for that ran out of time."""
        verdicts = [verdict for key in self.contenders for verdict in key.queued.report.verdicts]
        is_unchecked = first_evidence(verdicts, SharingUnchecked) is not None
        return self.is_session_shared or self.is_unsearched or is_unchecked

    @property
    def is_retrying(self) -> bool:
        """Return whether it is in a cycle of retries, whose keys change too often for a revoke."""
        cycles = (key.queued.report.cycle for key in self.contenders if key.facts.is_in_cycle)
        return any(cycle and cycle.has_retries for cycle in cycles)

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
            is_session_shared=self.is_session_shared,
        )


def describe_contender(
    queued: QueuedKey, selection: Selection, queue_names: Container[bytes] = ()
) -> Contender:
    """
    Gather the facts about a key, based on the verdict that best justifies deleting it.

    That is normally the key's own verdict. If the user named the key and that verdict is not
    enough, a proven deadlock or stall is used instead.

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
