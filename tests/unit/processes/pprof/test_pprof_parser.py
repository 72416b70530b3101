"""Parsing goroutine profiles in every format, for every version of etcd's client."""

import contextlib
import gzip
import json
import time
import tracemalloc
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import CallSite, Frame, GoroutineCounts
from lockdoctor.errors import ProcessReadError
from lockdoctor.output.json.processes import process_json
from lockdoctor.output.messages.process_details import process_lines
from lockdoctor.processes.correlate import add_process_evidence
from lockdoctor.processes.pprof.pprof_parser import MAX_BYTES as MAX_PROFILE_BYTES
from lockdoctor.processes.pprof.pprof_parser import (
    MAX_GOROUTINES,
    MAX_LINES,
    parse_dump,
)
from lockdoctor.processes.pprof.pprof_protobuf import MAX_PROTOBUF_BYTES
from lockdoctor.processes.source_types import ProcessData, ProcessSnapshot
from tests.support.factories.reports import a_report
from tests.support.paths import PROFILES
from tests.support.processes.mutations import mutated
from tests.support.processes.recordings import recordings

MAX_CPU_S = 10.0
"""Each input takes a second or two; much more would mean superlinear cost."""


def saved(name: str) -> bytes:
    return (PROFILES / name).read_bytes()


def varint(number: int) -> bytes:
    head, rest = number & 0x7F, number >> 7
    return bytes([head | 0x80]) + varint(rest) if rest else bytes([head])


def entry(field: int, value: bytes | int) -> bytes:
    """Encode one field of a protobuf message."""
    if isinstance(value, int):
        return varint(field << 3) + varint(value)
    return varint(field << 3 | 2) + varint(len(value)) + value


def a_protobuf(*, kind: bytes = b"goroutine", count: int = 3, packed: bool = True) -> bytes:
    """Return a protobuf profile of three sessions with an inlined frame, and a bare keepalive."""
    names = [
        b"",
        kind,
        b"count",
        b"go.etcd.io/etcd/client/v3/concurrency.NewSession.func1",
        b"/src/session.go",
        b"main.main",
        b"go.etcd.io/etcd/client/v3.(*lessor).keepAliveCtxCloser",
    ]
    ids = entry(1, varint(1)) if packed else entry(1, 1)
    values = entry(2, varint(count)) if packed else entry(2, count)
    return b"".join(
        [
            entry(11, entry(1, 1) + entry(2, 2)),
            entry(1, entry(1, 1) + entry(2, 2)),
            entry(2, ids + values),
            entry(2, entry(1, varint(2)) + entry(2, varint(1))),
            entry(4, entry(1, 1) + entry(4, entry(1, 1) + entry(2, 73)) + entry(4, entry(1, 2))),
            entry(4, entry(1, 2) + entry(4, entry(1, 3))),
            entry(5, entry(1, 1) + entry(2, 3) + entry(4, 4)),
            entry(5, entry(1, 2) + entry(2, 5)),
            entry(5, entry(1, 3) + entry(2, 6)),
            *(entry(6, name) for name in names),
            varint(9 << 3) + varint(1_790_000_000_000_000_000),
            varint(15 << 3 | 1) + bytes(8),
            varint(15 << 3 | 5) + bytes(4),
        ]
    )


def main_counts(counts: GoroutineCounts) -> tuple[int, ...]:
    """Return the counts of goroutines, sessions, keepalives, clients, waiters and candidates."""
    return (
        counts.goroutines,
        counts.sessions,
        counts.keepalives,
        counts.clients,
        counts.lock_waiters,
        counts.candidates,
    )


def test_vendored_3_3_client_is_counted_with_callers() -> None:
    counts = parse_dump(saved("etcd-3.3-vendored.debug1.txt"))

    assert main_counts(counts) == (11, 3, 4, 1, 2, 0)
    assert (counts.keepalives_without_session, counts.waiting, counts.is_whole) == (1, 2, True)
    assert counts.callers == (
        CallSite("Lock", Frame("github.com/acme/jobs/queue.(*Queue).Take", "take.go:48"), 2),
    )
    assert (counts.oldest_keepalive_s, counts.argument_values) == (None, frozenset())


def test_full_dump_of_3_4_client_gives_ages_and_lease_ids() -> None:
    counts = parse_dump(saved("etcd-3.4.debug2.txt"))

    assert main_counts(counts) == (6, 1, 2, 1, 0, 1)
    assert counts.oldest_keepalive_s == 184 * 60  # the dump has 186 minutes
    assert {0x694D71DDACFDA227, -7} <= counts.argument_values
    assert counts.callers == (
        CallSite("Campaign", Frame("orders/leader.(*Watcher).run", "leader.go:77"), 1),
    )


def test_full_dump_of_3_5_client_names_live_session_creator() -> None:
    counts = parse_dump(saved("etcd-3.5.debug2.txt"))
    caller = Frame("main.(*Server).handle[...]", "server.go:12")

    assert main_counts(counts) == (4, 1, 1, 0, 1, 0)
    assert counts.oldest_keepalive_s == 59 * 60  # the dump has 61 minutes
    assert 0x7C10A2107D67AC08 in counts.argument_values
    assert counts.callers == (CallSite("Lock", caller, 1), CallSite("NewSession", caller, 1))


@pytest.mark.parametrize("packed", [True, False])
def test_protobuf_is_read_packed_unpacked_and_gzipped(packed: bool) -> None:  # noqa: FBT001
    for raw in (a_protobuf(packed=packed), gzip.compress(a_protobuf(packed=packed))):
        assert main_counts(parse_dump(raw)) == (4, 3, 1, 0, 0, 0)


def test_truncated_text_is_marked_incomplete() -> None:
    grouped, full = saved("etcd-3.3-vendored.debug1.txt"), saved("etcd-3.4.debug2.txt")

    assert not parse_dump(grouped[: len(grouped) // 2]).is_whole
    assert not parse_dump(full[: len(full) // 2]).is_whole
    assert parse_dump(gzip.compress(grouped)).is_whole


@pytest.mark.parametrize(
    ("raw", "why"),
    [
        (b"", "it is empty"),
        (b"\n<!DOCTYPE html><html>Log in</html>", "it is a web page"),
        (b"heap profile: 1: 16 [2: 32] @ heap/1048576\n", "another kind of profile"),
        (b"goroutineleak profile: total 1\n1 @ 0x1\n", "another kind of profile"),
        (b"--- contention:\ncycles/second=1\n", "another kind of profile"),
        (b"etcd_server_has_leader 1\n", "has no line like"),
        (b"goroutine profile: total 5\n", "stacks cannot be read"),
        (gzip.compress(b"goroutine profile: total 5\n" * 99, mtime=0)[:30], "truncated"),
        (b"\x1f\x8b\x00garbage", "gzip data is corrupt"),
        (a_protobuf(kind=b"space"), "another kind of profile"),
        (a_protobuf(count=1 << 40), "out of range"),
        (a_protobuf()[:-3], "truncated"),
        (a_protobuf() + entry(5, entry(1, 1) + entry(2, 99)), "a name is missing"),
        (b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff", "corrupt"),
        (b"\x0a\x00\x0b", "corrupt"),
    ],
)
def test_invalid_profile_is_refused_with_reason(raw: bytes, why: str) -> None:
    with pytest.raises(ProcessReadError, match=why):
        parse_dump(raw)


def test_gzip_bomb_is_refused() -> None:
    packing = zlib.compressobj(1, wbits=31)
    piece = bytes(1 << 20)
    bomb = b"".join(packing.compress(piece) for _ in range((MAX_PROFILE_BYTES >> 20) + 1))
    with pytest.raises(ProcessReadError, match="larger than 64 MiB when decompressed"):
        parse_dump(bomb + packing.flush())


@pytest.mark.slow
def test_protobuf_that_expands_to_millions_of_calls_is_refused() -> None:
    lines = entry(4, entry(1, 1)) * 10_000
    hostile = b"".join(
        [
            entry(1, entry(1, 1)),
            entry(4, entry(1, 1) + lines),
            entry(5, entry(1, 1)),
            entry(6, b""),
            entry(6, b"goroutine"),
            entry(2, entry(1, varint(1) * 1_000) + entry(2, varint(1))) * 1_000,
        ]
    )
    with pytest.raises(ProcessReadError, match="five million calls"):
        parse_dump(hostile)


MANY_LINES = a_protobuf() + b"".join(
    entry(4, entry(1, n) + entry(4, entry(1, 1)) * 99) + entry(2, entry(1, n)) for n in range(3_100)
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("raw", "why"),
    [
        (
            b"".join(b"goroutine %d [select]:\n" % n for n in range(MAX_GOROUTINES + 1)),
            "over 400,000",
        ),
        (b"goroutine profile: total 1\n" + b"x\n" * MAX_LINES, "two million lines"),
        (b"\x0a\x00" * (MAX_PROTOBUF_BYTES // 2 + 1), "larger than 8 MiB"),
        (b"\x0a\x00" * 300_002, "300,000 entries"),
        (MANY_LINES, "300,000 lines"),
    ],
    ids=["goroutines", "lines", "bytes", "entries", "lines of code"],
)
def test_oversized_profile_is_refused(raw: bytes, why: str) -> None:
    with pytest.raises(ProcessReadError, match=why):
        parse_dump(raw)


KEPT = b"go.etcd.io/etcd/client/v3.(*lessor).keepAliveCtxCloser("
HOSTILE = {
    "one long line": b"goroutine 1 [a]:\n" + b"/go.etcd.io/etcd/client/v3/concurrency." * (1 << 19),
    "long lines": b"goroutine 1 [a]:\n" + (b"/concurrency." * 400 + b"a.)\n\tx\n") * 2_000,
    "arguments": b"goroutine 1 [a]:\n" + (KEPT + b"0x1," * 1_000 + b")\n\tx:1\n") * 2_000,
    "calls": b"goroutine 1 [a]:\n" + b"main.f()\n\tx:1\n" * 50_000,
    "calls of a sum": b"goroutine profile: total 1\n1 @ 0x1\n" + b"#\t0x1\tf+0x1\tx:1\n" * 50_000,
    "digits": b"goroutine 1" + b"1" * 150 + b" [" + b"a, " * 10 + b"999999999 minutes]:\n",
    "names": b"".join(
        [
            entry(1, entry(1, 1)),
            entry(6, b""),
            entry(6, b"goroutine"),
            entry(6, b"x" * (1 << 20)),
            entry(5, entry(1, 1) + entry(2, 2) + entry(4, 2)),
            *(entry(4, entry(1, n) + entry(4, entry(1, 1)) * 99) for n in range(200)),
            *(entry(2, entry(1, n) + entry(2, 1)) for n in range(200)),
        ]
    ),
    "a function of many fields": b"".join(
        [
            entry(1, entry(1, 1)),
            entry(6, b""),
            entry(6, b"goroutine"),
            entry(5, entry(1, 1) * 50_000),
            *(entry(4, entry(1, n) + entry(4, entry(1, 1)) * 99) for n in range(200)),
            *(entry(2, entry(1, n) + entry(2, 1)) for n in range(200)),
        ]
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("raw", HOSTILE.values(), ids=HOSTILE)
@pytest.mark.benchmark
def test_hostile_profiles_parse_within_cpu_and_memory_limits(raw: bytes) -> None:
    began = time.process_time()
    tracemalloc.start()
    try:
        with contextlib.suppress(ProcessReadError):
            parse_dump(raw)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert time.process_time() - began < MAX_CPU_S
    assert peak < 100 << 20


SEEDS = [
    saved("etcd-3.3-vendored.debug1.txt"),
    saved("etcd-3.4.debug2.txt"),
    saved("etcd-3.5.debug2.txt"),
    saved("go1.26-etcd-3.6.debug1.txt"),
    *(recording.raw for recording in recordings()),
    a_protobuf(),
]


@given(
    st.one_of(
        st.binary(max_size=300),
        st.builds(bytes.__add__, st.sampled_from([b"\x0a", b"\x5a", b"\x1f\x8b"]), st.binary()),
        st.builds(bytes.__add__, st.just(b"goroutine profile: total "), st.binary()),
        st.builds(bytes.__add__, st.just(b"goroutine 7 [select]:\n"), st.binary()),
        mutated(SEEDS),
        mutated(SEEDS).map(gzip.compress),
        mutated([gzip.compress(raw) for raw in SEEDS]),
    )
)
def test_arbitrary_bytes_give_renderable_counts_or_read_error(raw: bytes) -> None:
    with contextlib.suppress(ProcessReadError):
        counts = parse_dump(raw)
        assert min(main_counts(counts)) >= 0
        assert 0 <= counts.named_keepalives <= counts.keepalives
        snapshot = ProcessSnapshot(name="p", source="p", seen_at=55.0, counts=counts)
        earlier = replace(snapshot, seen_at=54.999)
        data = ProcessData(processes=(snapshot,))
        (process,) = add_process_evidence(
            a_report(), ProcessData(processes=(earlier,)), data
        ).processes
        assert all(line.isprintable() for line in process_lines(process))
        assert json.loads(json.dumps(process_json(process), allow_nan=False))
