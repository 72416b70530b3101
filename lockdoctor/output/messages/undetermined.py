"""Explain why locks, leases and keys could not be classified, and how to get a verdict."""

from collections import Counter
from collections.abc import Mapping

from lockdoctor.core.evidence.renewals import (
    LeaderChanged,
    ReadFailed,
    TermUnconfirmed,
    Unobservable,
)
from lockdoctor.core.formatting import BRIEF_WIDTH, brief_name, count, display_name
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.model.verdict import (
    MAX_WINDOW_S,
    UndeterminedReason,
    Verdict,
    WatchLonger,
)
from lockdoctor.core.report.report import UndeterminedGroup
from lockdoctor.core.report.unknown_keys import UnknownGroup
from lockdoctor.output.messages.remedies import remedy_text

REASON_TEXTS: Mapping[UndeterminedReason, str] = {
    UndeterminedReason.KIND_UNKNOWN: "no known lock recipe matches the key",
    UndeterminedReason.QUEUE_CUT: "the prefix may cover only part of the queue",
    UndeterminedReason.NO_LEASE: "the key has no lease",
    UndeterminedReason.READ_DENIED: "this etcd user may not read the lease",
    UndeterminedReason.READ_TIMED_OUT: "the lease request timed out",
    UndeterminedReason.READ_FAILED: "etcd refused the lease request",
    UndeterminedReason.RUN_ENDED: "the scan ended before the lease was sampled",
    UndeterminedReason.NOT_FOLLOWED: "acquired during the scan, too recently to classify",
    UndeterminedReason.NO_TTL: "etcd did not report a remaining TTL",
    UndeterminedReason.LEASE_GONE: "the lease ended just after its key was read",
    UndeterminedReason.BLOCKED_BY_OTHER_KIND: (
        "the key that blocks the queue is not known to be a lock"
    ),
    UndeterminedReason.LIMIT_NOT_PASSED: (
        "the start of the hold was not seen, so it may already be over max_hold"
    ),
    UndeterminedReason.NOT_OLD: "not known to be held for long, and no max_hold is set",
    UndeterminedReason.FEW_RENEWALS: "too few keepalives seen so far",
    UndeterminedReason.NEW_LEADER: "a new etcd leader may have reset the TTL",
    UndeterminedReason.TERM_UNCONFIRMED: "the scan ended before a TTL reset was confirmed",
    UndeterminedReason.NO_RENEWAL_SEEN: "no keepalive seen yet",
}
"""The clause that explains each reason for an undetermined verdict."""

_DETAIL_EVIDENCE = (Unobservable, ReadFailed, LeaderChanged, TermUnconfirmed)
"""Evidence whose sentence adds specifics to the reason for an undetermined verdict."""

MAX_NAMED = 2
"""How many locks or leases of a group are named; the rest are counted."""


def describe_undetermined(group: UndeterminedGroup) -> str:
    """Describe the locks or leases that are undetermined for one reason, and what to do."""
    parts = [_describe_reason(group)]
    if len(group.verdicts) == 1:
        (verdict,) = group.verdicts
        details = [fact for fact in verdict.evidence if isinstance(fact, _DETAIL_EVIDENCE)]
        if details:
            parts.append(details[0].sentence())
    remedies = (verdict.remedy for verdict in group.verdicts)
    parts.append(remedy_text(max(remedies, key=_suggested_window_s)))
    return " ".join(parts)


def _describe_reason(group: UndeterminedGroup) -> str:
    """Name the first locks or leases of an undetermined group, followed by the reason."""
    subjects = ", ".join(map(_name_subject, group.verdicts[:MAX_NAMED]))
    more = len(group.verdicts) + group.equivalent_count - MAX_NAMED
    subjects += f" and {more:,} more" if more > 0 else ""
    return f"{subjects}: {REASON_TEXTS[group.reason]}."


def describe_unrecognized_keys(group: UnknownGroup) -> str:
    """Describe a group of keys that match no lock recipe: how many, where, and an example."""
    if group.key_count == 1:
        return display_name(group.first_key, BRIEF_WIDTH)
    where = (
        f"under {display_name(group.directory, BRIEF_WIDTH)}"
        if group.directory
        else "without a directory"
    )
    if group.lease_id is not None:
        where = f"on lease {hex_id(group.lease_id)}"
    return (
        f"{count(group.key_count, 'key')} {where}, such as"
        f" {display_name(group.first_key, BRIEF_WIDTH)}"
    )


def _suggested_window_s(remedy: object) -> int:
    """Return the --window that a remedy suggests; 0 if there is none or it is too long."""
    window_s = remedy.window_s if isinstance(remedy, WatchLonger) else 0
    return window_s if window_s <= MAX_WINDOW_S else 0


def _name_subject(verdict: Verdict) -> str:
    """Name the lock that a verdict is about, or its lease if it has no lock."""
    if verdict.lock is not None:
        return display_name(verdict.lock.name or verdict.key or b"", BRIEF_WIDTH)
    return f"lease {hex_id(verdict.leases[0])}"


def describe_unclassified(counts: Counter[bytes]) -> str:
    """Describe the unclassified keys in a phrase: "3 leased keys of unknown kind under /jobs/"."""
    names = [brief_name(name) if name else "the top level" for name, _ in counts.most_common(2)]
    if more := len(counts) - len(names):
        names = [", ".join(names), count(more, "more directory", "more directories")]
    return f"{count(counts.total(), 'leased key')} of unknown kind under {' and '.join(names)}"
