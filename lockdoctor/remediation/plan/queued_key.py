"""One key in a lock's queue, and whether its verdicts justify revoking it."""

from __future__ import annotations

from msgspec import Struct

from lockdoctor.core.analysis.shared_sessions import is_session_shared
from lockdoctor.core.evidence.renewals import SlowByDesign, Unobservable
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, LockKey, Seniority
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS, Confidence, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.output.status import lock_status, verdict_status
from lockdoctor.remediation.plan.model import (
    SELECTABLE_VERDICTS,
    STUCK_VERDICTS,
    WAITING_STATUS,
    Selection,
)

# Release 0.3.0 reported a kept-alive lock as healthy in the three cases below, so scripts that pass
# `--verdict suspected-leak --yes` rely on those locks not being revoked. These are that release's
# thresholds; do not update them when the verdict rules change.
MIN_QUIET_SUSPECT_S = 300.0
"""A hold younger than this, with no waiters, is probably a running job."""
MAX_SUSPECT_S = 7 * DAY_S
"""A hold older than this is probably a leader."""
LEADER_HISTORY_S = 3 * DAY_S
"""
A lock with this much history is probably a restarting leader, if it was never released or was once
held for a day or more.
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

    @property
    def is_holder(self) -> bool:
        """Return whether the key holds the lock, exclusively or shared with other keys."""
        lock = self.report.lock
        return self.key == lock.holder or self.key in lock.sharers

    @property
    def is_innocent_successor(self) -> bool:
        """Return whether it acquired the lock during the command, and is not over a limit yet."""
        kinds = (verdict.kind for verdict in self.verdicts if not verdict.needs_person)
        return self.is_successor and VerdictKind.LEAKED_LOCK not in kinds

    @property
    def may_be_data(self) -> bool:
        """Return whether the key may be data, going by its recipe and the configuration."""
        return self.is_lock_by_hint or self.report.lock.may_be_data(self.key)

    @property
    def is_lock_by_hint(self) -> bool:
        """Return whether only its name or its turns make the key a lock: it can only be offered."""
        return self.known_kind.is_guessed_lock

    @property
    def may_be_waiting(self) -> bool:
        """Return whether an older key beside this hand-made lock may be its real holder."""
        return self.report.lock.seniority is Seniority.LATER

    @property
    def known_kind(self) -> KnownKind:
        """Return the key's kind (lock, election, ...) and the evidence for that kind."""
        return self.report.lock.kind_of(self.key)

    @property
    def is_product_key(self) -> bool:
        """Return whether the key is a known product's leader, registration or data."""
        lock = self.report.lock
        return lock.has_fixed_kind and self.key in lock.contenders

    @property
    def may_be_guarded_data(self) -> bool:
        """
        Return whether this is a single-key lock whose kind rests only on a guess or a setting.

        Such a key may really be the data that a lock queue of the same name protects.
        """
        is_recognized = self.known_kind.basis in {Basis.LAYOUT, Basis.OWN_RECIPE}
        return not (self.report.lock.has_queue or is_recognized)

    @property
    def needs_name(self) -> bool:
        """
        Return whether the user must name this key, because no --verdict selects it under a prefix.

        This applies to a known product's keys, to keys that are only likely to be locks, and to
        leaks that are not proven, or that need a person.
        """
        verdict = self.verdict
        if verdict and verdict.needs_person:
            return True
        if verdict is None or verdict.kind is not VerdictKind.LEAKED_LOCK:
            return self.known_kind.basis.is_likely or self.is_product_key
        is_proven = verdict.confidence is Confidence.PROVEN
        return not (is_proven and self.known_kind.is_remediable)

    @property
    def verdicts(self) -> list[Verdict]:
        """Return the verdicts on this key, most severe first. A waiter rarely has any."""
        return [
            verdict
            for verdict in self.report.verdicts
            if verdict.key == self.key.key
            # A deadlock names one key, but it is about every holder in the cycle.
            or (
                verdict.kind in DEADLOCK_VERDICTS
                and self.is_holder
                and self.key.lease_id in verdict.leases
            )
        ]

    @property
    def verdict(self) -> Verdict | None:
        """Return the verdict that could justify revoking this key, or else its most severe one."""
        verdicts = self.verdicts
        for kinds in (SELECTABLE_VERDICTS, STUCK_VERDICTS):
            for verdict in verdicts:
                if verdict.kind in kinds and not self._awaits_limit(verdict):
                    return verdict
        return next(iter(verdicts), None)

    @property
    def is_under_limit(self) -> bool:
        """Return whether the hold blocks others, but is not proven to be over its limit."""
        verdict = self.verdict
        return verdict is not None and self._awaits_limit(verdict)

    def _awaits_limit(self, verdict: Verdict) -> bool:
        return verdict.kind is VerdictKind.SUSPECTED_LEAK and self.report.max_hold_s is not None

    @property
    def is_suspicious(self) -> bool:
        """Return whether a verdict could justify revoking this key without --force."""
        verdict = self.verdict
        if verdict is None or self.is_under_limit:
            return False
        return verdict.kind in SELECTABLE_VERDICTS or verdict.kind in STUCK_VERDICTS

    @property
    def may_be_offered(self) -> bool:
        """Return whether a user who names this key may confirm it at a prompt, without --force."""
        # A holder without keepalives may still be working, so no --verdict selects it.
        has_stopped = self.key == self.report.lock.holder and self.report.is_not_kept_alive
        return self.is_suspicious or has_stopped or self.may_never_renew

    @property
    def may_never_renew(self) -> bool:
        """
        Return whether nothing has cleared a hold that has no limit, and may last for a long TTL.

        A command from a notification lacks the history that showed such a hold to be stuck.
        """
        report, trace = self.report, self.report.holder_trace
        if self.key != report.lock.holder or self.known_kind.kind is not Kind.LOCK:
            return False
        facts = (fact for verdict in self.verdicts for fact in verdict.evidence)
        is_open = any(isinstance(fact, Unobservable | SlowByDesign) for fact in facts)
        is_slow = trace is not None and expires_slowly(trace.samples[-1])
        return is_open and is_slow and report.max_hold_s is None

    @property
    def is_session_shared(self) -> bool:
        """Return whether the key holds its lock on a session that is known to serve more."""
        return is_session_shared(self.report, self.key)

    @property
    def status(self) -> str:
        """Return the STATUS that tables show for this key."""
        verdict = self.verdict
        if verdict is None and not self.is_holder:
            return WAITING_STATUS
        if verdict is None or verdict is self.report.verdict:
            return lock_status(self.report)
        return verdict_status(verdict, self.report.lock.kind)

    @property
    def held_at_least_s(self) -> float:
        """Return a lower bound on the age of the hold; 0 unless this is the lock's first holder."""
        return self.report.held_s if self.key == self.report.lock.holder else 0.0

    def find_selecting_verdict(self, selection: Selection) -> Verdict | None:
        """
        Return the verdict that selects this key under the given flags, or None.

        A key without such a verdict can still be offered to the user, or revoked with --force.
        """
        verdict = self.verdict
        if verdict is None or self.is_under_limit:
            return None
        if verdict.kind is not VerdictKind.SUSPECTED_LEAK:
            is_selected = verdict.kind in selection.verdicts
        elif verdict.kind in selection.verdicts and self._is_selectable_suspect(verdict):
            is_selected = True
        else:
            is_selected = self.status in selection.statuses
        if is_selected and not verdict.needs_person:
            return verdict
        if not selection.is_named:
            return None
        # A proven deadlock or stalled holder justifies revoking only a lock that the user names.
        for verdict in self.verdicts:
            is_proven = verdict.confidence is Confidence.PROVEN and not verdict.needs_person
            if verdict.kind in STUCK_VERDICTS and is_proven:
                return verdict
        return None

    def _is_selectable_suspect(self, verdict: Verdict) -> bool:
        """
        Return whether `--verdict suspected-leak` selects this suspected leak.

        For compatibility with release 0.3.0, it skips probable leaders and young, uncontended
        holds.
        """
        report, record = self.report, self.report.record
        if report.held_s >= MAX_SUSPECT_S:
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
            or report.held_s >= MIN_QUIET_SUSPECT_S
        )
