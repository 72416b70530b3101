"""Write the stored history as JSON."""

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

from msgspec import Struct
from msgspec.structs import asdict

from lockdoctor.core.evidence.cluster_changes import ClusterChange
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import safe
from lockdoctor.core.model.fleet import FleetCluster, find_shared_creators, find_shared_locks
from lockdoctor.core.model.history_rows import Stored, StoredRun
from lockdoctor.output.json.evidence import change_json
from lockdoctor.output.json.values import (
    dump_json,
    encode_each,
    lease_id_json,
    text_and_base64,
    timestamp_json,
    write_list,
    write_versioned,
)


def write_runs(runs: Sequence[StoredRun], out: TextIO) -> None:
    """Write the runs as JSON, one run per line."""
    write_list("runs", map(_json_record, runs), out)


def write_changes(by_cluster: Mapping[int, Sequence[ClusterChange]], out: TextIO) -> None:
    clusters = [
        {"cluster_id": f"{cluster:x}", "changes": list(map(change_json, changes))}
        for cluster, changes in by_cluster.items()
    ]
    write_versioned({"clusters": clusters}, out)


def write_stored(name: bytes, stored: Stored, out: TextIO) -> None:
    write_versioned(text_and_base64("name", name) | _json_record(stored), out)


def write_fleet(clusters: Sequence[FleetCluster], out: TextIO) -> None:
    """Write the clusters as JSON, with the locks and leaking code that several have in common."""
    document = {
        "clusters": list(map(_json_record, clusters)),
        "shared_locks": [
            {
                **text_and_base64("lock", lock),
                "cluster_ids": [f"{cluster.cluster_id:x}" for cluster in affected],
            }
            for lock, affected in find_shared_locks(clusters).items()
        ],
        "shared_openers": [
            {
                "function": safe(function),
                "file": safe(file),
                "processes": [
                    {"cluster_id": f"{cluster.cluster_id:x}", "process": safe(creator.process)}
                    for creator, cluster in creators
                ],
            }
            for (function, file), creators in find_shared_creators(clusters).items()
        ],
    }
    write_versioned(document, out)


def write_json_lines(records: Iterable[Mapping[str, Any]], out: TextIO) -> None:
    out.writelines(f"{dump_json(_json_record(record))}\n" for record in records)


def _json_record(record: Struct | Mapping[str, Any]) -> dict[str, Any]:
    fields = asdict(record) if isinstance(record, Struct) else record
    return {**_json_fields(field, value) for field, value in fields.items()}


def _json_fields(name: str, value: Any) -> dict[str, Any]:
    """Return the JSON fields for one attribute, named and formatted as in the scan report."""
    match name:
        case "cluster_id":
            return {name: f"{value:x}"}
        case "hold":
            return {**text_and_base64("key", value.key), "create_revision": value.create_revision}
        case "lease_id":
            return {"lease": lease_id_json(value)}
        case "lock_name":
            return text_and_base64("lock", value)
        case "prefixes":
            return {name: encode_each("prefix", value)}
        case _:
            return _json_fields_by_type(name, value)


def _json_fields_by_type(name: str, value: Any) -> dict[str, Any]:
    if isinstance(value, bytes):
        return text_and_base64(name, value)
    if isinstance(value, Ending):
        return {name: value.value}
    if isinstance(value, enum.Enum):
        return {name: value.name.lower()}
    if isinstance(value, str):
        return {name: safe(value)}
    if isinstance(value, float) and name.endswith("_at"):
        return {name: timestamp_json(value)}
    if isinstance(value, tuple) and value and isinstance(value[0], Struct):
        return {name: list(map(_json_record, value))}
    return {name: value}
