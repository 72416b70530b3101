"""Factories for the record of a lock family's previous holds."""

from typing import Any

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.model.hold_lengths import HoldRecord, PastHold

ORDERS = LockId(b"/my-lock/orders", Recipe.GO_MUTEX)


def a_past_hold(
    number: int = 0, length_s: float = 60.0, *, lock: LockId = ORDERS, **fields: Any
) -> PastHold:
    """Build a released hold of exactly this length. Those with higher numbers are later."""
    defaults = {
        "hold": Hold(b"%s/%x" % (lock.name, number), number + 1),
        "ending": Ending.RELEASED,
        "ended_at": float(number),
        "at_least_s": length_s,
        "at_most_s": length_s,
    }
    return PastHold(lock=lock, **defaults | fields)


def a_record(
    released: int = 20, *, hours: int = 5, longest_s: float = 60.0, since_at: float = 0.0
) -> HoldRecord:
    """Build a record of equally long holds that ended in several hours; with 0, of one expiry."""
    ending = Ending.RELEASED if released else Ending.EXPIRED
    ends = (since_at + longest_s + 3600 * min(n, hours - 1) for n in range(released or 1))
    return HoldRecord(
        tuple(a_past_hold(n, longest_s, ending=ending, ended_at=at) for n, at in enumerate(ends))
    )
