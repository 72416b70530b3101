"""Returns what happened to a lock or to the cluster, as one short sentence."""

from __future__ import annotations

from lockdoctor.verdicts.report.picture import EventKind, LockEvent
from lockdoctor.wording import BRIEF_WIDTH, at_least, lease_name, name

_OF_CLUSTER = {
    EventKind.LEADER_CHANGED: "etcd has a new leader, which might have reset every TTL",
    EventKind.GAP: "The watch was interrupted: earlier events might be missing",
}

_OF_LOCK = {
    EventKind.TAKEN: "taken",
    EventKind.WAITING: "a client waits",
    EventKind.HANDED_OVER: "taken by a waiter",
    EventKind.RELEASED: "released",
    EventKind.REVOKED: "lease revoked",
    EventKind.EXPIRED: "lease expired",
    EventKind.ENDED: "no longer held",
    EventKind.GAVE_UP: "waiter gave up",
    EventKind.WRITTEN_AGAIN: "key written again",
}


def event_text(event: LockEvent, width: int = BRIEF_WIDTH) -> str:
    """
    Return an event as a sentence, without its time.

    Args:
        width: The maximum number of characters for the name of the lock.
    """
    if event.change is not None:
        return event.change.sentence().rstrip(".")
    if event.kind in _OF_CLUSTER:
        return _OF_CLUSTER[event.kind]
    seconds = event.held_s if event.waited_s is None else event.waited_s
    after = "" if seconds is None else f" after at least {at_least(seconds)}"
    subject = name(event.lock.name if event.lock else event.key, width)
    return f"{subject}: {_OF_LOCK[event.kind]}{after}, {lease_name(event.lease_id)}"
