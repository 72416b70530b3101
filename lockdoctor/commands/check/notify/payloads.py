"""Build the JSON payloads for webhooks and Alertmanager."""

from collections.abc import Iterator

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.finding_details import describe_in_full
from lockdoctor.commands.check.health import Health
from lockdoctor.commands.check.notify.advice import find_block, list_advice
from lockdoctor.commands.check.notify.chat_text import defuse, is_harmless
from lockdoctor.commands.check.notify.model import Change, Event, Message
from lockdoctor.commands.check.notify.paragraphs import describe_outcome
from lockdoctor.commands.check.summary import find_recurrence
from lockdoctor.core.formatting import count, printable, safe
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.json.values import SCHEMA_VERSION, Json, text_and_base64, timestamp_json
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.clients import HOLDER
from lockdoctor.output.messages.code_lines import CODE, FIX
from lockdoctor.output.messages.steps import Purpose

EVENT_ALERT_DURATION_S = 300.0
"""How long Alertmanager keeps the alert for a test or a one-time event."""

MAX_CLOCK_SKEW_S = 60.0
"""How far our clock may be ahead of Alertmanager's."""

MAX_DETAILED_CHANGES = 10
"""How many changes the `details` text of a webhook describes in full."""

_KINDS = {
    Event.OPENED: ("new", ""),
    Event.SPREAD: ("new", ""),
    Event.CAME_BACK: ("new", ""),
    Event.NOTE: ("new", ""),
    Event.ESCALATED: ("worse", "escalated: "),
    Event.OUTLASTED: ("worse", "unusually long: "),
    Event.ENDED: ("gone", "resolved: "),
    Event.NO_LONGER_REPORTED: ("gone", "no longer reported: "),
    Event.STILL_OPEN: ("reminder", "ongoing: "),
    Event.TEST: ("test", "test: "),
}
"""For each event, the value of a webhook's `change`, and the text that precedes the finding."""


def webhook_json(message: Message) -> Json:
    """Return the JSON payload for a webhook. Its ID stays the same if the message is sent again."""
    message = message.with_flags(UserFlags.for_other_machine)
    changes = _sort_worst_first(message)
    first = changes[0]
    more = f", and {count(len(changes) - 1, 'more change')}" if len(changes) > 1 else ""
    return {
        "schema_version": SCHEMA_VERSION,
        "id": digest(message.cluster.encode(), *map(_identify_change, changes)),
        "cluster": safe(message.cluster),
        "text": defuse(f"{_label(first)} {safe(message.cluster)}: {_summarize(first)}{more}"),
        "details": defuse("\n".join(_detail_lines(changes, message))),
        "page_url": message.page_url,
        "changes": [_change_json(change, message) for change in changes],
    }


def _identify_change(change: Change) -> bytes:
    """Return a unique key for a change. A later leak of the same lock gets a different key."""
    after_at = change.notified.at if change.notified else change.since_at
    when = "" if change.event is Event.NOTE else after_at
    return f"{change.notification.subject} {_KINDS[change.event][0]} {when}".encode()


def _change_json(change: Change, message: Message) -> Json:
    notification, ending = change.notification, change.outcome and change.outcome.ending
    recurrence = find_recurrence(notification.finding)
    return {
        "change": _KINDS[change.event][0],
        "severity": notification.severity.name.lower(),
        "finding": notification.subject,
        **text_and_base64("lock", notification.lock_name),
        "text": defuse(notification.text),
        "since_at": timestamp_json(change.since_at),
        "event": (Event.ESCALATED if change.event is Event.OUTLASTED else change.event).value,
        "incident": notification.incident,
        "times": recurrence.times if recurrence else None,
        "ending": ending.value if ending else None,
        "outcome": defuse(describe_outcome(change)) or None,
        "is_unusually_long": notification.is_outlier,
        **_block_json(find_block(change, message)),
    }


def _block_json(block: Block | None) -> Json:
    lines, steps = ([*block.holder, *block.code], block.steps) if block else ([], [])
    texts = {
        name: [line.text for line in lines if line.label == label]
        for name, label in {"holder": HOLDER, "code": CODE, "fix": FIX}.items()
    }
    texts["fix"] += (step.text for step in steps if step.purpose is Purpose.FIX)
    fields: Json = {name: defuse("\n".join(parts)) or None for name, parts in texts.items()}
    commands = (step.command for step in steps if step.is_revoke)
    command = next(filter(is_harmless, commands), None)
    return fields | {"revoke_command": None if block and _needs_person(block.finding) else command}


def _needs_person(finding: Finding) -> bool:
    """
    Return whether only a person may decide to free a lock. A webhook's receiver may be a program.

    A holder that waits for another lock, or did until recently, may be a healthy job that is stuck
    behind it. In a cycle, no program can tell which lock to free, or how. And `revoke --yes`
    refuses a lease that has another key, such as a registration.
    """
    verdict, lock = finding
    if lock is None or verdict.kind is VerdictKind.SELF_DEADLOCK:
        return False
    # A key without a lease may be a waiter's, and then the holder's session is not involved.
    trace = None if verdict.kind is VerdictKind.ETERNAL_LOCK else lock.holder_trace
    has_other_key = trace is not None and len(trace.attached_keys) > 1
    return lock.cycle is not None or lock.has_waited or has_other_key


def _sort_worst_first(message: Message) -> list[Change]:
    return sorted(
        message.changes,
        key=lambda change: (-change.severity.weight, -change.notification.severity.weight),
    )


def _label(change: Change) -> str:
    return "CHANGED" if change.event is Event.NOTE else change.severity.name


def _summarize(change: Change) -> str:
    text = " ".join(change.notification.text.splitlines()).rstrip(".")
    return f"{_KINDS[change.event][1]}{text}"


def _describe(change: Change, message: Message) -> Iterator[str]:
    """Yield a finding's evidence and next steps, or its outcome if it is no longer reported."""
    if outcome := describe_outcome(change):
        yield outcome
    if block := find_block(change, message):
        yield from describe_in_full(block)
    for step in list_advice(change, message):
        yield from step.splitlines()


def _detail_lines(changes: list[Change], message: Message) -> Iterator[str]:
    """Yield the lines of a webhook's `details`. Notes are included even beyond the limit."""
    others = changes[MAX_DETAILED_CHANGES:]
    notes = [change for change in others if change.event is Event.NOTE]
    for change in (*changes[:MAX_DETAILED_CHANGES], *notes):
        yield f"{_label(change)}: {_summarize(change)}"
        yield from (f"  {line}" for line in _describe(change, message))
    if left := len(others) - len(notes):
        yield f"... and {count(left, 'more change')}"


def alerts_json(message: Message) -> list[Json]:
    """Return the payload for Alertmanager's API v2: a list of alerts."""
    message = message.with_flags(UserFlags.for_other_machine)
    return [
        _alert_json(message, change, severity, ends_at)
        for change in _sort_worst_first(message)
        for severity, ends_at in _list_alert_ends(change, message)
    ]


def _list_alert_ends(change: Change, message: Message) -> Iterator[tuple[Health, float]]:
    """Yield the severity and the `endsAt` time of each Alertmanager alert to send for a change."""
    severity = change.notification.severity
    # To resolve an alert, its `endsAt` must be in the past on Alertmanager's clock, so allow for
    # clock skew. If `endsAt` is still in the future there, Alertmanager keeps the later end time
    # that it already has.
    resolved_at = message.at - MAX_CLOCK_SKEW_S
    # Alertmanager identifies an alert by its labels, and the severity is one of them. So a new
    # severity is a new alert, and the old one must be resolved.
    if change.notified and change.notified.last_severity != severity.value:
        yield Health(change.notified.last_severity), resolved_at
    # Alertmanager resolves an alert at its `endsAt`, unless a check has resent it by then.
    lasts_s = EVENT_ALERT_DURATION_S if severity is Health.OK else message.repeat_s
    yield severity, resolved_at if change.event.is_end else message.at + lasts_s


def _alert_json(message: Message, change: Change, severity: Health, ends_at: float) -> Json:
    """Return one Alertmanager alert. An `ends_at` that is not in the future resolves it."""
    labels = {
        "alertname": "Lockdoctor",
        "cluster": safe(message.cluster),
        "severity": severity.name.lower(),
        "finding": change.notification.subject,
    }
    if change.notification.lock_name is not None:
        labels["lock"] = printable(change.notification.lock_name)
    return {
        "labels": labels,
        "annotations": {
            "summary": defuse(change.notification.text),
            "description": defuse("\n".join(_describe(change, message))),
        },
        "startsAt": timestamp_json(min(change.since_at, ends_at)),
        "endsAt": timestamp_json(ends_at),
        **({"generatorURL": message.page_url} if message.page_url else {}),
    }
