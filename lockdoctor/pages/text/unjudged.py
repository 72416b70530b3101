"""Words why locks and sessions are undetermined, and what would decide."""

from __future__ import annotations

from collections.abc import Mapping

from lockdoctor.evidence.remedies import MAX_WINDOW_S, WatchLonger
from lockdoctor.evidence.renewals import LeaderChanged, ReadFailed, TermUnconfirmed, Unobservable
from lockdoctor.evidence.unjudged import Unjudged
from lockdoctor.evidence.verdicts import Verdict
from lockdoctor.locks.leases import hex_id
from lockdoctor.pages.text.remedies import remedy_text
from lockdoctor.verdicts.report.report import UnjudgedGroup
from lockdoctor.verdicts.report.unknown_keys import UnknownGroup
from lockdoctor.wording import BRIEF_WIDTH, count, name

REASONS: Mapping[Unjudged, str] = {
    Unjudged.KIND_UNKNOWN: "lockdoctor cannot tell whether the key is a lock",
    Unjudged.QUEUE_CUT: "the prefix might cut the queue",
    Unjudged.NO_LEASE: "the key has no lease",
    Unjudged.READ_DENIED: "this etcd user may not read the lease",
    Unjudged.READ_TIMED_OUT: "the look-up of the lease timed out",
    Unjudged.READ_FAILED: "etcd refused the look-up of the lease",
    Unjudged.RUN_ENDED: "the run ended before the lease was read",
    Unjudged.NOT_FOLLOWED: "the key got its present lease during the run",
    Unjudged.NO_TTL: "the answers have no remaining TTL",
    Unjudged.LEASE_GONE: "the lease ended, and its key was still there",
    Unjudged.BLOCKED_BY_OTHER_KIND: "the key that blocks the queue is not known to be a lock",
    Unjudged.LIMIT_NOT_PASSED: "not proven to be held for longer or shorter than the limit",
    Unjudged.NOT_OLD: "not proven to be held for long, and no limit is stated",
    Unjudged.FEW_RENEWALS: "too few renewals are proven for this hold",
    Unjudged.NEW_LEADER: "a new etcd leader might have reset the TTL",
    Unjudged.TERM_UNCONFIRMED: "a renewal is not confirmed",
    Unjudged.NO_RENEWAL_SEEN: "no renewal was seen yet",
}
"""A clause for each reason, without its numbers."""

_NUMBERS = (Unobservable, ReadFailed, LeaderChanged, TermUnconfirmed)

MAX_NAMED = 2
"""The maximum number of subjects that a group names."""


def unjudged_text(group: UnjudgedGroup) -> str:
    """Return one line on all that is undetermined for one reason."""
    parts = [unjudged_reason(group)]
    if len(group.verdicts) == 1:
        (verdict,) = group.verdicts
        parts += [each.sentence() for each in verdict.evidence if isinstance(each, _NUMBERS)][:1]
    parts.append(remedy_text(max((v.remedy for v in group.verdicts), key=_window_s)))
    return " ".join(parts)


def unjudged_reason(group: UnjudgedGroup) -> str:
    """Return what is undetermined, and why."""
    named = ", ".join(map(_subject, group.verdicts[:MAX_NAMED]))
    more = len(group.verdicts) + group.alike - MAX_NAMED
    named += f" and {more:,} more" if more > 0 else ""
    return f"{named}: {REASONS[group.reason]}."


def unknown_text(group: UnknownGroup) -> str:
    """Return one line on keys of which it is not known whether they are locks."""
    if group.keys == 1:
        return name(group.sample, BRIEF_WIDTH)
    where = f"in {name(group.folder, BRIEF_WIDTH)}" if group.folder else "without a folder"
    if group.lease_id is not None:
        where = f"on lease {hex_id(group.lease_id)}"
    return f"{count(group.keys, 'key')} {where}, such as {name(group.sample, BRIEF_WIDTH)}"


def _window_s(remedy: object) -> int:
    """Return the window that a remedy proposes; one client that renews each day proposes none."""
    window_s = remedy.window_s if isinstance(remedy, WatchLonger) else 0
    return window_s if window_s <= MAX_WINDOW_S else 0


def _subject(verdict: Verdict) -> str:
    if verdict.lock is not None:
        return name(verdict.lock.name or verdict.key or b"", BRIEF_WIDTH)
    return f"lease {hex_id(verdict.leases[0])}"
