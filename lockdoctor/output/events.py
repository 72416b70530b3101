"""Describe the events of a continuous scan, and fold the ones that repeat."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.analysis.live_events import EventKind, LockEvent
from lockdoctor.formatting import BRIEF_WIDTH, lease_name, name, plus

_CLUSTER_TEXTS = {
    EventKind.LEADER_CHANGED: "etcd elected a new leader, which may have reset every TTL",
    EventKind.GAP: "The watch was interrupted; some events may be missing",
}

_LOCK_TEXTS = {
    EventKind.TAKEN: "acquired",
    EventKind.WAITING: "waiter joined",
    EventKind.HANDED_OVER: "acquired by a waiter",
    EventKind.RELEASED: "released",
    EventKind.REVOKED: "lease revoked",
    EventKind.EXPIRED: "lease expired",
    EventKind.ENDED: "hold ended",
    EventKind.GAVE_UP: "waiter gave up",
    EventKind.WRITTEN_AGAIN: "key rewritten",
}

FOLD_GAP_S = 60.0
"""An event that repeats after a longer silence starts a new line."""


class FoldedEvent(Struct, frozen=True):
    """Repeats of one kind of event on one lock."""

    last: LockEvent
    count: int = 1

    def text(self, width: int = BRIEF_WIDTH) -> str:
        """Return the line without its time: /my-lock/: waiter gave up x14."""
        if self.count == 1:
            return event_text(self.last, width)
        return f"{_what(self.last, width)} x{self.count:,}"


def fold_events(
    events: Iterable[LockEvent], earlier: Iterable[FoldedEvent] = ()
) -> list[FoldedEvent]:
    """
    Fold repeated events, also when they alternate with others. Both lists are oldest first.

    A folded event takes the place of its latest repeat.
    """
    folded: list[FoldedEvent | None] = list(earlier)
    index_of = {_identity(fold.last): index for index, fold in enumerate(folded) if fold}
    for event in events:
        fold, identity = FoldedEvent(event), _identity(event)
        index = index_of.get(identity)
        before = None if index is None else folded[index]
        if index is not None and before and event.at - before.last.at <= FOLD_GAP_S:
            fold, folded[index] = replace(fold, count=before.count + 1), None
        index_of[identity] = len(folded)
        folded.append(fold)
    return [fold for fold in folded if fold]


def event_text(event: LockEvent, width: int = BRIEF_WIDTH) -> str:
    """Describe an event without its time; a lock name longer than `width` is shortened."""
    if event.change is not None or event.kind in _CLUSTER_TEXTS:
        return _what(event, width)
    seconds = event.held_s if event.waited_s is None else event.waited_s
    after = "" if seconds is None else f" after {plus(seconds)}"
    return f"{_what(event, width)}{after}, {lease_name(event.lease_id)}"


def _what(event: LockEvent, width: int) -> str:
    if event.change is not None:
        return event.change.sentence().rstrip(".")
    if event.kind in _CLUSTER_TEXTS:
        return _CLUSTER_TEXTS[event.kind]
    return f"{name(event.lock.name if event.lock else event.key, width)}: {_LOCK_TEXTS[event.kind]}"


def _identity(event: LockEvent) -> object:
    return event.kind, event.lock, event.change.identity if event.change else None
