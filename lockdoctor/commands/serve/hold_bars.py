"""The previous holds of one lock, for its page: how long each lasted, and how it ended."""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from lockdoctor.commands.history.render import format_hold_duration
from lockdoctor.core.formatting import format_timestamp, zone_label
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.history_rows import StoredSightings
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.history.reader import HistoryReader
from lockdoctor.output.html.builder import Markup, badge, html_table, tag
from lockdoctor.output.html.charts import format_hold_length
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.status import Tone

MAX_HOLDS = 50
"""How many holds a page shows. Reported ones are left out last."""


class LockHistory(NamedTuple):
    """
    What the history has about one lock in one cluster.

    Neither list is complete. The record is thinned out, and only a hold that lasts until a run
    reads the keys is seen with its lease.
    """

    seen: Sequence[StoredSightings] = ()
    ended: Sequence[PastHold] = ()


def read_lock_history(
    reader: HistoryReader, cluster_id: int, addresses: Collection[str], name: bytes | None
) -> LockHistory:
    """Read a lock's holds from the history, or without a name the ended holds of all locks."""
    ended = [
        past
        for record in reader.hold_records(cluster_id, addresses).values()
        for past in record.holds
    ]
    if name is None:
        return LockHistory(ended=ended)
    seen = [
        hold
        for hold in reader.find_records(name).holds
        if hold.cluster_id == cluster_id and hold.held_first_answered_at is not None
    ]
    return LockHistory(seen, [past for past in ended if past.lock.name == name])


class _Row(NamedTuple):
    was_reported: bool
    at: float
    cells: tuple[str, ...]


def holds_section(history: LockHistory, current: Collection[Hold]) -> Iterator[Markup]:
    """Yield the table of a lock's holds that are not `current`, newest first, if there are any."""
    rows = sorted(_build_rows(history, current), reverse=True)
    if not rows:
        return
    yield tag("h2", "Previous holds")
    yield html_table(
        ("Ended", "Status", "Held", "Ending", "Lease"),
        (row.cells for row in sorted(rows[:MAX_HOLDS], key=lambda row: -row.at)),
        optional=("Status", "Ending", "Lease"),
    )
    remark = f"Times are in {zone_label()}. The history keeps a selection of the holds."
    if rows[0].was_reported:
        remark += " A restart that ends a leak can look like a release."
    yield tag("p", tag("small", remark), class_="dim")


def _build_rows(history: LockHistory, current: Collection[Hold]) -> Iterator[_Row]:
    leases = {hold.hold: hex_id(hold.lease_id) for hold in history.seen if hold.lease_id}
    for past in history.ended:
        when = f"{'' if past.watch_revision else 'by '}{format_timestamp(past.ended_at)}"
        status = badge("reported", Tone.WARNING) if past.was_reported else EMPTY_CELL
        lease = leases.get(past.hold, EMPTY_CELL)
        cells = (when, status, format_hold_length(past), past.ending.value, lease)
        yield _Row(past.was_reported, past.ended_at, cells)
    listed = {*current, *(past.hold for past in history.ended)}
    for hold in history.seen:
        if hold.hold not in listed:
            when, lease = format_timestamp(hold.last_asked_at), leases.get(hold.hold, EMPTY_CELL)
            cells = (f"after {when}", EMPTY_CELL, format_hold_duration(hold), EMPTY_CELL, lease)
            yield _Row(was_reported=False, at=hold.last_asked_at, cells=cells)
