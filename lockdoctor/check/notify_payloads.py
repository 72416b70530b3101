"""Build the JSON payloads for webhooks and Alertmanager."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.check.chat_text import defuse
from lockdoctor.check.health import Health
from lockdoctor.check.notify_messages import CHANGE_PREFIXES
from lockdoctor.check.notify_state import (
    Change,
    ChangeKind,
    digest,
)
from lockdoctor.formatting import count, printable, safe
from lockdoctor.output.json_values import SCHEMA_VERSION, Json, text_and_base64, timestamp_json

EVENT_ALERT_DURATION_S = 300.0
"""How long Alertmanager keeps the alert for a test or a one-time event."""

MAX_DETAILED_CHANGES = 10
"""How many changes the `details` text of a webhook describes in full."""


def webhook_json(cluster: str, changes: Sequence[Change], text: str, page_url: str | None) -> Json:
    """Return the JSON payload for a webhook. Its ID stays the same if the message is sent again."""
    parts = (
        f"{change.notification.subject} {change.kind.value} {change.last_sent_at}"
        for change in changes
    )
    return {
        "schema_version": SCHEMA_VERSION,
        "id": digest(cluster.encode(), *(part.encode() for part in parts)),
        "cluster": safe(cluster),
        "text": text,
        "details": defuse("\n".join(_detail_lines(changes))),
        "page_url": page_url,
        "changes": [
            {
                "change": change.kind.value,
                "severity": change.notification.severity.name.lower(),
                "finding": change.notification.subject,
                **text_and_base64("lock", change.notification.lock_name),
                "text": defuse(change.notification.text),
                "since_at": timestamp_json(change.since_at),
            }
            for change in changes
        ],
    }


def _detail_lines(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the lines of a webhook's `details`: each change with its evidence and next steps."""
    for change in changes[:MAX_DETAILED_CHANGES]:
        yield f"{change.label}: {CHANGE_PREFIXES[change.kind]}{change.notification.text}"
        yield from (f"  {line}" for line in change.notification.details)
    if changes[MAX_DETAILED_CHANGES:]:
        yield f"... and {count(len(changes) - MAX_DETAILED_CHANGES, 'more change')}"


def alerts_json(
    cluster: str, changes: Sequence[Change], at: float, expires_after_s: float, page_url: str | None
) -> list[Json]:
    """
    Return the payload for Alertmanager's API v2: a list of alerts.

    Args:
        at: The current POSIX time.
        expires_after_s: When Alertmanager resolves an alert that no check has sent again.
    """
    return [
        alert
        for change in changes
        for alert in _alerts_for_change(cluster, change, at, expires_after_s, page_url)
    ]


def _alerts_for_change(
    cluster: str, change: Change, at: float, expires_after_s: float, page_url: str | None
) -> Iterator[Json]:
    """Yield the alert for a change, preceded by one that resolves its previous severity, if any."""
    notification = change.notification
    # Alertmanager identifies an alert by its labels, and the severity is one of them. So a new
    # severity is a new alert, and the old one must be resolved.
    if change.previous_severity and change.previous_severity is not notification.severity:
        yield _alert_json(cluster, change, change.previous_severity, at, page_url)
    ends_at = at + (
        EVENT_ALERT_DURATION_S if notification.severity is Health.OK else expires_after_s
    )
    if change.kind is ChangeKind.GONE:
        ends_at = at
    yield _alert_json(cluster, change, notification.severity, ends_at, page_url)


def _alert_json(
    cluster: str, change: Change, severity: Health, ends_at: float, page_url: str | None
) -> Json:
    """Return one Alertmanager alert. An `ends_at` that is not in the future resolves it."""
    labels = {
        "alertname": "Lockdoctor",
        "cluster": safe(cluster),
        "severity": severity.name.lower(),
        "finding": change.notification.subject,
    }
    if change.notification.lock_name is not None:
        labels["lock"] = printable(change.notification.lock_name)
    return {
        "labels": labels,
        "annotations": {
            "summary": defuse(change.notification.text),
            "description": defuse("\n".join(change.notification.details)),
        },
        "startsAt": timestamp_json(min(change.since_at, ends_at)),
        "endsAt": timestamp_json(ends_at),
        **({"generatorURL": page_url} if page_url else {}),
    }
