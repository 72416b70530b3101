"""Combine the health checks of several clusters into one status."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from functools import cached_property
from typing import TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.check.health import AnyCheckResult, Health


class ClusterChecks(Struct, frozen=True, kw_only=True, dict=True):
    """The health checks of several clusters in one run."""

    by_name: Mapping[str, AnyCheckResult]
    """The check of each cluster, in the order of lockdoctor.toml."""
    took_s: float
    """The time of the whole run in seconds."""
    problems: tuple[str, ...] = ()
    """What failed after the checks, one sentence each."""

    @cached_property
    def worst_first(self) -> tuple[tuple[str, AnyCheckResult], ...]:
        """Return the names with their checks: CRITICAL, UNKNOWN, WARNING, OK."""
        ranked = sorted(self.by_name.items(), key=lambda item: -item[1].health.weight)
        return tuple(ranked)

    @property
    def counts(self) -> Counter[Health]:
        """Return the number of clusters for each status."""
        return Counter(checked.health for checked in self.by_name.values())

    @property
    def health(self) -> Health:
        """Return the worst status; a problem after the checks is UNKNOWN."""
        found = [*self.counts, *([Health.UNKNOWN] if self.problems else [])]
        return max(found, key=lambda health: health.weight)

    def with_problem(self, problem: str) -> ClusterChecks:
        """Return the checks with one more problem after them."""
        return replace(self, problems=(*self.problems, problem))


Checked: TypeAlias = AnyCheckResult | ClusterChecks
"""The result of a run of `check`."""
