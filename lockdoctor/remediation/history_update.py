"""Record in the history which holds lockdoctor has force-released."""

import contextlib
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from lockdoctor.core.locks.actions import Result
from lockdoctor.core.model.notifications import (
    AlertRecord,
    ConfirmedRevoke,
    confirmed_revokes_scope,
)
from lockdoctor.core.model.run_record import ForceReleasedHold
from lockdoctor.errors import ConfigError, FileRefusedError, HistoryError
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.options.run import SetupFlags
from lockdoctor.remediation.plan.model import ActionResult, Target
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.prepare import Run

MAX_CONFIRMED_REVOKES = 1000
"""How many of a cluster's latest confirmed revokes the history keeps."""

RECORD_COST_FACTOR = 10
"""The next record waits this many times what the last took, so a locked history delays little."""


class ReleaseRecorder:
    """Records force-releases while a plan runs. `watch` and `serve` wait only 2s for each."""

    def __init__(self, run: Run[SetupFlags], cluster_id: int, *, is_confirmed: bool) -> None:
        self._record = partial(record_released_holds, run, cluster_id, is_confirmed=is_confirmed)
        self._clock = SystemClock()
        self._unrecorded: list[ActionResult[Target]] = []
        self._next_at = 0.0

    def add(self, result: ActionResult[Target]) -> None:
        """Record a result now, or with a later one if the history is slow."""
        self._unrecorded.append(result)
        if self._clock.now() >= self._next_at:
            self.flush()

    def flush(self) -> None:
        """Record the results that are not yet recorded."""
        results, self._unrecorded, began_at = self._unrecorded, [], self._clock.now()
        self._record(results)
        self._next_at = began_at + RECORD_COST_FACTOR * (self._clock.now() - began_at)


def record_released_holds(
    run: Run[SetupFlags],
    cluster_id: int,
    results: Iterable[ActionResult[Target]],
    *,
    is_confirmed: bool = False,
) -> None:
    """
    Record force-released holds in the history, so that scans do not count them as unlocks.

    This is best effort: a history that is missing or cannot be written is ignored.

    Args:
        is_confirmed: A person confirmed these writes at a prompt. That resets the cap on mails
            about each lock's family.
    """
    freed = [
        ForceReleasedHold(
            approved.hold.hold,
            approved.lock if approved.is_holder and result.result is Result.DONE else None,
        )
        for result in results
        if result.result.may_have_written
        for approved in result.target.approved_holds
    ]
    if not freed:
        return
    with contextlib.suppress(ConfigError, FileRefusedError, HistoryError):
        location = run.history
        if location is None or (isinstance(location, Path) and not location.exists()):
            return
        anchor = SystemClock().read_anchor()
        with open_history(location, anchor) as history:
            history.note_freed(cluster_id, freed, run.history_addresses)
            if is_confirmed:
                add = partial(_add_confirmed_revokes, freed, anchor.wall_at)
                history.update_alert_record(confirmed_revokes_scope(cluster_id), add)


def _add_confirmed_revokes(
    freed: Sequence[ForceReleasedHold], at: float, record: AlertRecord | None
) -> AlertRecord:
    revokes = list(record.confirmed_revokes if record else ())
    revokes += (
        ConfirmedRevoke(lock_name=lock.name, hold=hold, at=at) for hold, lock in freed if lock
    )
    return AlertRecord(confirmed_revokes=tuple(revokes[-MAX_CONFIRMED_REVOKES:]))
