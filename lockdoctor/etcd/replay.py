"""Replay the whole history of a small etcd, to learn which keys each lease has ever had."""

import asyncio
import logging
from contextlib import aclosing

from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchGap
from lockdoctor.core.interfaces import Clock
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.errors import AccessDeniedError, ClusterError
from lockdoctor.etcd.connection.connection import Connection
from lockdoctor.etcd.connection.identify import Identity, identity_call
from lockdoctor.etcd.watch import KeyWatch

logger = logging.getLogger(__name__)

FIRST_REVISION = 2
"""The revision of a cluster's first write."""

MAX_REVISION = 10_000
MAX_DATABASE_BYTES = 64_000_000
"""The limits for a replay. A member loads every value of it into memory, and sends it."""

TIMEOUT_S = 5.0

SPAN = 990
"""
How many revisions each watcher reads, so that one round serves them all.

A member sends a watcher 1,000 revisions every 100ms (syncWatchers in mvcc/watchable_store.go).
"""

type Uses = set[tuple[LeaseId, Hold]]


async def replay_history(connection: Connection, clock: Clock) -> Uses | None:
    """Return every key that was ever written, with its lease; None unless all of them were read."""
    try:
        return await asyncio.wait_for(_replay(connection, clock), TIMEOUT_S)
    except (TimeoutError, AccessDeniedError, ClusterError) as error:
        logger.debug("No replay of etcd's history: %r", error)
        return None


async def _replay(connection: Connection, clock: Clock) -> Uses | None:
    # The gRPC proxy may show only a namespace, and would pass the replay on to its other clients.
    if await connection.is_grpc_proxy():
        return None
    member = Identity((await connection.call(identity_call, None, "read its status")).message)
    last = member.message.header.revision
    if not member.has_status or last >= MAX_REVISION or member.message.dbSize >= MAX_DATABASE_BYTES:
        return None
    spans = [
        asyncio.create_task(_replay_span(connection, clock, first, min(first + SPAN, last)))
        for first in range(FIRST_REVISION, last + 1, SPAN)
    ]
    try:
        found = await asyncio.gather(*spans)
    finally:
        for span in spans:
            span.cancel()
    return None if None in found else {*uses for uses in found if uses}


async def _replay_span(connection: Connection, clock: Clock, first: int, last: int) -> Uses | None:
    uses: Uses = set()
    # Every revision changes a key, so one that is missing means that the history is not whole.
    seen = first - 1
    async with aclosing(KeyWatch(connection, clock, b"", first).events()) as events:
        async for event in events:
            match event:
                case WatchGap():
                    return None
                case KeyPut(key=key):
                    uses.add((key.lease_id, key.hold))
                    revision = key.mod_revision
                case KeyDeleted():
                    revision = event.revision
                case _:
                    continue
            if revision > seen + 1:
                return None
            seen = revision
            # A transaction's other events may follow. The next span begins with them. After the
            # last span, a key that it wrote still exists, and the caller sees it on its lease.
            if seen >= last:
                return uses
    return None
