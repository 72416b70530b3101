"""Record in the history which running holds `init` has given a limit."""

from collections.abc import Sequence

from lockdoctor.commands.init.family import Family
from lockdoctor.core.locks.policy import Scope
from lockdoctor.core.model.notifications import AlertRecord, SavedLimit, saved_limits_scope
from lockdoctor.errors import HistoryError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.terminal import print_message

MAX_SAVED_LIMITS = 1000
"""How many of a cluster's latest saved limits the history keeps."""

STILL_WARNS = "The limits are saved, but `scan` may still warn about the current holds."


def record_saved_limits(
    location: HistoryLocation | None, cluster_id: int, tables: Sequence[Family]
) -> None:
    """Record the holds of the locks that got a limit by name, so that `scan` calls them jobs."""
    saved = [
        SavedLimit(holder.hold, holder.lease_id, family.table["max_hold_s"])
        for family in tables
        if family.scope is Scope.NAME and "max_hold_s" in family.table
        for lock in family.held
        if (holder := lock.lock.holder)
    ]
    if location is None or not saved:
        return

    def add(record: AlertRecord | None) -> AlertRecord:
        earlier = record.saved_limits if record else ()
        return AlertRecord(saved_limits=(*earlier, *saved)[-MAX_SAVED_LIMITS:])

    try:
        with open_history(location, SystemClock().read_anchor()) as history:
            history.update_alert_record(saved_limits_scope(cluster_id), add)
    except HistoryError as error:  # the config file is written, so the run goes on
        print_message(f"{error} {STILL_WARNS}")
