"""Writes the stored runs as comma-separated values."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TextIO

from lockdoctor.evidence.past.stored import StoredRun
from lockdoctor.pages.csv.rows import write_rows
from lockdoctor.pages.json.values import moment_json

COLUMNS = StoredRun.__struct_fields__


def write_runs_csv(runs: Iterable[StoredRun], out: TextIO) -> None:
    """Write one row per run, in the given order; columns are fields of the JSON."""
    rows = (
        {
            **{name: getattr(run, name) for name in COLUMNS},
            "cluster_id": f"{run.cluster_id:x}",
            "started_at": moment_json(run.started_at),
            "ended_at": moment_json(run.ended_at),
            "severity": run.severity.name.lower(),
        }
        for run in runs
    )
    write_rows(COLUMNS, rows, out)
