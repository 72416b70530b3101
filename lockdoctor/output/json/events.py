"""Convert the events of a continuous scan to JSON."""

from lockdoctor.core.analysis.live_events import LockEvent
from lockdoctor.output.events import event_text
from lockdoctor.output.json.values import (
    SCHEMA_VERSION,
    Json,
    lease_id_json,
    lock_json,
    pick_fields,
    text_and_base64,
    timestamp_json,
)


def event_json(event: LockEvent) -> Json:
    """Convert a lock event to the JSON object that commands/watch/event.schema.json describes."""
    return {
        "schema_version": SCHEMA_VERSION,
        "number": event.number,
        "at": timestamp_json(event.at),
        "event": event.kind.value,
        **lock_json(event.lock),
        **text_and_base64("key", event.key or None),
        "lease": lease_id_json(event.lease_id),
        **pick_fields(event, "held_s", "waited_s"),
        "text": event_text(event),
    }
