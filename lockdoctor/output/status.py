"""The STATUS word of a lock. Every command uses the same word for the same state."""

import enum
from functools import cache

from lockdoctor.core.evidence.queue import HandedOver
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import LOCK_LEAKS, Confidence, Severity, Verdict, VerdictKind
lazy from lockdoctor.core.report.findings import LockReport

ACTIVE, LEADER, REGISTERED = "active", "leader", "registered"
OK = VerdictKind.HEALTHY.status
LEAKED = VerdictKind.LEAKED_LOCK.status
BLOCKING = VerdictKind.BLOCKED_QUEUE.status
SUSPECT = VerdictKind.SUSPECTED_LEAK.status
UNKNOWN = VerdictKind.UNDETERMINED.status


class Tone(enum.Enum):
    """The color class of a status or message. The values double as CSS class names."""

    CRITICAL = "critical"
    WARNING = "warning"
    NEUTRAL = "neutral"
    """Neither a finding nor known to be healthy."""
    GOOD = "good"


FINDING_TONES = frozenset({Tone.CRITICAL, Tone.WARNING})


@cache
def kind_status(kind: VerdictKind, key_kind: Kind = Kind.LOCK) -> str:
    """Return the status word for a verdict kind. If you have the verdict, use `verdict_status`."""
    if kind is VerdictKind.HEALTHY:
        return {Kind.ELECTION: LEADER, Kind.REGISTRATION: REGISTERED}.get(key_kind, OK)
    return kind.status


STATUS_KINDS: dict[str, tuple[VerdictKind, ...]] = {
    **{
        word: tuple(kind for kind in VerdictKind if kind_status(kind) == word)
        for word in map(kind_status, VerdictKind)
    },
    BLOCKING: (VerdictKind.BLOCKED_QUEUE, VerdictKind.SUSPECTED_LEAK),
    ACTIVE: (VerdictKind.HEALTHY,),
    LEADER: (VerdictKind.HEALTHY,),
    REGISTERED: (VerdictKind.HEALTHY,),
}
"""Every status word, with the verdict kinds that can appear under it."""


def verdict_status(verdict: Verdict, kind: Kind = Kind.LOCK) -> str:
    """
    Return the status word for a verdict on a key of the given kind.

    Two cases have a word of their own. A suspect that has had waiters is "blocking". A lock that is
    healthy because the scan saw it released is "active".
    """
    if verdict.kind is VerdictKind.SUSPECTED_LEAK:
        return BLOCKING if verdict.has_blocked else SUSPECT
    word = kind_status(verdict.kind, kind)
    return ACTIVE if word == OK and isinstance(verdict.reason, HandedOver) else word


def headline_status(verdict: Verdict) -> str:
    """Return the status for use in a sentence. Unlike STATUS, it can be "likely leaked"."""
    is_likely_leak = verdict.kind in LOCK_LEAKS and verdict.confidence is Confidence.LIKELY
    return "likely leaked" if is_likely_leak else verdict_status(verdict)


def main_verdict(lock: LockReport) -> Verdict:
    """
    Return the verdict that determines a lock's status.

    That is its worst verdict, unless that one is accepted and the lock has another finding.
    """
    if not lock.verdict.accepted:
        return lock.verdict
    return next((verdict for verdict in lock.verdicts if verdict.is_finding), lock.verdict)


def lock_status(lock: LockReport) -> str:
    """Return the word in a lock's STATUS column, such as "leaked" or "ok"."""
    return verdict_status(main_verdict(lock), lock.lock.kind)


def verdict_tone(verdict: Verdict) -> Tone:
    """Return the color class of a verdict. Yellow and red are only for findings."""
    if verdict.accepted:
        return Tone.NEUTRAL  # silenced in the config file
    if verdict.severity is Severity.CRITICAL:
        return Tone.CRITICAL
    if verdict.severity is Severity.WARNING:
        return Tone.WARNING
    return Tone.GOOD if verdict.kind is VerdictKind.HEALTHY else Tone.NEUTRAL


def lock_tone(lock: LockReport) -> Tone:
    return verdict_tone(main_verdict(lock))
