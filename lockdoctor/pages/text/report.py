"""Words what a run has read, what has ended, and its notes."""

from __future__ import annotations

from lockdoctor.evidence.inference.renewals import RenewalTrace
from lockdoctor.evidence.past.past import PastFinding
from lockdoctor.evidence.verdicts import VerdictKind
from lockdoctor.locks.locks import Kind
from lockdoctor.verdicts.report.findings import LockReport
from lockdoctor.verdicts.report.notes import (
    EmptyPrefix,
    HistoryNotPruned,
    KeysLeftOut,
    KeysOutside,
    KindKept,
    NamedData,
    Note,
    SimilarPrefix,
)
from lockdoctor.verdicts.report.report import Report
from lockdoctor.wording import (
    NAME_WIDTH,
    at_least,
    at_most,
    count,
    duration,
    moment,
    printable,
    safe,
    shortened,
    times,
)


def context(report: Report) -> str:
    """Return how long the run watched, and what."""
    cluster = report.cluster
    watched = f"Watched for {duration(report.watched_s)}" if report.window_s else "Read once"
    return (
        f"{watched} with {count(report.lookups, 'look-up')}:"
        f" etcd {safe(cluster.version) or 'of unknown version'} at {safe(cluster.endpoint)},"
        f" cluster {cluster.cluster_id:x}{_past(report)}"
    )


def settled_text(number: int) -> str:
    """Return the line on the locks that a check did not examine again."""
    return f"Not changed since an earlier check: {count(number, 'lock')} without a finding."


def gone_text(gone: PastFinding) -> str:
    """Return a finding of earlier runs that has ended."""
    what = gone.kind.value
    if gone.lock is not None:
        what += f", {shortened(printable(gone.lock.name), NAME_WIDTH)}"
    return f"{what}: in {count(gone.runs, 'run')}, first at {moment(gone.since_at)}"


def _past(report: Report) -> str:
    """Return the history that the run uses; empty without one."""
    if report.past_runs is None:
        return ""
    if not report.past_runs:
        traces = (lock.holder_trace for lock in report.locks)
        if any(each and each.readings[0].asked_at < report.started_at for each in traces):
            return "; uses readings of earlier runs"
        return "; no earlier run of the same prefixes"
    return f"; uses {count(report.past_runs, 'earlier run')}"


def similar_prefix_text(found: SimilarPrefix) -> str:
    """Return that a prefix has no keys, and which one might be meant."""
    return (
        f"No key begins with '{shortened(printable(found.prefix), NAME_WIDTH)}'. Did you mean"
        f" {shortened(printable(found.similar), NAME_WIDTH)} ({count(found.keys, 'key')})?"
    )


def empty_prefix_text(prefix: bytes) -> str:
    """Return that a prefix has no keys, as a clause."""
    return f"no key begins with '{shortened(printable(prefix), NAME_WIDTH)}'"


def note_text(note: Note) -> str:
    """Return the sentence of a note on a run."""
    match note:
        case SimilarPrefix():
            return similar_prefix_text(note)
        case EmptyPrefix(prefix):
            return empty_prefix_text(prefix).replace("no", "No", 1)
        case str():
            return safe(note)
        case HistoryNotPruned(why):
            return f"This run is stored, but the history was not pruned: {safe(why)}"
        case KeysLeftOut(number):
            return f"{number:,} more keys of the lease were not examined"
        case KeysOutside():
            return _outside(note)
        case KindKept():
            return _kind_kept(note)
        case NamedData(key, product, holders):
            slots = f". It names who holds a slot: {printable(holders)}" if holders else ""
            whose = safe(product) or "a known client"
            return f"{shortened(printable(key), NAME_WIDTH)} has data of {whose}{slots}"
    what = f"{safe(note.where)}: the acceptance of {note.verdict.value}"
    if not note.has_expired:
        return f"{what} until {note.until} matches no finding"
    now = "it still matches a finding" if note.is_found else "it matches no finding"
    return f"{what} expired after {note.until}, and {now}"


def _outside(note: KeysOutside) -> str:
    if note.keys is None:
        return "Keys that do not begin with / were not examined: this user may not read all of them"
    leases = "" if note.leases is None else f" ({count(note.leases, 'lease')})"
    verb = "does" if note.keys == 1 else "do"
    return f"{count(note.keys, 'key')}{leases} {verb} not begin with /: lockdoctor scan --all-keys"


def _kind_kept(note: KindKept) -> str:
    """Return which keys keep their kind, and how to state that of data."""
    stated = f"The stated kind, {note.stated.value}, does not apply to {count(note.keys, 'key')}"
    example = shortened(printable(note.example), NAME_WIDTH)
    if note.known is not Kind.UNKNOWN:
        return f"{stated} of another known kind, such as {example} ({note.known.value})"
    return (
        f"{stated} without a lease that might be data, such as {example}. If they are none, declare"
        " them with a [[recipe]] in lockdoctor.toml, or name one: lockdoctor show --kind"
        f" {note.stated.value} KEY"
    )


def released_text(lock: LockReport) -> list[str]:
    """
    Return how often the lock changed hands.

    For a new hold this is more useful than its bounds.
    """
    activity = lock.activity
    if not activity.releases or lock.verdict.kind is VerdictKind.EXPIRING:  # its lease freed it
        return []
    least = "at least " if activity.has_gap else ""
    return [f"released {least}{times(activity.releases)}", f"in {duration(activity.watched_s)}"]


def held_text(lock: LockReport) -> list[str]:
    """Return the bounds of the hold's age."""
    age = lock.age
    if age is None:
        return []
    parts = [f"at least {at_least(age.at_least_s)}"] if age.at_least_s > 0 else []
    if age.at_most_s is not None:
        parts.append(f"at most {at_most(age.at_most_s)}")
    return parts


def renewals_text(trace: RenewalTrace | None) -> list[str]:
    """Return how often a lease was renewed, and its period; empty if not proven."""
    if trace is None or not trace.renewals:
        return []
    every = trace.at_most_every_s
    rate = [] if every is None else [f"on average every {at_most(every)} or less"]
    return [f"at least {times(trace.renewals)}", *rate]


def ended_text(lock: LockReport) -> str:
    """Return that the holder's lease has ended; empty if it has not."""
    trace = lock.holder_trace
    if trace is None or not trace.is_gone:
        return ""
    return "lease ended" if lock.age else "lease ended, lock freed"


def gave_up_text(lock: LockReport) -> str:
    """
    Return how many attempts left the queue; empty if it was not watched.

    A plus means that there might be more.
    """
    activity = lock.activity
    if not activity.watched_s:
        return ""
    return f"{activity.gave_up:,}{'+' if activity.has_gap else ''}"
