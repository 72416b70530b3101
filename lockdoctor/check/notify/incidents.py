"""
Decide which changes are a new incident for people, and which are more of one.

Locks whose names differ only in numbers or IDs are taken by the same code, so one fault leaks them
one after the other.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from lockdoctor.check.notify.notices import Change, ChangeKind, CurrentNotices, Notice, plan
from lockdoctor.evidence.past.notices import StoredNotice

GROWTH = 10
"""An incident is news again with this many times the findings that were reported."""

_NUMBERS = re.compile(rb"[0-9a-f]{8,}(?:-[0-9a-f]{4,})*|\d+")


def plan_by_incident(
    stored: Iterable[StoredNotice],
    current: CurrentNotices,
    *,
    at: float,
    repeat_s: float,
    until: float,
) -> tuple[list[Change], list[StoredNotice]]:
    """
    Return what `plan` does if any of it is news for people; else no change.

    More of an incident that was reported waits for the next message.
    """
    before = tuple(stored)
    changes, rows = plan(before, current, at=at, repeat_s=repeat_s, until=until)
    if _are_news(changes, before, current.notices):
        return changes, rows
    return [], [
        replace(row, claimed_until=0.0) if row.claimed_until == until else row for row in rows
    ]


def _are_news(
    changes: Iterable[Change], stored: Iterable[StoredNotice], current: Iterable[Notice]
) -> bool:
    standing: dict[bytes | str, set[str]] = defaultdict(set)
    for notice in current:
        standing[_incident(notice)].add(notice.subject)
    reported: dict[bytes | str, list[StoredNotice]] = defaultdict(list)
    for row in stored:
        if row.sent_at is not None and row.subject in standing[_incident(row)]:
            reported[_incident(row)].append(row)
    changed: dict[bytes | str, list[Change]] = defaultdict(list)
    for change in changes:
        changed[_incident(change.notice)].append(change)
    return any(
        _is_news(some, reported[incident], len(standing[incident]))
        for incident, some in changed.items()
    )


def _is_news(
    changes: Collection[Change], reported: Collection[StoredNotice], standing: int
) -> bool:
    """Return whether changes are news beside what was reported of their incident."""
    if not reported or standing >= GROWTH * len(reported):
        return True
    worst = max(row.severity for row in reported)
    if any(change.severity.value > worst for change in changes):
        return True
    return sum(change.kind is ChangeKind.REMINDER for change in changes) == len(reported)


def _incident(notice: Notice | StoredNotice) -> bytes | str:
    """Return what findings of one cause have in common."""
    if notice.lock_name is None:
        return notice.subject
    return _NUMBERS.sub(b"#", notice.lock_name)
