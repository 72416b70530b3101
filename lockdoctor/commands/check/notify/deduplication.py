"""Send each alert only once, even if checks overlap or the history is unusable."""

import contextlib
from collections.abc import Callable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckOutcome,
    ClusterChecks,
    FailedCheck,
    Health,
    is_failing,
)
from lockdoctor.commands.check.job import Job
from lockdoctor.commands.check.notify.findings import (
    Audience,
    collect_notifications,
    make_lost_history_note,
)
from lockdoctor.commands.check.notify.model import FAILURE_SUBJECT, Alert, Message, Notification
from lockdoctor.commands.check.notify.state_machine import Plan, plan_alerts, record_notified
from lockdoctor.commands.check.notify.tracking import Observation, track_notes
from lockdoctor.commands.check.notify.upgrade import adopt_old_notifications
from lockdoctor.core.locks.durations import HOUR_S, MINUTE_S
from lockdoctor.core.model.notifications import (
    AlertRecord,
    ConfirmedRevoke,
    StoredNotification,
    confirmed_revokes_scope,
)
from lockdoctor.errors import HistoryError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.runtime.clock import SystemClock
lazy from lockdoctor.history.postgres_store import PostgresHistory

MAX_CLAIM_S = HOUR_S
"""A claim that expires further ahead than this was made with a wrong clock, and is ignored."""

MAX_OVERLAP_S = 2 * MINUTE_S
"""
How far apart two checks can be and still count as overlapping.

A check may see a lower etcd revision than the one in the alert record. Within this time, that check
is just the slower of two overlapping runs. After this time, a lower revision means that etcd was
restored.
"""

_EMPTY = AlertRecord()


class RecordStore(contextlib.ExitStack):
    """
    Stores a job's alert records in the history, or in a fallback file if that is unusable.

    Without the fallback file, a typo in the config or a locked history would cause a mail from
    every check. The first check that can write to the history again moves the records back.
    """

    def __init__(self, job: Job) -> None:
        super().__init__()
        self._fallback_path, self._lock_wait_s = job.fallback, job.lock_wait_s
        self._error: HistoryError | None = None
        """
        The error that made the history unusable. Later calls do not retry, which can take seconds.
        """
        self._history: SqliteHistory | PostgresHistory | None = None
        self._fallback: SqliteHistory | PostgresHistory | None = None
        self._moved: dict[str, str] = {}
        """Maps a record's current key to the key it had before the endpoints were edited."""
        try:
            self._history = self._open(job.history) if job.history else None
        except HistoryError as error:
            self._error = error

    def _open(self, place: HistoryLocation) -> SqliteHistory | PostgresHistory:
        history = open_history(place, SystemClock().read_anchor(), wait_s=self._lock_wait_s)
        self.callback(history.close)
        return history

    def take_notes(self) -> list[Notification]:
        """Return a note if the history was damaged and replaced. Later calls do not repeat it."""
        notes = self._history.notes if self._history else []
        return [make_lost_history_note(notes.pop()) for _ in range(len(notes))]

    def load_old_notifications(self, scope: str) -> Sequence[StoredNotification]:
        """Load what lockdoctor 0.5.0 or earlier has sent; nothing if the history is unusable."""
        with contextlib.suppress(HistoryError):
            if self._history and scope:
                return self._history.load_old_notifications(scope)
        return ()

    def load_confirmed_revokes(self, cluster_id: int) -> Sequence[ConfirmedRevoke]:
        """Load the revokes that people confirmed in a cluster; none if the history is unusable."""
        with contextlib.suppress(HistoryError):
            if self._history and self._error is None:
                record = self._history.load_alert_record(confirmed_revokes_scope(cluster_id))
                return (record or _EMPTY).confirmed_revokes
        return ()

    def follow_edit(self, scope: str, pointer_scope: str, *, may_create: bool) -> None:
        """
        Let a job keep its alert record after the endpoints in its config file were edited.

        A record's key (its scope) depends on the endpoints, so editing them changes the key. No
        other key would do in a shared history: hosts that check the same cluster must share a
        record, and hosts whose files have the same path but other endpoints must not. So each host
        also stores a pointer to its record, under a key that does not depend on the endpoints.

        Args:
            may_create: Whether to store the pointer if there is none yet.
        """
        with contextlib.suppress(HistoryError):  # `update` will use the fallback file
            if self._history is None:
                return
            last = (self._history.load_alert_record(pointer_scope) or _EMPTY).kept_under
            if last and last != scope and self._history.load_alert_record(scope) is None:
                self._moved[scope] = last
            elif last != scope and (last or may_create):
                pointer = AlertRecord(kept_under=scope)
                self._history.update_alert_record(pointer_scope, lambda _: pointer)

    def update(
        self, scope: str, update: Callable[[AlertRecord], AlertRecord], initial: AlertRecord
    ) -> None:
        """
        Replace a record with the result of the `update` callback, which may be called twice.

        Args:
            initial: The record to start from if the history has none.

        Raises:
            HistoryError: Neither the history nor the fallback file can be written.
        """
        saved_scope = self._moved.get(scope, scope)
        if self._history and self._error is None:
            unsaved = self._load_unsaved(scope)
            try:
                self._history.update_alert_record(
                    saved_scope, lambda saved: update(_merge(saved or initial, unsaved))
                )
            except HistoryError as error:
                self._error = error
            else:
                with contextlib.suppress(HistoryError):
                    if unsaved != _EMPTY:
                        self._open_fallback().update_alert_record(scope, lambda _: _EMPTY)
                return
        saved = None
        with contextlib.suppress(HistoryError):  # a locked history can still be read
            saved = self._history.load_alert_record(saved_scope) if self._history else None
        try:
            self._open_fallback().update_alert_record(
                scope, lambda unsaved: update(_merge(saved or initial, unsaved or _EMPTY))
            )
        except HistoryError as error:
            raise self._error or error from None

    def _load_unsaved(self, scope: str) -> AlertRecord:
        with contextlib.suppress(HistoryError, OSError):
            if self._fallback_path and self._fallback_path.exists():
                return self._open_fallback().load_alert_record(scope) or _EMPTY
        return _EMPTY

    def _open_fallback(self) -> SqliteHistory | PostgresHistory:
        if self._fallback_path is None:
            raise HistoryError("--no-history keeps no record. Remove it.")
        self._fallback = self._fallback or self._open(self._fallback_path)
        return self._fallback


def _merge(saved: AlertRecord, unsaved: AlertRecord) -> AlertRecord:
    """
    Merge the record from the fallback file into the record from the history.

    The result is the union of the two. That cannot bring back a resolved finding, because a check
    never resolves a finding while it cannot use its history.
    """
    if unsaved == _EMPTY:
        return saved
    findings = {tracked.subject: tracked for tracked in (*saved.findings, *unsaved.findings)}
    incidents = {incident.id: incident for incident in (*saved.incidents, *unsaved.incidents)}
    notes = {note.subject: note for note in (*saved.notes, *unsaved.notes)}
    return replace(
        unsaved,
        findings=tuple(findings.values()),
        incidents=tuple(incidents.values()),
        notes=tuple(notes.values()),
    )


class Topic(Struct, frozen=True, kw_only=True):
    """
    What one run observed about one cluster, and where its alert record is stored.

    The command line has a topic of its own, for errors that belong to no cluster.
    """

    cluster: str
    """The cluster's name or addresses, for messages."""
    scope: str
    old_scope: str = ""
    """The key under which lockdoctor 0.5.0 stored the same record; empty if there is none."""
    pointer_scope: str = ""
    """The key of the pointer that finds the record after an endpoint edit; see `follow_edit`."""
    seen: Observation
    is_superseded: bool = False
    """
    Whether to drop this topic's failure without a RESOLVED, because the check still fails.

    For example, a broken config file was fixed, but now etcd is unreachable. The cluster's topic
    reports the new failure.
    """


def list_topics(
    job: Job, check: CheckOutcome, label: str, destination: str, audience: Audience, at: float
) -> Iterator[Topic]:
    """
    Yield the topics of a run: one for the command line, then one per cluster, worst first.

    Args:
        label: Without --all-clusters, the cluster's name or endpoints; empty if they are unknown.
        destination: The ID of a --notify URL; empty for --changes.
    """

    def build_topic(name: str, job_id: str, result: AnyCheckResult | None) -> Topic:
        notifications = collect_notifications(result, audience) if result else []
        return Topic(
            cluster=name,
            scope=digest(job_id.encode(), destination.encode()),
            seen=Observation(
                notifications=notifications,
                check=result,
                audience=audience,
                at=at,
                host=job.host,
                is_cluster_named=bool(name),
            ),
        )

    def find_old_scope(name: str) -> str:
        return digest((destination or job.old_id).encode(), name.encode())

    if isinstance(check, ClusterChecks):
        reason = "; ".join(check.problems)
        failed = FailedCheck(at=at, took_s=0.0, reason=reason) if reason else None
        yield build_topic("", job.id, failed)
        for name, result in check.worst_first:
            topic = build_topic(name, job.clusters[name], result)
            yield replace(topic, old_scope=find_old_scope(name))
    elif job.clusters:
        ((name, job_id),) = job.clusters.items()
        yield replace(build_topic(name, job.id, None), is_superseded=is_failing(check))
        yield replace(
            build_topic(label, job_id, check),
            old_scope=find_old_scope(label if destination else ""),
            pointer_scope=job.file_id and digest(job.file_id.encode(), destination.encode()),
        )
    else:
        yield build_topic(label, job.id, check)


class Claim:
    """
    Reserves the due alerts of one topic, so that an overlapping check does not send them too.

    Args:
        until: When the claim expires, in case this run is killed while it sends.

    Raises:
        HistoryError: Nothing can be recorded. Nothing was claimed.
    """

    def __init__(self, store: RecordStore, job: Job, topic: Topic, until: float) -> None:
        self._store, self._job, self._topic, self._until = store, job, topic, until
        self._plan = Plan(_EMPTY, [], [])
        seen = topic.seen
        self._seen = replace(seen, notifications=[*seen.notifications, *store.take_notes()])
        if seen.result and seen.audience.is_people:
            revokes = store.load_confirmed_revokes(seen.result.report.cluster.cluster_id)
            self._seen = replace(self._seen, confirmed_revokes=revokes)
        if topic.pointer_scope:
            # In Kubernetes, each check can run in a new pod with a new hostname. With a shared
            # history, every such check would store a new pointer, so store one only if there is a
            # finding.
            has_finding = any(one.severity is not Health.OK for one in seen.notifications)
            may_create = has_finding or not job.host
            store.follow_edit(topic.scope, topic.pointer_scope, may_create=may_create)
        self._old_notifications = store.load_old_notifications(topic.old_scope)
        store.update(topic.scope, self._claim, _EMPTY)

    def _claim(self, record: AlertRecord) -> AlertRecord:
        seen = self._seen
        revision = seen.result.report.cluster.revision if seen.result else record.revision
        is_outdated = (
            revision < record.revision and abs(seen.at - record.checked_at) < MAX_OVERLAP_S
        )
        if is_outdated or seen.at < record.claimed_until <= seen.at + MAX_CLAIM_S:
            # This run is outdated, or another run holds the claim. Save only the notes, for the
            # next check to send.
            self._plan = Plan(track_notes(record, seen)[0], [], [])
            return self._plan.record
        if self._topic.is_superseded:
            others = (tracked for tracked in record.findings if tracked.subject != FAILURE_SUBJECT)
            record = replace(record, findings=tuple(others))
        if self._old_notifications and not record.checked_at:
            rows = self._old_notifications
            record = adopt_old_notifications(record, rows, seen, self._job.repeat_s)
        self._plan = plan_alerts(record, seen, self._job.repeat_s)
        record = replace(self._plan.record, claimed_until=self._until if self._plan.alerts else 0.0)
        return replace(record, revision=revision, checked_at=seen.at) if seen.result else record

    @property
    def message(self) -> Message:
        """Return the message with the claimed alerts. Its list of alerts may be empty."""
        return build_message(self._job, self._topic, self._plan)

    def release(self, notified: Sequence[Alert]) -> None:
        """End the claim, and record which alerts were sent. The next check sends the others."""
        own = set(map(id, self._plan.alerts))
        notified = [alert for alert in notified if id(alert) in own]

        def update(record: AlertRecord) -> AlertRecord:
            if record.claimed_until != self._until:  # another run has taken over
                return record
            return replace(record_notified(record, notified, self._seen.at), claimed_until=0.0)

        if own:
            claimed = replace(self._plan.record, claimed_until=self._until)
            self._store.update(self._topic.scope, update, claimed)


def build_message(job: Job, topic: Topic, plan: Plan) -> Message:
    """Build the message that contains a plan's alerts."""
    return Message(
        cluster=topic.cluster,
        alerts=plan.alerts,
        still_open=plan.still_open,
        check=topic.seen.result,
        at=topic.seen.at,
        repeat_s=job.repeat_s,
        page_url=job.page_url,
    )
