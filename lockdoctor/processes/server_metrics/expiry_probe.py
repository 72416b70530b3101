"""
Find out whether checks can read the leader's count of expired leases, and if not, why.

Without that count, a check cannot tell a session that was closed from one that expired.
"""

import asyncio
import enum
import ssl
import time
from collections.abc import Sequence

from lockdoctor.errors import ProcessReadError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.processes.server_metrics.expiry_count import (
    IS_LEADER,
    MAX_METRICS_BYTES,
    MEMBER_ID,
    TIMEOUT_S,
    list_metrics_addresses,
)
from lockdoctor.runtime.http_client import Address, http_get

READS = 8
"""A Service of three members sends this many connections to the same one once in 2,187 times."""


class MetricsFault(enum.Enum):
    """Why no address reliably serves the leader's metrics, the most telling reason first."""

    BALANCED = "one address leads to different members, as a Service or a proxy does"
    FOLLOWER = "these addresses lead only to followers, directly or through a proxy"
    NO_MEMBER = "the metrics are not an etcd member's"
    NO_METRICS = "no address serves /metrics, as when etcd has --listen-client-http-urls"

    def explain(self) -> str:
        """Return the cause, the consequence and the remedy."""
        remedy = "Pass each member's metrics URL with --metrics"
        if self in {MetricsFault.BALANCED, MetricsFault.FOLLOWER}:
            remedy = "List every member in --endpoints, or their metrics URLs with --metrics"
        return (
            f"Checks cannot reliably read the leader's metrics: {self.value}. So they cannot tell a"
            f" session's Close from an expiry, and such holds do not count as healthy. {remedy}."
        )


async def probe_expiry_count(
    urls: Sequence[str], settings: ConnectionSettings
) -> MetricsFault | None:
    """
    Return why the --metrics URLs, or else the endpoints, are of no use; None if they are.

    Raises:
        ConfigError: A URL or a TLS file is invalid.
    """
    addresses = list_metrics_addresses(urls, settings)
    with_tls = any(address.url.startswith("https:") for address in addresses)
    context = settings.create_context() if with_tls else None
    faults = await asyncio.gather(*(_probe(address, context) for address in addresses))
    return None if None in faults else next(fault for fault in MetricsFault if fault in faults)


async def _probe(address: Address, context: ssl.SSLContext | None) -> MetricsFault | None:
    members, has_leader = set[bytes](), False
    for _ in range(READS):  # each on a connection of its own
        until = time.monotonic() + TIMEOUT_S
        try:
            body = await http_get(address, context, until=until, max_bytes=MAX_METRICS_BYTES)
        except ProcessReadError:
            break
        if not (found := MEMBER_ID.search(body)):
            return MetricsFault.NO_MEMBER
        members.add(found[1])
        has_leader |= bool(IS_LEADER.search(body))
    if not members:
        return MetricsFault.NO_METRICS
    if len(members) > 1:
        return MetricsFault.BALANCED
    return None if has_leader else MetricsFault.FOLLOWER
