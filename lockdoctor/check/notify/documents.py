"""Writes the changes of a cluster's findings for a webhook and for Alertmanager."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.check.health import Health
from lockdoctor.check.notify.message_words import WORDS
from lockdoctor.check.notify.notices import Change, ChangeKind, digest
from lockdoctor.pages.json.values import SCHEMA_VERSION, Json, moment_json, text_and_base64
from lockdoctor.wording import count, printable, safe

TEST_S = 300.0
"""How long an alert lasts that is no finding, in seconds."""


MAX_CHANGES = 10
"""Maximum findings with their evidence in the text for a webhook."""


def webhook_json(cluster: str, changes: Sequence[Change], text: str, page_url: str | None) -> Json:
    """Return the document of one message; its ID is the same when it is sent again."""
    parts = (f"{c.notice.subject} {c.kind.value} {c.sent_before_at}" for c in changes)
    return {
        "schema_version": SCHEMA_VERSION,
        "id": digest(cluster.encode(), *(part.encode() for part in parts)),
        "cluster": safe(cluster),
        "text": text,
        "details": "\n".join(_details(changes)),
        "page_url": page_url,
        "changes": [
            {
                "change": change.kind.value,
                "severity": change.notice.severity.name.lower(),
                "finding": change.notice.subject,
                **text_and_base64("lock", change.notice.lock_name),
                "text": change.notice.text,
                "since_at": moment_json(change.since_at),
            }
            for change in changes
        ],
    }


def _details(changes: Sequence[Change]) -> Iterator[str]:
    for change in changes[:MAX_CHANGES]:
        yield f"{change.label}: {WORDS[change.kind]}{change.notice.text}"
        yield from (f"  {line}" for line in change.notice.details)
    if changes[MAX_CHANGES:]:
        yield f"... and {count(len(changes) - MAX_CHANGES, 'more change')}"


def alerts_json(
    cluster: str, changes: Sequence[Change], at: float, stands_s: float, page_url: str | None
) -> list[Json]:
    """
    Return alerts of Alertmanager's API v2.

    An alert is known by its labels, and the severity is one of them. So a finding that is worse
    ends its earlier alert.

    Args:
        at: Now, in POSIX seconds.
        stands_s: The time after which Alertmanager ends an alert that no check renews.
    """
    return [
        alert for change in changes for alert in _alerts(cluster, change, at, stands_s, page_url)
    ]


def _alerts(
    cluster: str, change: Change, at: float, stands_s: float, page_url: str | None
) -> Iterator[Json]:
    notice = change.notice
    if change.before and change.before is not notice.severity:
        yield _alert(cluster, change, change.before, at, page_url)
    ends_at = at + (TEST_S if notice.severity is Health.OK else stands_s)
    if change.kind is ChangeKind.GONE:
        ends_at = at
    yield _alert(cluster, change, notice.severity, ends_at, page_url)


def _alert(
    cluster: str, change: Change, severity: Health, ends_at: float, page_url: str | None
) -> Json:
    labels = {
        "alertname": "Lockdoctor",
        "cluster": safe(cluster),
        "severity": severity.name.lower(),
        "finding": change.notice.subject,
    }
    if change.notice.lock_name is not None:
        labels["lock"] = printable(change.notice.lock_name)
    return {
        "labels": labels,
        "annotations": {
            "summary": change.notice.text,
            "description": "\n".join(change.notice.details),
        },
        "startsAt": moment_json(min(change.since_at, ends_at)),
        "endsAt": moment_json(ends_at),
        **({"generatorURL": page_url} if page_url else {}),
    }
