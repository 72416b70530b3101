"""
Find elections in which a waiter has the leader's value: the leader may be waiting for itself.

A process that campaigns again without resigning queues behind its own key. But all workers of a
service may also write the same value, so equal values alone are not a finding. Either the value
must look like the name of a process, or one process must be seen to keep both leases alive.
"""

import re
from collections.abc import Iterable, Mapping
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import ByDesign
from lockdoctor.core.evidence.queue import SameCandidate
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, VerdictKind
from lockdoctor.core.report.findings import LockReport

MAX_NOTES = 3

_SHOWN_VALUE = re.compile(rb"[\w.:-]{1,24}")
"""The values that are safe to show: short, plain names. Anything else may be a secret."""


class RepeatedValue(Struct, frozen=True):
    """A waiter in an otherwise healthy election has the leader's value."""

    name: bytes
    value: str
    """The shared value; empty if it is not safe to show."""


def find_duplicates(lock: Lock) -> list[LockKey]:
    """Return the waiters of an election that have the leader's value."""
    leader = lock.holder
    if lock.kind is not Kind.ELECTION or lock.foreign_holder or leader is None:
        return []
    # Large values are stored truncated, and those cannot be compared.
    if not leader.value or leader.value_size != len(leader.value):
        return []
    value = leader.value, leader.value_size
    return [key for key in lock.waiters if (key.value, key.value_size) == value]


def is_value_shared_by_all(lock: Lock) -> bool:
    """
    Return whether an election has three or more candidates, all with the same value.

    Such a value probably names the service, and not an individual candidate.
    """
    return 1 < len(find_duplicates(lock)) == len(lock.waiters)


def mark_repeated_value(report: LockReport) -> LockReport:
    """Lower a healthy election's confidence to likely, if a waiter has the leader's value."""
    first, *others = report.verdicts
    if first.kind is not VerdictKind.HEALTHY or not find_duplicates(report.lock):
        return report
    if first.confidence is Confidence.PROVEN:
        first = replace(first, confidence=Confidence.LIKELY)
    if not is_value_shared_by_all(report.lock):
        first = first.with_evidence(SameCandidate())
    return replace(report, verdicts=(first, *others))


def find_repeated_values(reports: Iterable[LockReport]) -> list[RepeatedValue]:
    """Return a note for the first few healthy elections that `mark_repeated_value` marked."""
    notes = (
        RepeatedValue(report.lock.name, _decode_if_safe(key.value))
        for report in reports
        if report.verdict.kind is VerdictKind.HEALTHY and SameCandidate() in report.verdict.evidence
        for key in find_duplicates(report.lock)[:1]
    )
    return list(islice(notes, MAX_NOTES))


def _decode_if_safe(value: bytes) -> str:
    return value.decode() if _SHOWN_VALUE.fullmatch(value) else ""


def confirm_duplicate(report: LockReport, pids: Mapping[LeaseId, int]) -> LockReport:
    """
    Reclassify an election with a repeated value, using the processes that keep its leases alive.

    If one process keeps both the leader's and the waiter's lease alive, the election is a
    self-deadlock. If different processes do, the remark about the repeated value is removed from a
    healthy verdict.
    """
    first, *others = report.verdicts
    leader, duplicates = report.lock.holder, find_duplicates(report.lock)
    is_healthy = first.kind is VerdictKind.HEALTHY
    if not (leader and duplicates and leader.lease_id in pids):
        return report
    if not (is_healthy or SameCandidate() in first.evidence):
        return report
    rest = tuple(evidence for evidence in first.evidence if evidence != SameCandidate())
    own = next((key for key in duplicates if pids.get(key.lease_id) == pids[leader.lease_id]), None)
    if own is not None:
        facts = (evidence for evidence in rest if not isinstance(evidence, ByDesign))
        same = SameCandidate(in_one_process=True)
        first = replace(
            first,
            kind=VerdictKind.SELF_DEADLOCK,
            severity=Severity.WARNING,
            # Not proven, because the evidence comes from another program's memory.
            confidence=Confidence.LIKELY,
            key=own.key,
            leases=(own.lease_id,),
            reason=same,
            evidence=(same, *facts),
            remedy=Advice.RESIGN,
        )
    elif is_healthy and all(key.lease_id in pids for key in duplicates):
        first = replace(first, evidence=rest)
    return replace(report, verdicts=(first, *others))
