"""Record in the history which holds lockdoctor has force-released."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path

from lockdoctor.core.locks.actions import Result
from lockdoctor.core.model.run_record import ForceReleasedHold
from lockdoctor.errors import ConfigError, FileRefusedError, HistoryError
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.options.run import SetupFlags
from lockdoctor.remediation.plan.model import ActionResult, Target
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.prepare import Run

HOLD_ENDED_RESULTS = frozenset({Result.DONE, Result.PARTLY, Result.UNKNOWN})
"""The results after which a hold has ended, or may have."""


def record_released_holds(
    run: Run[SetupFlags], cluster_id: int, results: Iterable[ActionResult[Target]]
) -> None:
    """
    Record force-released holds in the history, so that scans do not count them as unlocks.

    This is best effort: a history that is missing or cannot be written is ignored.
    """
    freed = [
        ForceReleasedHold(
            approved.hold.hold,
            approved.lock if approved.is_holder and result.result is Result.DONE else None,
        )
        for result in results
        if result.result in HOLD_ENDED_RESULTS
        for approved in result.target.approved_holds
    ]
    if not freed:
        return
    with contextlib.suppress(ConfigError, FileRefusedError, HistoryError):
        location = run.history
        if location is None or (isinstance(location, Path) and not location.exists()):
            return
        with open_history(location, SystemClock().read_anchor()) as history:
            history.note_freed(cluster_id, freed, run.history_addresses)
