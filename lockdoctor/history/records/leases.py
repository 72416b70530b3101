"""
Store a run's lease samples, folded into the spans that earlier runs stored.

A span (a row of the table `stretch`) stands for consecutive samples of one lease, and keeps only
two of them.
"""

import math
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import islice
from typing import Any

from msgspec import Struct

from lockdoctor.core.inference.sample_spans import (
    GONE_TTL_S,
    MAX_SPANS,
    SampleSpan,
    fold_into_spans,
    trailing_keyless_samples,
    unrenewed_s,
)
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.history.database.queries import Row, set_requested_leases
from lockdoctor.history.records.run_writer import RunWriter

BATCH_SIZE = 2_000
"""How many leases are written per batch, to limit the memory that pending rows take."""

MAX_FUTURE_S = 60.0
"""
How far past the end of this run a stored timestamp may lie and still be trusted. A concurrent run
can end a little later; anything further ahead means that one of the two clocks is wrong.
"""


class _StoredTail(Struct, frozen=True):
    """The newest stored span of a lease, which this run's samples may extend."""

    row: Row
    span: SampleSpan | None
    """None if the span is dated in the future and must not be extended."""
    last_answered_at: float


def write_samples(
    writer: RunWriter, samples: Mapping[LeaseId, Sequence[Sample]], reused: Container[LeaseId]
) -> None:
    """Store each lease's samples, which must be in request order."""
    lease_ids = iter(sorted(samples))  # SQLite inserts faster in key order
    stored_keyless = {row["lease_id"] for row in writer.run_sql("keyless")}
    while batch_ids := list(islice(lease_ids, BATCH_SIZE)):
        batch = {lease_id: samples[lease_id] for lease_id in batch_ids}
        _write_spans(writer, batch)
        _write_keyless(writer, batch, stored_keyless, reused)


def _write_spans(writer: RunWriter, samples: Mapping[LeaseId, Sequence[Sample]]) -> None:
    """Extend each lease's newest span or add new ones, keeping MAX_SPANS per lease."""
    tails = _load_tails(writer, samples)
    extended: list[dict[str, Any]] = []
    added: list[dict[str, Any]] = []
    for lease_id, lease_samples in samples.items():
        tail = tails.get(lease_id)
        open_span = tail.span if tail else None
        spans = fold_into_spans(_unstored_samples(lease_samples, tail), open_span)
        if tail and open_span:
            # The first span returned is the stored one, as the same object if nothing was added.
            span = spans.pop(0)
            if span is not open_span:
                extended.append(_extended_row(writer, tail.row, open_span, span))
        for number, span in enumerate(spans, start=tail.row["number"] + 1 if tail else 1):
            added.append(_span_row(writer, lease_id, number, span))
    writer.put("extend_stretch", extended)
    writer.put("add_stretch", added)
    over_limit = (row for row in added if row["number"] > MAX_SPANS)
    writer.put(
        "drop_stretches", ({**row, "number": row["number"] - MAX_SPANS} for row in over_limit)
    )


def _load_tails(writer: RunWriter, lease_ids: Iterable[LeaseId]) -> dict[LeaseId, _StoredTail]:
    set_requested_leases(writer.connection, lease_ids)
    rows = writer.run_sql("last_stretches")
    return {LeaseId(row["lease_id"]): _decode_tail(writer, row) for row in rows}


def _decode_tail(writer: RunWriter, row: Row) -> _StoredTail:
    """Rebuild a lease's newest span from its row, in the current run's time."""
    last_answered_at = writer.timeline.translate(row["last_clock_id"], row["last_answered_at"])
    if last_answered_at > writer.ended_at + MAX_FUTURE_S:
        # Dated in the future. Leave the row as it is, for when the clock is right again.
        return _StoredTail(row, None, -math.inf)
    # The before_* columns are NULL unless the previous span has the same TTL and raft term.
    is_opening = row["before_first_took_s"] is None
    span = SampleSpan(
        first=_decode_span_end(writer, row, "first"),
        last=_decode_span_end(writer, row, "last"),
        samples=row["readings"],
        is_opening=is_opening,
        renewed_after_s=0.0 if is_opening else _renewed_after_s(row),
    )
    return _StoredTail(row, span, last_answered_at)


def _decode_span_end(writer: RunWriter, row: Row, end: str) -> Sample:
    """Return the "first" or "last" sample of a stored span, widened for clock skew."""
    clock_id = row[f"{end}_clock_id"]
    asked_at = writer.timeline.earliest(clock_id, row[f"{end}_asked_at"])
    answered_at = writer.timeline.latest(clock_id, row[f"{end}_answered_at"])
    return build_sample(row["lease_id"], row, asked_at, answered_at, row[f"{end}_remaining_ttl_s"])


def _renewed_after_s(row: Row) -> float:
    """Return how long the lease provably went without a renewal in the span before `row`."""
    ends = ("before_first", "before_last")
    samples = ((row[f"{end}_took_s"], row[f"{end}_remaining_ttl_s"]) for end in ends)
    return max(unrenewed_s(build_sample(row["lease_id"], row, 0.0, *sample)) for sample in samples)


def build_sample(
    lease_id: LeaseId, row: Row, asked_at: float, answered_at: float, remaining_ttl_s: int
) -> Sample:
    """Build one of the samples of a stored span."""
    raft_term = row["raft_term"]
    if row["granted_ttl_s"] == GONE_TTL_S:
        return LeaseNotFound(
            lease_id=lease_id, asked_at=asked_at, answered_at=answered_at, raft_term=raft_term
        )
    return LeaseSample(
        lease_id=lease_id,
        asked_at=asked_at,
        answered_at=answered_at,
        granted_ttl_s=row["granted_ttl_s"],
        remaining_ttl_s=remaining_ttl_s,
        raft_term=raft_term,
    )


def _extended_row(
    writer: RunWriter, stored: Row, stored_span: SampleSpan, span: SampleSpan
) -> dict[str, Any]:
    """Return the parameters that update a stored span to `span`, which has more samples."""
    row = _span_row(writer, LeaseId(stored["lease_id"]), stored["number"], span)
    row["readings"] -= stored_span.samples  # the query adds this to the stored count
    # If the span still starts with a stored sample, keep that sample's original clock and
    # timestamps. The translated ones have been widened for skew.
    stored_ends = {id(stored_span.last): "last", id(stored_span.first): "first"}
    if kept_end := stored_ends.get(id(span.first)):
        columns = ("clock_id", "asked_at", "answered_at", "remaining_ttl_s")
        row |= {f"first_{column}": stored[f"{kept_end}_{column}"] for column in columns}
    return row


def _span_row(
    writer: RunWriter, lease_id: LeaseId, number: int, span: SampleSpan
) -> dict[str, Any]:
    first, last, key = span.first, span.last, span.span_key
    return {
        "lease_id": lease_id,
        "number": number,
        "granted_ttl_s": key.granted_ttl_s,
        "raft_term": key.raft_term,
        "first_clock_id": writer.shared_params["clock_id"],
        "first_asked_at": writer.to_stored_clock(first.asked_at),
        "first_answered_at": writer.to_stored_clock(first.answered_at),
        "first_remaining_ttl_s": _remaining_ttl_s(first),
        "last_asked_at": writer.to_stored_clock(last.asked_at),
        "last_answered_at": writer.to_stored_clock(last.answered_at),
        "last_remaining_ttl_s": _remaining_ttl_s(last),
        "readings": span.samples,
    }


def _write_keyless(
    writer: RunWriter,
    samples: Mapping[LeaseId, Sequence[Sample]],
    stored_keyless: set[LeaseId],
    reused: Container[LeaseId],
) -> None:
    """
    Update since when each lease has been keyless.

    Args:
        stored_keyless: The leases that the history lists as keyless so far.
        reused: The leases that had a key during the run, whatever their samples show.
    """
    keyless = {
        lease: () if lease in reused else trailing_keyless_samples(series)
        for lease, series in samples.items()
    }
    # Any sample that was not keyless resets the stored start time.
    interrupted = (lease for lease, series in samples.items() if len(keyless[lease]) < len(series))
    writer.put(
        "drop_keyless", ({"lease_id": lease} for lease in interrupted if lease in stored_keyless)
    )
    writer.put(
        "put_keyless",
        (
            {"lease_id": lease, "since_at": writer.to_stored_clock(streak[0].answered_at)}
            for lease, streak in keyless.items()
            if streak
        ),
    )


def _unstored_samples(samples: Sequence[Sample], tail: _StoredTail | None) -> list[Sample]:
    """Drop the samples that predate what a concurrent run has already stored for the lease."""
    return [
        sample for sample in samples if tail is None or sample.asked_at >= tail.last_answered_at
    ]


def _remaining_ttl_s(sample: Sample) -> int:
    return sample.remaining_ttl_s if isinstance(sample, LeaseSample) else -1
