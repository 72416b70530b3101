"""Writes the history as JSON: documents, or everything as JSON lines."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

from msgspec.structs import asdict

from lockdoctor.evidence.changes import ClusterChange
from lockdoctor.evidence.past.fleet import FleetCluster, shared_locks, shared_openers
from lockdoctor.evidence.past.stored import Stored, StoredRun
from lockdoctor.locks.leases import NO_LEASE, hex_id
from lockdoctor.pages.json.evidence import change_json
from lockdoctor.pages.json.values import (
    SCHEMA_VERSION,
    dumped,
    moment_json,
    text_and_base64,
    texts,
    write_indented,
    write_list,
)
from lockdoctor.wording import safe


def write_runs(runs: Sequence[StoredRun], out: TextIO) -> None:
    """Write one document with one line per run, the latest run first."""
    write_list("runs", (_record(asdict(run)) for run in runs), out)


def write_changes(found: Mapping[int, Sequence[ClusterChange]], out: TextIO) -> None:
    """Write one document with the changes of each cluster."""
    clusters = [
        {"cluster_id": f"{cluster:x}", "changes": list(map(change_json, each))}
        for cluster, each in found.items()
    ]
    write_indented({"schema_version": SCHEMA_VERSION, "clusters": clusters}, out)


def write_stored(name: bytes, stored: Stored, out: TextIO) -> None:
    """Write one document with everything that is stored of one lock or lease."""
    document = {"schema_version": SCHEMA_VERSION, **text_and_base64("name", name)}
    for part, records in asdict(stored).items():
        document[part] = [_record(asdict(record)) for record in records]
    write_indented(document, out)


def write_fleet(clusters: Sequence[FleetCluster], out: TextIO) -> None:
    """Write one document with the clusters of a history, the worst first."""
    document = {
        "schema_version": SCHEMA_VERSION,
        "clusters": [
            _record(asdict(each))
            | {
                "findings": [_record(asdict(finding)) for finding in each.findings],
                "openers": [_record(asdict(opener)) for opener in each.openers],
            }
            for each in clusters
        ],
        "shared_locks": [
            {**text_and_base64("lock", lock), "cluster_ids": [f"{e.cluster_id:x}" for e in them]}
            for lock, them in shared_locks(clusters).items()
        ],
        "shared_openers": [
            {
                "function": safe(function),
                "file": safe(file),
                "processes": [
                    {"cluster_id": f"{cluster.cluster_id:x}", "process": safe(opener.process)}
                    for opener, cluster in openers
                ],
            }
            for (function, file), openers in shared_openers(clusters).items()
        ],
    }
    write_indented(document, out)


def write_pruned(runs: int, left: int, sizes: tuple[int, int], out: TextIO) -> None:
    """Write one document with the number of deleted runs, and both sizes."""
    before, after = sizes
    numbers = {"deleted": runs, "runs": left, "bytes_before": before, "bytes_after": after}
    write_numbers(numbers, out)


def write_numbers(numbers: Mapping[str, int], out: TextIO) -> None:
    """Write one document with the numbers of what a command did."""
    write_indented({"schema_version": SCHEMA_VERSION, **numbers}, out)


def write_lines(records: Iterable[Mapping[str, Any]], out: TextIO) -> None:
    """Write one line per record, in the given order."""
    out.writelines(f"{dumped(_record(record))}\n" for record in records)


def _record(fields: Mapping[str, Any]) -> dict[str, Any]:
    record: dict[str, Any] = {}
    for name, value in fields.items():
        record |= _entries(name, value)
    return record


def _entries(name: str, value: Any) -> dict[str, Any]:
    """Return the JSON fields for a value, as in the report."""
    match name:
        case "cluster_id":
            return {name: f"{value:x}"}
        case "hold":
            return {**text_and_base64("key", value.key), "create_revision": value.create_revision}
        case "lease_id":
            return {"lease": None if value == NO_LEASE else hex_id(value)}
        case "lock_name":
            return text_and_base64("lock", value)
        case "prefixes":
            return {name: texts("prefix", value)}
        case _:
            return _plain(name, value)


def _plain(name: str, value: Any) -> dict[str, Any]:
    if isinstance(value, bytes):
        return text_and_base64(name, value)
    if isinstance(value, enum.Enum):
        return {name: value.name.lower()}
    if isinstance(value, str):
        return {name: safe(value)}
    if isinstance(value, float) and name.endswith("_at"):
        return {name: moment_json(value)}
    return {name: value}
