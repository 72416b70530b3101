"""Scrapes the lease counters of etcd's members from their Prometheus endpoints."""

import asyncio
import re
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from prometheus_client.parser import text_string_to_metric_families

from lockdoctor.core.evidence.coverage import CoverageGap, MetricsPart
from lockdoctor.core.evidence.process_data import MemberCounters
from lockdoctor.core.interfaces import Clock
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.server_metrics.expiry_count import MAX_METRICS_BYTES
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.runtime.http_client import Address, http_get
from lockdoctor.runtime.thread import run_in_thread

EXPLICIT_METRICS_TIMEOUT_S = 10.0
"""The timeout for a --metrics URL, which is read at the start and the end of the scan."""

DEFAULT_METRICS_TIMEOUT_S = 2.0
"""The timeout for the endpoints' own /metrics, which are read by default."""

MAX_LINE_BYTES = 1_000

MAX_LINES = 5_000
"""The limit on lines that match a wanted metric. A real member has about a thousand."""

MAX_COUNTER_VALUE = 1 << 53
"""Larger values are ignored: metrics are floats, which are not exact above 2**53."""

COUNTER_METRICS = {
    "granted": "etcd_debugging_lease_granted_total",
    "revoked": "etcd_debugging_lease_revoked_total",
    "renewed": "etcd_debugging_lease_renewed_total",
    "expired": "etcd_debugging_server_lease_expired_total",
    "leader_changes": "etcd_server_leader_changes_seen_total",
}
"""
The etcd metric behind each counter field of MemberCounters.

Source: server/lease/metrics.go and server/etcdserver/metrics.go, 3.4.0 to 3.7.
"""

IS_LEADER = "etcd_server_is_leader"

STARTED_AT = "process_start_time_seconds"

STREAMS_STARTED, STREAMS_ENDED = "grpc_server_started_total", "grpc_server_handled_total"

KEEPALIVE_METHOD = "LeaseKeepAlive"

WANTED_METRICS = (*COUNTER_METRICS.values(), IS_LEADER, STARTED_AT, STREAMS_STARTED, STREAMS_ENDED)


def parse_member_metrics(body: bytes, member: str, read_at: float) -> MemberCounters:
    """
    Parse a member's /metrics response, summing each metric over its labels.

    A series that appears twice is counted once.

    Raises:
        ProcessReadError: These are not the metrics of an etcd member.
    """
    sums: dict[str, float] = {}
    seen_series = set[object]()
    for name, labels, value in _parse_samples(body):
        if name in (STREAMS_STARTED, STREAMS_ENDED) and not _is_keepalive_stream(labels):
            continue
        series_id = name, frozenset(labels.items())
        if series_id not in seen_series:
            seen_series.add(series_id)
            sums[name] = sums.get(name, 0.0) + value
    if not {IS_LEADER, *COUNTER_METRICS.values()} & sums.keys():
        raise ProcessReadError("these are not the metrics of an etcd member")
    streams = _count_open_streams(sums)
    return MemberCounters(
        member=member,
        read_at=read_at,
        started_at=sums.get(STARTED_AT),
        is_leader=sums[IS_LEADER] > 0 if IS_LEADER in sums else None,
        keepalive_streams=streams,
        **{
            field: int(sums[metric]) if metric in sums else None
            for field, metric in COUNTER_METRICS.items()
        },
    )


class MemberMetrics:
    """A ProcessSource that scrapes the lease counters from each etcd member's /metrics."""

    name = "metrics of etcd"

    def __init__(
        self,
        addresses: Sequence[Address],
        context: Callable[[], ssl.SSLContext] | None,
        clock: Clock,
        *,
        are_explicit: bool,
    ) -> None:
        """
        Store the addresses. Nothing is requested before `poll`.

        Args:
            context: Creates the TLS context, with the CA and client certificates, for https.
            are_explicit: Whether the addresses came from --metrics. Only then are failures
                reported.
        """
        self._addresses = list(addresses)
        self._clock = clock
        self._are_explicit = are_explicit
        with_tls = any(address.url.startswith("https:") for address in addresses)
        self._context = context() if context and with_tls else None

    async def poll(self, *, is_last: bool) -> ProcessData:  # noqa: ARG002  # every poll is the same
        """Scrape all members concurrently. A member that fails is left out of later polls."""
        results = await asyncio.gather(*map(self._scrape, self._addresses))
        pairs = zip(self._addresses, results, strict=True)
        self._addresses = [
            address for address, result in pairs if isinstance(result, MemberCounters)
        ]
        failed = [result for result in results if isinstance(result, CoverageGap)]
        return ProcessData(
            counters=tuple(result for result in results if isinstance(result, MemberCounters)),
            coverage_gaps=tuple(failed) if self._are_explicit else (),
        )

    async def _scrape(self, address: Address) -> MemberCounters | CoverageGap:
        until = time.monotonic() + (
            EXPLICIT_METRICS_TIMEOUT_S if self._are_explicit else DEFAULT_METRICS_TIMEOUT_S
        )
        try:
            raw = await http_get(address, self._context, until=until, max_bytes=MAX_METRICS_BYTES)
            parse = partial(parse_member_metrics, raw, address.display_url, self._clock.now())
            return await run_in_thread(
                parse, until=until, timeout_message="the metrics were not parsed"
            )
        except ProcessReadError as error:
            return CoverageGap(what=MetricsPart(address.display_url), count=None, why=str(error))


def _parse_samples(body: bytes) -> Iterator[tuple[str, Mapping[str, str], float]]:
    """Yield the name, labels and value of each wanted metric, skipping malformed lines."""
    for number, line in enumerate(_WANTED_LINE.finditer(body)):
        if number >= MAX_LINES:
            raise ProcessReadError("these are not the metrics of an etcd member")
        text = line[0].decode("utf-8", "replace")
        # Nearly all matching lines count other gRPC methods, and the parser is slow.
        if text.startswith((STREAMS_STARTED, STREAMS_ENDED)) and KEEPALIVE_METHOD not in text:
            continue
        try:
            families = list(text_string_to_metric_families(text + "\n"))
        except ValueError, LookupError:
            continue
        for sample in (sample for family in families for sample in family.samples):
            if sample.name in WANTED_METRICS and 0 <= sample.value <= MAX_COUNTER_VALUE:
                yield sample.name, sample.labels, sample.value


_WANTED_LINE = re.compile(
    rb"^(?:%s)[^\r\n]{0,%d}(?=\r?$)" % ("|".join(WANTED_METRICS).encode(), MAX_LINE_BYTES),
    re.MULTILINE,
)


def _is_keepalive_stream(labels: Mapping[str, str]) -> bool:
    return (
        labels.get("grpc_service") == "etcdserverpb.Lease"
        and labels.get("grpc_method") == KEEPALIVE_METHOD
    )


def _count_open_streams(sums: Mapping[str, float]) -> int | None:
    """Return the number of open keepalive streams: those started minus those that ended."""
    started = sums.get(STREAMS_STARTED)
    return None if started is None else max(0, int(started - sums.get(STREAMS_ENDED, 0.0)))
