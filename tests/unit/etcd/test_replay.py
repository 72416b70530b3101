"""A replay proves something only if it has seen every revision."""

import asyncio

import pytest

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.inference.watch_events import KeyPut, WatchGap
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.etcd import replay

LEASE, LAST = LeaseId(7), 4
COMPACTED = WatchGap(seen_at=0.0, why=CoverageGapReason.COMPACTED)


def put(revision):
    return KeyPut(seen_at=0.0, key=LockKey(b"/l/job/7", revision, revision, 1, LEASE))


@pytest.mark.parametrize(
    ("events", "holds"),
    [
        ([put(2), put(3), put(4)], 3),
        ([COMPACTED, put(4)], None),
        ([COMPACTED, put(2), put(3), put(4)], None),
        ([put(2), put(4)], None),
        ([put(2), put(3)], None),
    ],
    ids=["whole", "compacted", "compacted at the start", "a revision is missing", "cut short"],
)
def test_span_counts_only_if_it_is_whole(monkeypatch, events, holds):
    async def watch(_):
        for event in events:
            yield event

    monkeypatch.setattr(replay.KeyWatch, "events", watch)

    uses = asyncio.run(replay._replay_span(None, None, replay.FIRST_REVISION, LAST))

    assert (None if uses is None else len(uses)) == holds
