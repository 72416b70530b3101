"""Apply the acceptances in lockdoctor.toml, which silence known findings until a date."""

from collections.abc import Iterator, Sequence
from datetime import date

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import WithinLimit
from lockdoctor.core.evidence.queue import WaitCycle
from lockdoctor.core.locks.locks import Lock
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.verdict import (
    FLAGGING_VERDICTS,
    GROUP_VERDICTS,
    SESSION_VERDICTS,
    Accepted,
    Severity,
    Verdict,
    VerdictKind,
)
from lockdoctor.core.report.findings import LockReport, expand_locks
from lockdoctor.core.report.notes import AcceptanceWithoutEffect, Note
from lockdoctor.core.report.report import Report

WEAKER_VERDICTS = {
    VerdictKind.LEAKED_LOCK: VerdictKind.SUSPECTED_LEAK,
    VerdictKind.SESSION_PILE_UP: VerdictKind.LEAKED_SESSION,
}
"""
Accepting a verdict also accepts its weaker form: the same problem with less proof, or with fewer
sessions.
"""


class Acceptance(Struct, frozen=True, kw_only=True):
    """
    One accepted finding in lockdoctor.toml.

    It names one lock, one prefix or one key. If the verdict is about keyless leases, it names none
    of these, because such leases have no name.
    """

    verdict: VerdictKind
    until: date
    """The last day on which the acceptance is valid, in UTC."""
    reason: str
    where: str
    """The file and line of the entry, for messages."""
    lock: bytes | None = None
    prefix: bytes | None = None
    key: bytes | None = None

    def is_valid_on(self, today: date) -> bool:
        """Return whether the acceptance has not expired by `today`."""
        return today <= self.until

    def matches(self, verdict: Verdict) -> bool:
        """Return whether a verdict is a finding that this entry covers, ignoring its expiry."""
        if verdict.kind not in {self.verdict, WEAKER_VERDICTS.get(self.verdict)}:
            return False
        if verdict.severity < Severity.WARNING:
            return False
        # A verdict on a group of keys is not about one lock, so only a prefix entry can match it.
        # The entry matches if the group's oldest key is under that prefix.
        if verdict.kind in GROUP_VERDICTS:
            return self.prefix is not None and is_under_prefix(verdict.key or b"", self.prefix)
        # The verdict is about keyless leases, which have no name to match.
        if verdict.lock is None:
            return self.verdict in SESSION_VERDICTS
        # A cycle's finding can move to another lock when a job passes its limit. Its first lock
        # always stays the same.
        cycle = verdict.reason
        if isinstance(cycle, WaitCycle) and self._matches_target(cycle.ring[0].waits_for, b""):
            return True
        return self._matches_target(verdict.lock.name, verdict.key)

    def applies_to(self, lock: Lock) -> bool:
        """Return whether this entry names a lock or its holder's key, whatever the verdict."""
        holder = lock.holder
        return self._matches_target(lock.name, holder.key if holder else None)

    def is_covered_by(self, report: Report) -> bool:
        """Return whether a run covered everything that this entry applies to."""
        # Verdicts on keyless leases are cluster-wide: they need the lease list, not a prefix.
        if self.verdict in SESSION_VERDICTS:
            return report.has_session_list
        target = next(
            subject for subject in (self.lock, self.prefix, self.key) if subject is not None
        )
        return any(is_under_prefix(target, prefix) for prefix in report.prefixes)

    def _matches_target(self, lock_name: bytes, key: bytes | None) -> bool:
        if self.prefix is not None:
            return is_under_prefix(lock_name, self.prefix)
        return lock_name == self.lock if self.lock is not None else key == self.key


def apply_acceptances(report: Report, acceptances: Sequence[Acceptance], today: date) -> Report:
    """
    Mark a report's accepted findings, and add a note for each acceptance that has no effect.

    An acceptance has no effect if it has expired, or if it no longer matches any finding. In the
    second case, the note is added only if the run would have found the problem.

    The history stores the report before acceptances are applied. It therefore keeps tracking an
    accepted finding, and knows the finding's true age when the acceptance expires.

    Args:
        today: The current date in UTC.
    """
    if not acceptances:
        return report
    valid = [acceptance for acceptance in acceptances if acceptance.is_valid_on(today)]
    locks = [_accept_lock_findings(lock, valid) for lock in report.lock_groups]
    # Accepted verdicts are no longer findings, so move the locks that still have one to the front.
    locks.sort(key=lambda lock: not lock.has_finding)
    return replace(
        report,
        lock_groups=tuple(locks),
        session_verdicts=tuple(
            _accept_verdict(verdict, valid) for verdict in report.session_verdicts
        ),
        group_verdicts=tuple(_accept_verdict(verdict, valid) for verdict in report.group_verdicts),
        notes=(*report.notes, *_find_ineffective_acceptances(report, acceptances, today)),
    )


def _accept_lock_findings(lock: LockReport, valid: Sequence[Acceptance]) -> LockReport:
    verdicts = [_accept_verdict(verdict, valid) for verdict in lock.verdicts]
    # The cycle's verdict is the first. Its acceptance also covers the long holds in the cycle.
    if lock.cycle and (accepted := verdicts[0].accepted):
        verdicts = [
            replace(verdict, accepted=accepted)
            if verdict.is_finding and verdict.kind in FLAGGING_VERDICTS
            else verdict
            for verdict in verdicts
        ]
    return replace(lock, verdicts=tuple(verdicts))


def _accept_verdict(verdict: Verdict, valid: Sequence[Acceptance]) -> Verdict:
    """Mark a finding with the matching acceptance that expires last, if there is one."""
    matching = [acceptance for acceptance in valid if acceptance.matches(verdict)]
    if not matching:
        return verdict
    longest = max(matching, key=lambda acceptance: acceptance.until)
    return replace(verdict, accepted=Accepted(until=longest.until, reason=longest.reason))


def _find_ineffective_acceptances(
    report: Report, acceptances: Sequence[Acceptance], today: date
) -> Iterator[Note]:
    """Yield a note for each acceptance that has expired, or that matches nothing anymore."""
    verdicts = [verdict for lock in report.lock_groups for verdict in lock.verdicts]
    verdicts += report.session_verdicts + report.group_verdicts
    for acceptance in acceptances:
        has_match = any(map(acceptance.matches, verdicts))
        has_expired = not acceptance.is_valid_on(today)
        # Mention an expired acceptance only if it matches a finding, or this run scanned its locks.
        is_expiry_relevant = has_expired and (has_match or acceptance.is_covered_by(report))
        if is_expiry_relevant or (not has_match and _has_seen_enough(report, acceptance)):
            yield AcceptanceWithoutEffect(
                acceptance.where,
                acceptance.verdict,
                acceptance.until,
                has_expired=has_expired,
                is_found=has_match,
            )


def _has_seen_enough(report: Report, acceptance: Acceptance) -> bool:
    """Return whether the run would have found the accepted problem if it still existed."""
    # A run with no sampling window and no earlier runs has one sample per lease, which cannot prove
    # a keepalive.
    proves_nothing = not (report.window_s or report.past_runs)
    if proves_nothing or report.interrupted or any(gap.is_failure for gap in report.coverage_gaps):
        return False
    inconclusive_locks = expand_locks(
        lock for lock in report.lock_groups if any(map(_is_inconclusive, lock.verdicts))
    )
    return acceptance.is_covered_by(report) and not any(
        map(acceptance.applies_to, inconclusive_locks)
    )


def _is_inconclusive(verdict: Verdict) -> bool:
    """Return whether an OK verdict could become a finding in another run or with another limit."""
    return (
        verdict.kind is VerdictKind.UNDETERMINED
        or (verdict.kind is VerdictKind.SUSPECTED_LEAK and verdict.severity is Severity.OK)
        or isinstance(verdict.reason, WithinLimit)
    )
