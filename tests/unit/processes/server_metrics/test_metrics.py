"""Parsing the metrics of etcd members, valid and malformed."""

import contextlib
import json
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.evidence.coverage import MetricsPart
from lockdoctor.core.evidence.process_data import MemberCounters
from lockdoctor.errors import ProcessReadError
from lockdoctor.output.json.processes import server_json
from lockdoctor.output.messages.process_details import describe_counters
from lockdoctor.processes.server_metrics.counters import compare_counters
from lockdoctor.processes.server_metrics.metrics import (
    COUNTER_METRICS,
    MAX_COUNTER_VALUE,
    WANTED_METRICS,
    MemberMetrics,
    parse_member_metrics,
)
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.runtime.http_client import parse_address
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock
from tests.support.paths import PROFILES
from tests.support.processes.http_server import http, serving
from tests.support.processes.mutations import mutated

LEASE = 'grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"'
PAGE = f"""\
# HELP etcd_debugging_lease_granted_total The total number of granted leases.
# TYPE etcd_debugging_lease_granted_total counter
etcd_debugging_lease_granted_total 21
etcd_debugging_lease_revoked_total 4
etcd_debugging_lease_renewed_total 1.2e+03
etcd_debugging_server_lease_expired_total 3
etcd_debugging_lease_ttl_total_bucket{{le="1"}} 0
etcd_server_is_leader 1
etcd_server_leader_changes_seen_total 2
grpc_server_handled_total{{grpc_code="Canceled",{LEASE}}} 5
grpc_server_handled_total{{grpc_code="Unavailable",{LEASE}}} 2
grpc_server_handled_total{{grpc_code="OK",grpc_method="Range",grpc_service="etcdserverpb.KV"}} 9e9
grpc_server_started_total{{{LEASE}}} 9
grpc_server_started_total{{grpc_method="Range",grpc_service="etcdserverpb.KV"}} 9e9
process_start_time_seconds 1.7955729828e+09
"""


MAX_CPU_S = 60.0
"""CPU limit for the largest input, with slack for coverage. Superlinear cost takes minutes."""


def read(page: str) -> MemberCounters:
    return parse_member_metrics(page.encode(), "a", 10.0)


def test_counters_are_parsed_and_open_streams_derived() -> None:
    assert read(PAGE) == MemberCounters(
        member="a",
        read_at=10.0,
        started_at=1_795_572_982.8,
        is_leader=True,
        granted=21,
        revoked=4,
        expired=3,
        renewed=1_200,
        leader_changes=2,
        keepalive_streams=2,
    )


def test_series_with_different_labels_are_summed() -> None:
    """A proxy may aggregate the metrics of several shards."""
    name = COUNTER_METRICS["granted"]

    assert (
        read(f'{name}{{shard="a"}} 3\n{name}{{shard="b,}}\\"",x=""}} 4 1700000000\n').granted == 7
    )


def test_malformed_lines_are_skipped() -> None:
    name = COUNTER_METRICS["granted"]
    lines = ["}{", f"{name}{{", f"{name} x", f"{name} NaN", f"{name} -5", f"{name} +Inf"]
    lines += [f'{name}{{a="{"b" * 5_000}"}} 7', f"{name}_bucket 9", f"{name} 2", "\x00\xff"]
    counters = read("\n".join(lines))

    assert (counters.granted, counters.revoked, counters.is_leader) == (2, None, None)


@pytest.mark.parametrize(
    "page", ["", "<html>etcd_server_is_leader 1</html>", "process_start_time_seconds 1\n", "{}"]
)
def test_page_without_etcd_counters_is_refused(page: str) -> None:
    with pytest.raises(ProcessReadError, match="not the metrics of an etcd member"):
        read(page)


def test_page_with_too_many_series_is_refused() -> None:
    with pytest.raises(ProcessReadError, match="not the metrics of an etcd member"):
        read('etcd_server_is_leader{a=""} 1\n' * 5_001)


REAL = (PROFILES / "etcd.metrics.txt").read_bytes()


def test_recorded_etcd_page_is_parsed() -> None:
    counters = parse_member_metrics(REAL, "a", 10.0)

    assert (counters.granted, counters.revoked, counters.expired, counters.leader_changes) == (
        11,
        0,
        0,
        1,
    )
    assert counters.is_leader is True
    assert counters.keepalive_streams == 0  # the client had ended by then


@pytest.mark.parametrize(
    "value", ["1e308", "1e300", "9" * 400, "NaN", "+Inf", "-Inf", "-1", "1e16"]
)
@pytest.mark.parametrize("name", sorted(WANTED_METRICS))
def test_out_of_range_values_are_skipped(name: str, value: str) -> None:
    labels = LEASE if name.startswith("grpc_") else 'a="1"'
    samples = "".join(f'{name}{{{labels},n="{n}"}} {value}\n' for n in (1, 2))
    counters = read(samples + "etcd_debugging_lease_granted_total 3\n")

    assert counters.granted == 3
    assert counters.started_at is counters.is_leader is counters.keepalive_streams is None


def test_open_stream_count_is_never_negative() -> None:
    ended = f'grpc_server_handled_total{{grpc_code="OK",{LEASE}}} 9\n'
    assert read(f"etcd_server_is_leader 1\ngrpc_server_started_total{{{LEASE}}} 4\n{ended}") == (
        read(f"etcd_server_is_leader 1\ngrpc_server_started_total{{{LEASE}}} 9\n{ended}")
    )


def test_duplicate_series_counts_once() -> None:
    name = COUNTER_METRICS["granted"]
    twice = f'{name}{{a="1",b="2"}} 3\n{name}{{b="2",a="1"}} 3\n{name}{{a="2",b="2"}} 4\n'
    assert read(twice).granted == 7
    assert read(f"{name} 5\n{name} 5\n").granted == 5


def test_unlabeled_streams_are_not_counted_as_keepalive_streams() -> None:
    assert read("etcd_server_is_leader 1\ngrpc_server_started_total 9\n").keepalive_streams is None


@given(st.lists(mutated([REAL]), min_size=2, max_size=2))
def test_mutated_pages_compare_and_render_without_error(pages: list[bytes]) -> None:
    samples = list[MemberCounters]()
    for at, page in enumerate(pages):
        with contextlib.suppress(ProcessReadError):
            samples.append(parse_member_metrics(page, "a", 10.0 * at))
    for counters in samples:
        assert all(
            0 <= (getattr(counters, name) or 0) <= MAX_COUNTER_VALUE * 5_000
            for name in COUNTER_METRICS
        )
    server = compare_counters(samples[:1], samples[1:])
    if server is not None:
        describe_counters(server)
        assert json.loads(json.dumps(server_json(server), allow_nan=False))


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    [
        b"\n" * (8 << 20),
        b"etcd_server_is_leader" * (1 << 18),
        (b"etcd_server_is_leader{" + b'"' * 900 + b"\n") * 4_900,
        (b'etcd_server_is_leader{a="' + b'\\"' * 450 + b'"} 1\n') * 4_900,
    ],
    ids=["lines", "one line", "quotes", "escapes"],
)
@pytest.mark.benchmark
def test_hostile_pages_parse_within_cpu_limit(page: bytes) -> None:
    began = time.process_time()
    with contextlib.suppress(ProcessReadError):
        parse_member_metrics(page, "a", 0.0)
    assert time.process_time() - began < MAX_CPU_S


NAME = st.sampled_from(sorted(COUNTER_METRICS.values())).map(str.encode)


@given(
    st.one_of(
        st.binary(max_size=300),
        st.builds(lambda *parts: b"".join(parts), NAME, st.binary(max_size=60), NAME, st.binary()),
        st.text(alphabet='{}",=\\ \n#_-+.eE0123456789aNinf').map(
            lambda text: b"etcd_server_is_leader" + text.encode()
        ),
    )
)
def test_arbitrary_bytes_give_nonnegative_counters_or_read_error(page: bytes) -> None:
    with contextlib.suppress(ProcessReadError):
        counters = parse_member_metrics(page, "a", 0.0)
        assert all((getattr(counters, name) or 0) >= 0 for name in COUNTER_METRICS)


def poll_twice(url: str, *, are_named: bool) -> tuple[ProcessData, ProcessData]:
    """Poll a member at the start and the end of a scan."""
    source = MemberMetrics(
        [parse_address(url, "--metrics")], None, FakeClock(), are_explicit=are_named
    )

    async def both() -> tuple[ProcessData, ProcessData]:
        return await source.poll(is_last=False), await source.poll(is_last=True)

    return run(both())


def test_member_counters_are_read_at_start_and_end() -> None:
    with serving(metrics=http(PAGE.encode())) as server:
        for data in poll_twice(f"{server.url}/metrics", are_named=False):
            (counters,) = data.counters
            assert (counters.member, counters.granted) == (f"{server.url}/metrics", 21)


@pytest.mark.parametrize("are_named", [True, False])
def test_failing_member_is_polled_once_and_reported_only_if_named(are_named: bool) -> None:  # noqa: FBT001
    with serving(metrics=http(b"<html>")) as server:
        first, last = poll_twice(f"{server.url}/metrics", are_named=are_named)
        assert len(server.asked) == 1
        assert last == ProcessData()
        gaps = [(gap.what, gap.why) for gap in first.coverage_gaps]
        why = "these are not the metrics of an etcd member"
        assert gaps == [(MetricsPart(f"{server.url}/metrics"), why)] * are_named
