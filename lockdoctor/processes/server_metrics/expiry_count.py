"""
Read how many leases etcd's leader has expired, so that a check can tell a release from a crash.

Between two checks, Close and an expiry leave the same traces. If the count stood still, it was
Close. The metrics never fail a check: without them, such a hold's ending is unknown.

Source: revokeExpiredLeases in etcd's server/etcdserver/server.go, which runs only on the leader.
"""

import asyncio
import logging
import re
import time
from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from lockdoctor.core.interfaces import MemberStatus
from lockdoctor.errors import ProcessReadError
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.runtime.http_client import Address, http_get, parse_address

log = logging.getLogger("lockdoctor.sampler")

METRICS_PATH = "/metrics"

TIMEOUT_S = 1.0
"""The most that one read may delay a check."""

MAX_METRICS_BYTES = 16 << 20
"""The size limit for a metrics response. A real member's is about 150 kB."""

_NUMBER = rb" ([0-9][0-9.e+]{0,30})\r?\n"
IS_LEADER = re.compile(rb"\netcd_server_is_leader 1\r?\n")
MEMBER_ID = re.compile(rb'\netcd_server_id\{server_id="([0-9a-f]{1,16})"\}')
_EXPIRED = re.compile(rb"\netcd_debugging_server_lease_expired_total" + _NUMBER)
_FAILED = re.compile(rb"\netcd_server_proposals_failed_total" + _NUMBER)
_CHANGES = re.compile(rb"\netcd_server_leader_changes_seen_total" + _NUMBER)
_STARTED_AT = re.compile(rb"\nprocess_start_time_seconds" + _NUMBER)


def parse_expiry_state(body: bytes, status: MemberStatus) -> str | None:
    """
    Return a text that changes whenever a lease expires; None unless these are the leader's metrics.

    It also changes with a restart, which resets the count, and with an election, after which
    another member may have expired leases. And it changes with a failed proposal: etcd does not
    count an expiry whose revoke timed out, as during a defragmentation, but still applies it.

    prometheus_client is too slow to import for every check.
    """
    member, expired, failed, changes = (
        pattern.search(body) for pattern in (MEMBER_ID, _EXPIRED, _FAILED, _CHANGES)
    )
    if not (member and expired and failed and changes and IS_LEADER.search(body)):
        return None
    # --metrics can name a member of another cluster. Not every role may read the leader's ID.
    if status.leader_id not in {None, int(member[1], 16)}:
        return None
    started_at = _STARTED_AT.search(body)  # macOS has none
    parts = member[1], started_at[1] if started_at else b"-", changes[1], expired[1], failed[1]
    return f"{status.raft_term} {b' '.join(parts).decode()}"


class ExpiryCounter:
    """Finds the leader among some members' metrics, and reads its count of expired leases."""

    def __init__(self, urls: Sequence[str], settings: ConnectionSettings) -> None:
        """
        Prepare to read the --metrics URLs, or else the endpoints' own metrics.

        Raises:
            ConfigError: A URL or a TLS file is invalid.
        """
        self._addresses = list_metrics_addresses(urls, settings)
        with_tls = any(address.url.startswith("https:") for address in self._addresses)
        self._context = settings.create_context() if with_tls else None

    async def read_state(self, status: MemberStatus) -> str | None:
        """Return the state of the leader's count, or None. Later calls ask only that member."""
        reads = [asyncio.ensure_future(self._read(address, status)) for address in self._addresses]
        self._addresses = []
        try:
            for read in asyncio.as_completed(reads):  # a member that hangs must not delay this
                address, state = await read
                if state is not None:
                    self._addresses = [address]
                    return state
        finally:
            for task in reads:
                task.cancel()
        return None

    async def _read(self, address: Address, status: MemberStatus) -> tuple[Address, str | None]:
        until = time.monotonic() + TIMEOUT_S
        try:
            body = await http_get(address, self._context, until=until, max_bytes=MAX_METRICS_BYTES)
        except ProcessReadError as error:
            log.debug("%s: %s", address.display_url, error)
            return address, None
        state = parse_expiry_state(body, status)
        log.debug("%s: %s", address.display_url, state or "not the metrics of the leader")
        return address, state


def list_metrics_addresses(urls: Sequence[str], settings: ConnectionSettings) -> list[Address]:
    """Return the --metrics URLs, or else the endpoints, with /metrics where they have no path."""
    addresses = [parse_address(url, "--metrics") for url in urls] or _list_endpoints(settings)
    return [
        address if urlsplit(address.url).path.strip("/") else address.join_path(METRICS_PATH)
        for address in addresses
    ]


def _list_endpoints(settings: ConnectionSettings) -> Iterator[Address]:
    for text in settings.endpoints:
        endpoint = parse_endpoint(text, bare_uses_tls=settings.uses_tls)
        url = endpoint.with_scheme("https" if endpoint.uses_tls else "http")
        yield parse_address(url, "--endpoints")
