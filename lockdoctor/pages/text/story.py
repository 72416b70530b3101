"""Tells what is wrong with a lock in a few sentences, for a reader on call."""

from __future__ import annotations

from lockdoctor.evidence.held import EarlierHolds, FreedBefore, KeptOut, MovesByExpiry
from lockdoctor.evidence.verdicts import Confidence, VerdictKind
from lockdoctor.pages.text.deadlock import cycle_of, deadlock_story
from lockdoctor.verdicts.report.findings import Finding, LockReport
from lockdoctor.wording import BRIEF_WIDTH, at_least, count, duration, lock_title

WATCH_S = 5.0
"""A hold is proven older than the watch if it exceeds it by so many seconds."""


def lock_story(finding: Finding) -> str | None:
    """Return what is wrong with a lock, and who waits; None for other verdicts."""
    lock = finding.lock
    if (cycle := cycle_of(finding.verdict)) is not None:
        return deadlock_story(cycle)
    state = _state(finding, lock) if lock else None
    if lock is None or state is None:
        return None
    return f"{lock_title(lock.lock, BRIEF_WIDTH)} {state}. {_kept_out(lock)}".rstrip()


def past_story(finding: Finding) -> str | None:
    """Return if lockdoctor freed the lock, and how long it was held before; None if unknown."""
    evidence = finding.verdict.evidence
    told = [each.sentence() for each in evidence if isinstance(each, FreedBefore)]
    told += [each.sentence() for each in evidence if isinstance(each, EarlierHolds) and each.met]
    return " ".join(told) or None


def _state(finding: Finding, lock: LockReport) -> str | None:
    """Return the verdict as the predicate of a sentence."""
    verdict, held = finding.verdict, f"held for at least {at_least(lock.held_s)}"
    is_seen_whole = lock.held_s > lock.activity.watched_s + WATCH_S
    match verdict.kind, verdict.confidence:
        case VerdictKind.LEAKED_LOCK, confidence:
            likely = "" if confidence is Confidence.PROVEN else "likely "
            limit_s = lock.max_hold_s
            limit = "" if limit_s is None else f", over the stated limit of {duration(limit_s)}"
            return f"is {likely}leaked: {held}{limit}"
        case VerdictKind.SUSPECTED_LEAK, Confidence.LIKELY:
            return f"is likely leaked: {held}"
        case VerdictKind.SUSPECTED_LEAK, _:
            return f"has been {held}" if is_seen_whole else "is held"
        case VerdictKind.BLOCKED_QUEUE, _:
            return _stuck(finding)
        case _:
            return None


def _stuck(finding: Finding) -> str:
    for each in finding.verdict.evidence:
        if isinstance(each, KeptOut):
            return f"is stuck: one holder has kept others out for {at_least(each.at_least_s)}"
        if isinstance(each, MovesByExpiry):
            return (
                f"is slow: the last {each.holds:,} times, it went to a client that had ended. Each"
                " time, the others wait until its lease ends"
            )
    return "is stuck: others wait for longer than the stated limit"


def _kept_out(lock: LockReport) -> str:
    """Return who wants the lock; empty if no client does."""
    waiters, gave_up = len(lock.lock.waiters), lock.activity.gave_up
    since = f" gave up in {duration(lock.activity.watched_s)}"
    if not waiters:
        return f"{count(gave_up, 'attempt')}{since}." if gave_up else ""
    waiting = f"{waiters:,} others wait for it" if waiters > 1 else "1 other waits for it"
    return f"{waiting}, and {gave_up:,}{since}." if gave_up else f"{waiting}."
