"""Match this run's findings with earlier ones: how long they persist, and how often they return."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import (
    KeptOut,
    MovesByExpiry,
    ReportedBefore,
    SeenInEarlierRuns,
    UsualLength,
)
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.locks.locks import Hold, LockId
from lockdoctor.core.model.hold_lengths import (
    MAX_SHORT_HOLD_S,
    HoldRecord,
    PastHold,
    family_of,
    order_by_end,
)
from lockdoctor.core.model.prior_runs import PriorFinding, PriorRuns
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import (
    FLAGGING_VERDICTS,
    Verdict,
    VerdictKind,
    first_evidence,
    is_stuck,
)
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report


def identify_finding(verdict: Verdict, report: LockReport | None) -> FindingSeen:
    """
    Return the identity of a finding, by which a later run recognizes it.

    Args:
        report: The lock that the finding is about; None if it is not about one lock.
    """
    if report is None:
        return FindingSeen(verdict.kind, None, leases=verdict.leases)
    # The finding may be about a key that is gone by now, so include the holds that ended.
    keys = (*report.lock.keys, *(ended.key for ended in report.activity.ended))
    subject, holder = verdict.key, report.lock.holder
    # These findings are about the holder's effect on its queue, so identify them by the holder.
    is_about_queue = verdict.kind is VerdictKind.EXPIRING_WAITERS
    if holder and (
        is_about_queue
        or any(isinstance(fact, KeptOut | NotRenewed | SlowExpiry) for fact in verdict.evidence)
    ):
        subject = holder.key  # waiters come and go, but the finding stays the same
    # No hold causes this one. If one were flagged for it, its expiry would pass for a recovery.
    if isinstance(verdict.reason, MovesByExpiry):
        subject = None
    holds = (key.hold for key in keys if key.key == subject)
    hold, is_in_cycle = next(holds, None), bool(report.cycle)
    return FindingSeen(
        verdict.kind, verdict.lock, hold, report.critical_for, is_in_cycle=is_in_cycle
    )


def find_causing_hold(finding: Finding) -> Hold | None:
    """Return the hold that causes a finding; None if the finding can outlast the current holder."""
    verdict, report = finding
    if report is None or report.lock.holder is None:
        return None
    # A queue can also be blocked by a series of holders, none of which is the cause by itself.
    if verdict.kind is VerdictKind.BLOCKED_QUEUE:
        is_kept_out = any(isinstance(fact, KeptOut) for fact in verdict.evidence)
        is_cause = is_kept_out or report.leak or report.lock.foreign_holder
        return report.lock.holder.hold if is_cause else None
    is_cause = is_stuck(verdict.kind) and verdict.key == report.lock.holder.key
    return report.lock.holder.hold if is_cause else None


def add_family_history(report: LockReport, now: float) -> LockReport:
    """Add to a possible leak its family's usual hold length, and how often the leak recurred."""
    record = report.record
    if record is None or not any(verdict.kind in FLAGGING_VERDICTS for verdict in report.verdicts):
        return report
    holder = report.lock.holder
    if holder and any(past.hold == holder.hold for past in record.reported):
        # A quarantine is recorded as the end of the hold, but --undo lets the same hold continue.
        # Do not count the current hold as one of its own previous holds.
        record = HoldRecord(tuple(past for past in record.holds if past.hold != holder.hold))
    # Ignore previous holds within the current limit. They were normal jobs, even if they were
    # reported before the limit was set, unless someone force-released them.
    limit_s = report.max_hold_s or 0.0
    too_long = HoldRecord(
        tuple(
            past
            for past in record.holds
            if past.at_least_s >= limit_s or past.ending is Ending.FORCE_RELEASED
        )
    )
    short_holds = first_evidence(report.verdicts, ShortHolds)
    usual = record.usual
    # Short holds already give the length. Only long holds of the lock's own family add to those of
    # similar keys.
    if usual and short_holds and (short_holds.is_own or usual.at_most_s < MAX_SHORT_HOLD_S):
        usual = None
    if usual and record.locks != {report.lock.id}:
        usual = replace(usual, has_other_locks=True)
    facts = too_long.count_recurrences(report.lock.id, report.held_s, now), usual

    def add_facts(verdict: Verdict) -> Verdict:
        others = (f for f in verdict.evidence if not isinstance(f, ReportedBefore | UsualLength))
        return replace(verdict, evidence=(*others, *filter(None, facts)))

    verdicts = (
        add_facts(verdict) if verdict.kind in FLAGGING_VERDICTS else verdict
        for verdict in report.verdicts
    )
    return replace(report, verdicts=tuple(verdicts))


def add_ended_holds(report: Report, ended: Sequence[PastHold]) -> Report:
    """
    Update a report with the ended holds that the history discovered while storing this run.

    The analysis could not count these holds. For example, after a restart the next run sees a new
    leak, but the history does not mark the previous leaked hold as ended until that run is stored.
    """
    families: dict[LockId, dict[Hold, PastHold]] = defaultdict(dict)
    for past in ended:
        if past.was_reported:
            families[family_of(past.lock)][past.hold] = past

    def update(lock: LockReport) -> LockReport:
        added = families.get(family_of(lock.lock.id)) if lock.has_finding else None
        if not added:
            return lock
        holds = added | {past.hold: past for past in (lock.record.holds if lock.record else ())}
        record = HoldRecord(tuple(sorted(holds.values(), key=order_by_end)))
        return add_family_history(replace(lock, record=record), report.ended_at)

    return replace(
        report,
        lock_groups=tuple(map(update, report.lock_groups)) if families else report.lock_groups,
        ended_holds={past.hold: past for past in ended} | dict(report.ended_holds),
    )


def count_runs_with_expiring_waiters(prior_runs: PriorRuns, lock: LockId) -> int:
    """Return how many of the latest runs in a row found the lock's waiters not kept alive."""
    return sum(
        found.runs
        for found in prior_runs.pending
        if found.kind is VerdictKind.EXPIRING_WAITERS and found.lock == lock
    )


class RecurringFindings(Struct, frozen=True, dict=True):
    """Compares this run's findings with those of the last run that used the same limits."""

    prior_runs: PriorRuns
    now: float

    def add_durations(self, report: LockReport) -> LockReport:
        """Add evidence of how long each of a lock's findings has persisted."""
        if not (self.prior_runs.findings and report.has_finding):
            return report
        verdicts = tuple(self.add_duration(verdict, report) for verdict in report.verdicts)
        prior = self._find_prior(identify_finding(report.leak, report)) if report.leak else None
        return replace(
            report, verdicts=verdicts, last_cycle_run=prior.last_cycle_run if prior else 0
        )

    def add_duration(self, verdict: Verdict, report: LockReport | None = None) -> Verdict:
        """Add evidence of how long a finding has persisted, if the previous run reported it too."""
        prior = self._find_prior(identify_finding(verdict, report)) if verdict.is_finding else None
        if prior is None:
            return verdict
        duration = SeenInEarlierRuns(
            runs=prior.runs + 1,  # consecutive runs with this finding, including this one
            for_s=max(0.0, self.now - prior.since_at),
            since_at=prior.since_at,
        )
        return verdict.with_evidence(duration)

    def follow_expiring_waiters(self, reports: Iterable[LockReport]) -> Iterator[PriorFinding]:
        """Yield a pending finding, with its run count, for each lock with expiring waiters."""
        for report in (one for one in reports if one.lock.waiters or one.activity.expired_waiters):
            for verdict in report.verdicts:
                if verdict.kind is VerdictKind.EXPIRING_WAITERS:
                    runs = count_runs_with_expiring_waiters(self.prior_runs, report.lock.id)
                    runs = max(runs, verdict.is_finding) + 1  # a watch can see it twice in one run
                    yield PriorFinding(
                        kind=verdict.kind, lock=report.lock.id, since_at=self.now, runs=runs
                    )

    def _find_prior(self, finding: FindingSeen) -> PriorFinding | None:
        """Return the previous run's finding on the same hold, or on any of the same leases."""
        candidates = self._prior_by_identity.get((finding.kind, finding.lock, finding.hold), ())
        if finding.lock is not None:
            return next(iter(candidates), None)
        leases = set(finding.leases)
        return next((prior for prior in candidates if not leases.isdisjoint(prior.leases)), None)

    @cached_property
    def _prior_by_identity(
        self,
    ) -> dict[tuple[VerdictKind, LockId | None, Hold | None], list[PriorFinding]]:
        """The previous run's findings by (kind, lock, hold), or (kind, None, None) for leases."""
        index: dict[tuple[VerdictKind, LockId | None, Hold | None], list[PriorFinding]] = {}
        for finding in self.prior_runs.findings:
            index.setdefault((finding.kind, finding.lock, finding.hold), []).append(finding)
        return index
