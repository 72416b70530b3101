"""Run the queries that store one run, with the parameters that they all share."""

from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any

from msgspec import Struct

from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.queries import Connection, Cursor, sql


class RunWriter(Struct, frozen=True, kw_only=True, dict=True):
    """Runs the named queries that store one run, inside the caller's transaction."""

    connection: Connection
    timeline: ClockTranslator
    shared_params: Mapping[str, Any]
    """
    Parameters passed to every query: lineage_id, prefixes, clock_id, run_id, and before_id (the
    previous run with the same prefixes and limits).
    """
    started_at: float
    ended_at: float

    def put(self, query: str, rows: Iterable[Mapping[str, Any]]) -> None:
        """Run the named query once per row, adding the run's shared parameters to each."""
        self.connection.executemany(sql(query), ({**self.shared_params, **row} for row in rows))

    def run_sql(self, query: str, **values: object) -> Cursor:
        """Run the named query once, with the run's shared parameters plus `values`."""
        return self.connection.execute(sql(query), {**self.shared_params, **values})

    def to_stored_clock(self, timestamp: float) -> float:
        """Convert a time of this run to the stored clock that its rows refer to."""
        return timestamp - self._shift_s

    @cached_property
    def _shift_s(self) -> float:
        return self.timeline.find_shift_s(self.shared_params["clock_id"])
