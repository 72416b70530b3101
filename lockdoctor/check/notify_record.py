"""Send each change once, even from overlapping checks, by recording it in the history."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from lockdoctor.check.notify_state import (
    Change,
    CurrentNotifications,
    plan_by_incident,
    plan_changes,
    release_claims,
)
from lockdoctor.interfaces import History
from lockdoctor.model.notifications import StoredNotification


class ClaimedChanges:
    """
    The changes that are due for one destination, which no other check sends until the claim ends.

    Args:
        scope: Identifies the destination and the cluster in the history.
        at: The current POSIX time.
        repeat_s: How long to wait before a reminder about an ongoing finding.
        until: When the claim expires, in case this run is killed while it sends.
        is_for_people: Whether to announce incidents instead of every finding.

    Raises:
        HistoryError: The history cannot be used. Nothing was claimed.
    """

    def __init__(
        self,
        history: History,
        scope: str,
        current: CurrentNotifications,
        *,
        at: float,
        repeat_s: float,
        until: float,
        is_for_people: bool,
    ) -> None:
        self._history, self._scope, self._at, self._until = history, scope, at, until
        self.changes: Sequence[Change] = ()
        self.rows: Sequence[StoredNotification] = ()
        """Everything that the history now records for this scope, due or not."""
        planner = plan_by_incident if is_for_people else plan_changes

        def claim(stored: Sequence[StoredNotification]) -> Sequence[StoredNotification]:
            self.changes, self.rows = planner(
                stored, current, at=at, repeat_s=repeat_s, until=until
            )
            return self.rows

        history.update_notifications(scope, claim)

    def send_with(self, send: Callable[[], object]) -> None:
        """Call `send` and record the changes as sent. If it raises, the next check sends them."""
        sent_at = None
        try:
            send()
            sent_at = self._at
        finally:
            self._history.update_notifications(
                self._scope,
                lambda rows: release_claims(rows, self.changes, until=self._until, sent_at=sent_at),
            )
