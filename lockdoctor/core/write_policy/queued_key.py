"""Gather the facts about one key in a lock's queue from a scan's report."""

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.analysis.unmatched_tables import find_missed_locks
from lockdoctor.core.evidence.holder_state import HolderFact
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.core.evidence.renewals import SlowByDesign, Unobservable
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.hand_made import has_leader_word, looks_like_registration
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, LockKey, Seniority
from lockdoctor.core.model.verdict import (
    DEADLOCK_VERDICTS,
    STUCK_VERDICTS,
    Confidence,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.notes import Note, SharedName
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.core.write_policy.facts import Facts
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS, Caller, Request
from lockdoctor.core.write_policy.rules import NAMED_VERDICTS, Outcome, decide

# Scripts that pass `--verdict suspected-leak --yes` rely on these three kinds of hold being left
# alone, so the thresholds must not follow changes to the verdict rules.
MIN_QUIET_SUSPECT_S = 300.0
"""A hold younger than this, with no waiters, is probably a running job."""
MAX_SUSPECT_S = 7 * DAY_S
"""A hold older than this is probably a leader."""
LEADER_HISTORY_S = 3 * DAY_S
"""
The minimum history for treating a lock as a leader that restarts now and then.

The lock must also never have been released, or have been held for a day or more before.
"""


class QueuedKey(Struct, frozen=True, kw_only=True):
    """A holder's or waiter's key, together with the scan's report on its lock."""

    report: LockReport
    key: LockKey
    scanned_at: float = 0.0
    missed_by: bytes | None = None
    """The name or pattern of a [[lock]] that nearly matches the lock, but has no effect."""
    is_successor: bool = False
    """Whether it acquired the lock after the command first read it."""
    is_unwatched: bool = False

    def gather_facts(self, verdict: Verdict | None, status: str | None = None) -> Facts:
        """Return what the report says about this key, based on the given verdict."""
        report, lock, key, known = self.report, self.report.lock, self.key, self.known_kind
        is_first_holder = key == lock.holder
        may_be_waiter = lock.seniority is Seniority.LATER
        is_suspect = verdict is not None and verdict.kind is VerdictKind.SUSPECTED_LEAK
        cycle = report.cycle if is_first_holder else None
        is_deadlock = verdict is not None and verdict.kind is VerdictKind.DEADLOCK
        is_job_in_cycle = is_deadlock and cycle is not None and cycle.is_within_own_limit
        # A process that has exited waits for nothing, although its keys are still queued.
        wait = report.waits_for if is_first_holder and not report.has_holder_exited else None
        # A cycle's verdict hides the lock's own, but not what the config accepts about it.
        own_accepted = report.leak.accepted if cycle and report.leak else None
        is_stuck = not self.warnings.isdisjoint(STUCK_VERDICTS)  # a long TTL alone is no reason
        return Facts(
            key=key.key,
            lock=lock.name,
            lease_id=key.lease_id,
            session_state=report.session_state if is_first_holder else SessionState.NOT_KNOWN,
            may_reuse_lease=is_first_holder and self._may_reuse_lease(),
            may_be_data=lock.may_be_data(key),
            is_guessed_lock=known.is_guessed_lock,
            is_kind_likely=known.basis.is_likely,
            resembles_other_kind=not known.basis.is_certain
            and (may_be_waiter or _resembles_other_kind(key)),
            is_product_key=lock.has_fixed_kind and key in lock.contenders,
            is_election=known.kind is Kind.ELECTION,
            is_named_like_leader=self.is_named_like_leader,
            is_shared_in_source=first_evidence(report.verdicts, SharedSession) is not None,
            is_waiter=not self.is_holder,
            may_be_waiter=may_be_waiter,
            is_new_holder=self.is_successor,
            waits_for=wait,
            is_wait_mutual=wait is not None and report.is_wait_mutual,
            is_in_cycle=cycle is not None,
            is_unwatched=self.is_unwatched,
            is_in_grace_period=is_first_holder and report.is_in_grace_period,
            held_s=report.observed_held_s if is_first_holder else 0.0,
            verdict=verdict.kind if verdict else None,
            status=status,
            is_flagged=self.is_holder and known.kind is Kind.LOCK and is_stuck,
            is_proven=verdict is not None and self._is_proven(verdict),
            has_few_keepalives=verdict is not None and verdict.has_few_keepalives,
            is_strong_suspect=is_suspect and self._is_strong_suspect(verdict),
            pending_limit_s=report.max_hold_s if is_suspect or is_job_in_cycle else None,
            may_be_over_limit=self._may_be_over_limit(),
            has_stopped=is_first_holder and report.is_not_kept_alive,
            may_never_renew=is_first_holder and self._may_never_renew(),
            accepted=own_accepted or (verdict.accepted if verdict else None),
            nearly_declared_by=self.missed_by,
        )

    @property
    def is_holder(self) -> bool:
        """Return whether the key holds the lock, exclusively or shared with other keys."""
        lock = self.report.lock
        return self.key == lock.holder or self.key in lock.sharers

    @property
    def known_kind(self) -> KnownKind:
        """Return the key's kind (lock, election, ...) and the evidence for that kind."""
        return self.report.lock.kind_of(self.key)

    @property
    def may_be_guarded_data(self) -> bool:
        """
        Return whether this is a single-key lock whose kind rests only on a guess or a setting.

        Such a key may really be the data that a lock queue of the same name protects.
        """
        is_recognized = self.known_kind.basis in {Basis.LAYOUT, Basis.OWN_RECIPE}
        return not (self.report.lock.has_queue or is_recognized)

    @property
    def is_named_like_leader(self) -> bool:
        """Return whether only its name suggests a leader, and no [[lock]] says otherwise."""
        report = self.report
        is_undeclared = self.known_kind.kind is Kind.LOCK and not report.has_own_table
        return is_undeclared and report.has_leader_name

    @property
    def verdicts(self) -> list[Verdict]:
        """Return the verdicts that can select this key, most severe first. A waiter has few."""
        report, cycle = self.report.without_leak_in_cycle(), self.report.cycle
        return [
            verdict
            for verdict in report.verdicts
            if verdict.key == self.key.key
            # A deadlock names one key, but it is about every holder in the cycle.
            or (
                verdict.kind in DEADLOCK_VERDICTS
                and self.is_holder
                and (cycle or self.key.lease_id in verdict.leases)
            )
        ]

    @property
    def warnings(self) -> frozenset[VerdictKind]:
        """Return the scan's findings on this key, even the accepted ones."""
        # The blocked-queue verdict is attached to the first waiter, but it is the holder that the
        # user would free.
        return frozenset(
            verdict.kind
            for verdict in self.report.verdicts
            if verdict.severity
            if (
                self.is_holder
                if verdict.kind is VerdictKind.BLOCKED_QUEUE
                else verdict in self.verdicts
            )
        )

    @property
    def verdict(self) -> Verdict | None:
        """Return the verdict that could justify revoking this key, or else its most severe one."""
        verdicts, has_limit = self.verdicts, self.report.max_hold_s is not None
        for kinds in (SELECTABLE_VERDICTS, NAMED_VERDICTS):
            for verdict in verdicts:
                awaits_limit = has_limit and verdict.kind is VerdictKind.SUSPECTED_LEAK
                if verdict.kind in kinds and not awaits_limit:
                    return verdict
        return next(iter(verdicts), None)

    @property
    def proven_stuck_verdict(self) -> Verdict | None:
        """Return the key's proven deadlock, which it may have beside a suspected leak."""
        stuck = (verdict for verdict in self.verdicts if verdict.kind in NAMED_VERDICTS)
        return next(filter(self._is_proven, stuck), None)

    def _is_proven(self, verdict: Verdict) -> bool:
        """Return whether a verdict is proven. Of overlapping cycles, only the listed ring is."""
        is_off_ring = (
            verdict.kind is VerdictKind.DEADLOCK and self.key.lease_id not in verdict.leases
        )
        return verdict.confidence is Confidence.PROVEN and not is_off_ring

    def _may_reuse_lease(self) -> bool:
        report, state = self.report, self.report.holder_state
        is_in_memory = report.session_state in {SessionState.ID_KEPT, SessionState.TOO_NEW}
        is_mutex_dropped = state is not None and state.fact is HolderFact.MUTEX_DROPPED
        return report.is_session_reused or is_in_memory or is_mutex_dropped

    def _may_be_over_limit(self) -> bool:
        """Return False if the hold has no limit, or is known to have begun within it."""
        age, limit_s = self.report.age, self.report.max_hold_s
        if age is None or limit_s is None:
            return False
        return age.at_most_s is None or age.at_most_s >= limit_s

    def _may_never_renew(self) -> bool:
        """
        Return whether this may be a stuck hold on a long-TTL lease, with no keepalive seen yet.

        This applies only to locks without a limit. `check` may have reported such a hold from its
        history, which a `revoke` copied from the notification may not have.
        """
        trace = self.report.holder_trace
        if self.known_kind.kind is not Kind.LOCK or self.report.max_hold_s is not None:
            return False
        if trace is None or not expires_slowly(trace.samples[-1]):
            return False
        facts = (fact for verdict in self.verdicts for fact in verdict.evidence)
        return any(isinstance(fact, Unobservable | SlowByDesign) for fact in facts)

    def _is_strong_suspect(self, verdict: Verdict | None) -> bool:
        """Return False for a probable leader or a young hold without waiters; True otherwise."""
        report, record = self.report, self.report.record
        if verdict is None or report.held_s >= MAX_SUSPECT_S:
            return False
        # The history starts days before this hold, and looks like that of a leader.
        if (
            record is not None
            and self.scanned_at - report.held_s - record.since_at >= LEADER_HISTORY_S
            and (not record.released or record.longest_s >= DAY_S)
        ):
            return False
        return (
            verdict.confidence is not Confidence.POSSIBLE
            or bool(report.lock.waiters or report.activity.gave_up)
            or report.observed_held_s >= MIN_QUIET_SUSPECT_S
        )


def is_asked_by_prefix(report: LockReport, notes: Collection[Note]) -> bool:
    """Return whether `revoke -p PREFIX` on a terminal would ask about a lock's holder."""
    request = Request(caller=Caller.PROMPT)
    holders = (_gather_facts(report, key, notes) for key in report.lock.owners)
    return any(decide(facts, request).outcome <= Outcome.ASK for facts in holders)


def is_refused_by_name(report: LockReport, key: LockKey, notes: Collection[Note]) -> bool:
    """Return whether `revoke` would refuse this key by name, so that no report suggests that."""
    # A prompt would ask about a hold of unknown age, but no report suggests freeing it by name.
    facts = replace(_gather_facts(report, key, notes), may_be_over_limit=False)
    request = Request(caller=Caller.PROMPT, keys=(key.key,))
    return decide(facts, request).outcome is Outcome.REFUSE


def _gather_facts(report: LockReport, key: LockKey, notes: Collection[Note]) -> Facts:
    name = report.lock.name
    queued = QueuedKey(report=report, key=key, missed_by=find_missed_locks(notes).get(name))
    is_guarded = queued.may_be_guarded_data and SharedName(name) in notes
    return replace(queued.gather_facts(queued.verdict), has_lock_under_name=is_guarded)


def _resembles_other_kind(key: LockKey) -> bool:
    return not key.has_lease or has_leader_word(key.key) or looks_like_registration(key)
