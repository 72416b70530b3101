"""
Match up the keys of Scalingo's read-write lock, which are in three separate directories.

A writer first puts an intent key, which blocks new readers. It then acquires a Go mutex on the same
lease, and waits until all reader keys are gone. So the holder of that mutex may still be waiting.

Source: Scalingo/go-etcd-lock, lock/rwlock.go.
"""

from base64 import urlsafe_b64encode
from collections.abc import Iterable

from lockdoctor.core.locks.locks import Hold, LockKey

WRITERS_PREFIX = b"/etcd-lock/"
READERS_PREFIX = b"/go-etcd-lock-rw/readers/"
_INTENTS_PREFIX = b"/go-etcd-lock-rw/writer-intents/"


def name_intent_key(writer: LockKey) -> bytes:
    """Return the name of the intent key that this library would write for a writer's mutex key."""
    return b"%s%s/%x" % (_INTENTS_PREFIX, _encode_lock_name(writer), writer.lease_id)


def match_readers(writers: Iterable[LockKey], readers: Iterable[LockKey]) -> dict[Hold, bytes]:
    """Map the hold of each writer that is waiting for readers to the key of the oldest reader."""
    newest_first = sorted(readers, key=lambda key: -key.create_revision)
    oldest = {reader.key.rpartition(b"/")[0]: reader for reader in newest_first}
    return {
        writer.hold: reader.key
        for writer in writers
        if (reader := oldest.get(READERS_PREFIX + _encode_lock_name(writer)))
        # Only older readers block the writer. A reader that arrives later deletes its own key
        # again.
        if reader.create_revision < writer.create_revision
    }


def _encode_lock_name(writer: LockKey) -> bytes:
    return urlsafe_b64encode(writer.key.rpartition(b"/")[0]).rstrip(b"=")
