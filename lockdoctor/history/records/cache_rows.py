"""Store and load cached verdicts, for later checks with the same prefixes and limits."""

import math
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import asdict

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind, LockKey
from lockdoctor.core.model.cached_verdicts import (
    CachedLock,
    CachedVerdict,
    CacheUpdate,
    StoredCache,
)
from lockdoctor.core.model.prior_runs import ClockAnchor, HistoryQuery
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.columns import decode_verdict_kind, encode_prefixes
from lockdoctor.history.database.queries import Connection, Row, insert_row, sql
from lockdoctor.history.lineage import find_latest_lineage
from lockdoctor.history.records.run_writer import RunWriter


def load_turn(connection: Connection, lineage_id: int, query: HistoryQuery) -> int:
    """Return how many runs like this one were ever stored. Deleting old runs does not lower it."""
    scope = {
        "lineage_id": lineage_id,
        "prefixes": encode_prefixes(query.prefixes),
        "judged_by": _scope_name(query.judged_by, uses_cache=query.uses_verdict_cache),
    }
    row = connection.execute(sql("settled_scope"), scope).fetchone()
    return int(row["turn"]) if row else 0


def load_cached_verdicts(
    connection: Connection, anchor: ClockAnchor, query: HistoryQuery
) -> StoredCache:
    """
    Return the cached verdicts of the locks whose keys have not been written since.

    Verdicts from another boot are not used, because their timestamps do not translate exactly.
    """
    lineage_id = find_latest_lineage(connection, query)
    if lineage_id is None:
        return StoredCache()
    scope = {
        "lineage_id": lineage_id,
        "prefixes": encode_prefixes(query.prefixes),
        "judged_by": _scope_name(query.judged_by),
    }
    timeline = ClockTranslator(connection, anchor)
    keys = {key.key: key for key in query.keys}
    scope_row = connection.execute(sql("settled_scope"), scope).fetchone()
    stale_keys: list[bytes] = []
    in_use = connection.execute(sql("leases_in_use"), scope)
    lost = connection.execute(
        sql("lost_locks"), {**scope, "kind": VerdictKind.LOST_LOCK.value}
    ).fetchall()
    return StoredCache(
        turn=scope_row["turn"] if scope_row else 0,
        locks=tuple(_load_valid_verdicts(connection, timeline, scope_row["id"], keys, stale_keys))
        if scope_row
        else (),
        stale_keys=stale_keys,
        in_use=frozenset(LeaseId(row["lease_id"]) for row in in_use),
        lost=tuple(row["lock_name"] for row in lost),
    )


def _load_valid_verdicts(
    connection: Connection,
    timeline: ClockTranslator,
    scope_id: int,
    keys: Mapping[bytes, LockKey],
    stale_keys: list[bytes],
) -> Iterator[CachedLock]:
    """Yield each usable cached verdict with its key; append all other keys to `stale_keys`."""
    verdicts: dict[tuple[Any, ...], CachedVerdict | None] = {}  # many locks share one
    rows = connection.execute(sql("settled_locks"), {"scope_id": scope_id})
    for name, mod_revision, lease_id, *stored in rows:
        key = keys.get(name)
        if key is None or key.mod_revision != mod_revision or key.lease_id != lease_id:
            stale_keys.append(name)
            continue
        values = tuple(stored)
        if values not in verdicts:
            verdicts[values] = _decode_verdict(timeline, *values)
        verdict = verdicts[values]
        if verdict is None:
            stale_keys.append(name)
        else:
            yield key, verdict


def _decode_verdict(
    timeline: ClockTranslator,
    kind: str,
    verdict: str,
    clock_id: int,
    held_since: float,
    not_before: float | None,
    until: float | None,
    ends_by: float,
    raft_term: int,
) -> CachedVerdict | None:
    """Decode a cached verdict; None if it is from another boot or unknown to this version."""
    verdict_kind = decode_verdict_kind(verdict)
    if not timeline.is_exact(clock_id) or verdict_kind is None:
        return None
    return CachedVerdict(
        kind=Kind(kind),
        verdict=verdict_kind,
        held_since=timeline.translate(clock_id, held_since),
        not_before=-math.inf if not_before is None else timeline.translate(clock_id, not_before),
        valid_until=math.inf if until is None else timeline.translate(clock_id, until),
        expires_by=timeline.translate(clock_id, ends_by),
        raft_term=raft_term,
    )


def _scope_name(judged_by: str, *, uses_cache: bool = True) -> str:
    """
    Return the name under which verdicts are cached, and runs are counted.

    Earlier releases cached verdicts that are wrong today, such as a healthy week-old hold.
    Those must not outlive an upgrade.
    """
    # A cache's count credits its holds with the checks that skipped them, so other runs stay out.
    return f"{judged_by} rules=4" if uses_cache else f"{judged_by} uncached"


def count_uncached_run(writer: RunWriter, judged_by: str) -> None:
    """Advance the turn of a run that does not use the cache. Its scope has no verdicts."""
    judged_by = _scope_name(judged_by, uses_cache=False)
    scope_row = writer.run_sql("settled_scope", judged_by=judged_by).fetchone()
    writer.run_sql("next_turn", scope_id=_ensure_scope(writer, judged_by, scope_row))


def _ensure_scope(writer: RunWriter, judged_by: str, scope_row: Row | None) -> int:
    """Return the ID of a scope, after creating it if there is no row."""
    if scope_row:
        return int(scope_row["id"])
    scope = {**writer.shared_params, "judged_by": judged_by}
    return insert_row(writer.connection, "add_settled_scope", scope)


def save_cached_verdicts(writer: RunWriter, cached: CacheUpdate, judged_by: str) -> bool:
    """
    Update the verdict cache with this check's result.

    Locks that the check skipped still count as seen by it. The view `seen_hold` adds those checks
    while a verdict is cached, and they move to the hold's own row when it is dropped.

    Returns:
        False if a concurrent check has updated the cache since it was loaded. Nothing is stored
            then.
    """
    judged_by = _scope_name(judged_by)
    scope_row = writer.run_sql("settled_scope", judged_by=judged_by).fetchone()
    # `turn` counts the checks that have updated this cache, so it serves as a version number.
    if (scope_row["turn"] if scope_row else 0) != cached.turn:
        return False
    scope = {"scope_id": _ensure_scope(writer, judged_by, scope_row), "turn": cached.turn}
    writer.put("see_settled", ({**scope, "key": key} for key in cached.dropped))
    writer.put("drop_settled", ({**scope, "key": key} for key in cached.dropped))
    writer.run_sql("next_turn", **scope)
    scope["turn"] += 1
    # Many locks share one verdict.
    verdicts = {id(verdict): verdict for _, verdict in cached.added.values()}
    rows = {
        verdict_id: {**scope, **_verdict_row(writer, verdict)}
        for verdict_id, verdict in verdicts.items()
    }
    writer.put(
        "add_settled", (rows[id(verdict)] | asdict(key) for key, verdict in cached.added.values())
    )
    return True


def _verdict_row(writer: RunWriter, verdict: CachedVerdict) -> dict[str, Any]:

    def to_column(timestamp: float) -> float | None:
        return None if math.isinf(timestamp) else writer.to_stored_clock(timestamp)

    return {
        "kind": verdict.kind.value,
        "verdict": verdict.verdict.value,
        "held_since": writer.to_stored_clock(verdict.held_since),
        "not_before": to_column(verdict.not_before),
        "until": to_column(verdict.valid_until),
        "ends_by": writer.to_stored_clock(verdict.expires_by),
        "raft_term": verdict.raft_term,
    }
