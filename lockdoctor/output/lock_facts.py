"""The facts about a lock that all formats show: the terminal table, HTML, CSV and JSON."""

from collections.abc import Callable
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.report.findings import LockReport
from lockdoctor.output.status import lock_status


class LockFacts(Struct, frozen=True, kw_only=True):
    """
    The facts about a lock that every output format shows. None means unknown, not zero.

    Each field is a CSV column and a JSON field of the same name. Add new fields at the end, so that
    existing CSV columns do not move.
    """

    status: str
    """The word in the STATUS column."""
    waiter_count: int | None = 0
    """None if no waiter was seen, but waiters for this kind of lock may not write a key."""
    gave_up_at_least: int | None = 0
    """The waiters that are known to have given up, during the run or before it."""
    releases: int | None = None
    """The number of releases that the run saw; None if it did not watch the keys."""

    @classmethod
    def of(cls, report: LockReport) -> LockFacts:
        """Return the facts of a lock. They also apply to its equivalent locks."""
        lock, activity = report.lock, report.activity
        is_unknown = lock.hides_waiters and not (lock.waiters or report.gave_up_count)
        return cls(
            status=lock_status(report),
            waiter_count=None if is_unknown else len(lock.waiters),
            gave_up_at_least=None if is_unknown else report.gave_up_count,
            releases=activity.releases if activity.watched_s else None,
        )

    def add(self, other: LockFacts) -> LockFacts:
        """Combine the facts of two rows, for a folded row that replaces both."""
        waiter_count = (self.waiter_count or 0) + (other.waiter_count or 0)
        gave_up = (self.gave_up_at_least or 0) + (other.gave_up_at_least or 0)
        # If one side's waiters are unknown, a total of zero would wrongly say that there are none.
        is_unknown = None in {self.waiter_count, other.waiter_count} and not waiter_count + gave_up
        is_watched = self.releases is not None or other.releases is not None
        return LockFacts(
            status=self.status,
            waiter_count=None if is_unknown else waiter_count,
            gave_up_at_least=None if is_unknown else gave_up,
            releases=(self.releases or 0) + (other.releases or 0) if is_watched else None,
        )

    @property
    def waiters_text(self) -> str:
        return format_waiters(self.waiter_count, self.gave_up_at_least)


def format_waiters(waiter_count: int | None, gave_up_at_least: int | None) -> str:
    """Format a WAITERS cell: 5, "5, 37+ gave up", "0 now, 3+ gave up", or ? if it is unknown."""
    if waiter_count is None:
        return "?"
    gave_up = f", {gave_up_at_least:,}+ gave up" if gave_up_at_least else ""
    # "0, 3+ gave up" reads as a contradiction. Other counts go without the word, because it would
    # cost an 80-column table a part of its TTL history.
    now = " now" if gave_up and not waiter_count else ""
    return f"{waiter_count:,}{now}{gave_up}"


class FactColumn(NamedTuple):
    """A column that the terminal and HTML tables both fill from a lock's facts."""

    heading: str
    cell: Callable[[LockFacts], str]
    """Returns text that is safe to print."""
    is_numeric: bool = False


FACT_COLUMNS = (
    FactColumn("Waiters", lambda facts: facts.waiters_text),
    FactColumn("Releases", lambda facts: f"{facts.releases or 0:,}", is_numeric=True),
)
"""
The columns that the terminal and HTML tables share.

On a terminal, a column without a fixed position in table.py goes last, and only if it fits.
"""
