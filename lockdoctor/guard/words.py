"""Words what a guarded command left behind."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from lockdoctor.evidence.process_data import SessionOpener
from lockdoctor.evidence.unseen import unseen_text
from lockdoctor.guard.baseline import KnownLeftover
from lockdoctor.guard.leftovers import Leftover, LeftoverKind
from lockdoctor.guard.report import GuardReport
from lockdoctor.locks.leases import NO_LEASE
from lockdoctor.wording import at_least, brief, duration, lease_name, name, safe

MAX_LISTED = 20
"""The maximum number of leftovers that are listed for people."""

_NOUNS = {
    LeftoverKind.LOCK: ("held lock", "held locks"),
    LeftoverKind.WAITER: ("waiting key of a lock", "waiting keys of locks"),
    LeftoverKind.KEY: ("key with a lease", "keys with a lease"),
    LeftoverKind.SESSION: ("session without a key", "sessions without a key"),
}


_BASELINE = (
    "# lockdoctor guard: known leftovers",
    "# COUNT KIND NAME; * in a name is any text",
)


def details(report: GuardReport) -> Iterator[str]:
    """Yield the lines after the summary: each leftover, then the notes."""
    for each in report.leftovers[:MAX_LISTED]:
        yield f"  {title(each)}"
        yield from (f"    {text}" for text in states(each, report.openers.get(each.lease_id)))
    if len(report.leftovers) > MAX_LISTED:
        yield f"  and {len(report.leftovers) - MAX_LISTED} more: -o json has them all"
    yield from (each.sentence() for each in report.code)
    yield from notes(report)


def summary(report: GuardReport) -> str:
    """Return the answer in one sentence."""
    where = _below(report)
    if not report.leftovers:
        return f"The command left no {'other ' if report.known else ''}lock or session{where}."
    counts = Counter(each.kind for each in report.leftovers)
    parts = [f"{n} {_NOUNS[kind][n > 1]}" for kind in LeftoverKind if (n := counts[kind])]
    return f"The command left {', '.join(parts)}{where}."


def title(leftover: Leftover) -> str:
    """Return what was left, in some words."""
    noun = _NOUNS[leftover.kind][0]
    where = f" {name(leftover.name)}" if leftover.key else ""
    lease = f", {lease_name(leftover.lease_id)}" if leftover.lease_id != NO_LEASE else ""
    return f"{noun}{where}{lease}"


def states(leftover: Leftover, opener: SessionOpener | None = None) -> Iterator[str]:
    """Yield what is known of a leftover: whether it goes away, and who opened it."""
    trace = leftover.trace
    if leftover.lease_id == NO_LEASE:
        yield "without a lease: it never expires"
    elif trace is None or trace.last is None:
        yield "its lease could not be read"
    elif leftover.is_renewed:
        yield "still renewed: a client still runs"
    elif leftover.is_renewed is None:
        yield "watched too briefly to see whether it is renewed"
    else:
        ends = f"expires within {duration(trace.left_s)}" if trace.left_s >= 1 else "expires now"
        cause = "not released" if leftover.kind is LeftoverKind.LOCK else "not closed"
        yield f"not renewed for {at_least(trace.unrenewed_for_s)}, {ends}: probably {cause}"
    if opener:
        place = f" at {safe(opener.frames[0].text)}" if opener.frames else ""
        ended = " that has ended" if opener.has_ended else ""
        yield f"opened in {safe(opener.process)} by a goroutine{place}{ended}"


def notes(report: GuardReport) -> Iterator[str]:
    """Yield what else the reader must know, one sentence each."""
    if report.has_written is False:
        yield (
            f"The command wrote no key{_below(report)}. If its results were cached, run it again"
            " (Go: -count=1)."
        )
    if report.unattributed:
        yield (
            f"New sessions that never had a key{_below(report)}: {report.unattributed}. Other"
            " clients might have opened them, so they do not count. With --start-etcd they do."
        )
    for entry in report.stale:
        yield f"Without effect in the baseline: {safe(entry.line)}"
    yield from map(unseen_text, report.unseen)


def baseline_text(known: Iterable[KnownLeftover]) -> str:
    """Return a baseline as a file, with what its lines mean."""
    return "".join(f"{line}\n" for line in (*_BASELINE, *(entry.line for entry in known)))


def _below(report: GuardReport) -> str:
    if b"" in report.prefixes:
        return " in etcd"
    return f" below {', '.join(map(brief, report.prefixes))}"
