"""Describe the events of a continuous scan, and fold the ones that repeat."""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import EventKind, LockEvent
from lockdoctor.core.formatting import BRIEF_WIDTH, display_name, lease_name, lower_bound

_CLUSTER_TEXTS = {
    EventKind.LEADER_CHANGED: "etcd elected a new leader, which may have reset every TTL",
    EventKind.GAP: "The watch was interrupted; some events may be missing",
}

_LOCK_TEXTS = {
    EventKind.TAKEN: "acquired",
    EventKind.WAITING: "waiter joined",
    EventKind.HANDED_OVER: "acquired by a waiter",
    EventKind.RELEASED: "released",
    EventKind.REVOKED: "force-released",
    EventKind.EXPIRED: "lease expired",
    EventKind.ENDED: "hold ended",
    EventKind.GAVE_UP: "waiter gave up",
    EventKind.WRITTEN_AGAIN: "key rewritten",
}

MAX_FOLD_GAP_S = 60.0
"""An event that repeats after a longer pause than this starts a new line."""


class FoldedEvent(Struct, frozen=True):
    """A run of repeated events of one kind on one lock: the latest, and how many there were."""

    last: LockEvent
    count: int = 1

    def text(self) -> str:
        """Describe the event without its time: "/my-lock/: waiter gave up x14"."""
        if self.count == 1:
            return event_text(self.last)
        return f"{_summarize_event(self.last, BRIEF_WIDTH)} x{self.count:,}"


def fold_events(
    events: Iterable[LockEvent], earlier: Iterable[FoldedEvent] = ()
) -> list[FoldedEvent]:
    """
    Merge repeated events into one entry with a count, even if other events lie between them.

    `earlier` is a previous result to continue from. All lists are oldest first, and a merged entry
    moves to the position of its latest repeat.
    """
    folded: list[FoldedEvent | None] = list(earlier)
    index_of = {_repeat_key(fold.last): index for index, fold in enumerate(folded) if fold}
    for event in events:
        fold, identity = FoldedEvent(event), _repeat_key(event)
        index = index_of.get(identity)
        previous = None if index is None else folded[index]
        if index is not None and previous and event.at - previous.last.at <= MAX_FOLD_GAP_S:
            fold = replace(fold, count=previous.count + 1)
            folded[index] = None  # leave a hole, so that the other indexes stay valid
        index_of[identity] = len(folded)
        folded.append(fold)
    return [fold for fold in folded if fold]


def event_text(event: LockEvent, width: int = BRIEF_WIDTH) -> str:
    """Describe an event without its time; a lock name longer than `width` is shortened."""
    if event.change is not None or event.kind in _CLUSTER_TEXTS:
        return _summarize_event(event, width)
    seconds = event.held_s if event.waited_s is None else event.waited_s
    after = "" if seconds is None else f" after {lower_bound(seconds)}"
    return f"{_summarize_event(event, width)}{after}, {lease_name(event.lease_id)}"


def _summarize_event(event: LockEvent, width: int) -> str:
    """Say what happened and to which lock, without the duration or the lease."""
    if event.change is not None:
        return event.change.sentence().rstrip(".")
    if event.kind in _CLUSTER_TEXTS:
        return _CLUSTER_TEXTS[event.kind]
    subject = display_name(event.lock.name if event.lock else event.key, width)
    return f"{subject}: {'waiter expired' if event.has_expired else _LOCK_TEXTS[event.kind]}"


def _repeat_key(event: LockEvent) -> object:
    """Return a key that is equal for events that count as repeats of each other."""
    change = event.change.identity if event.change else None
    return event.kind, event.lock, event.has_expired, change
