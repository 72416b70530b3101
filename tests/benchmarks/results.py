"""Benchmark results, with the field names used in build/bench.json."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tests.benchmarks.figures import Spread


@dataclass(frozen=True, slots=True, kw_only=True)
class Lookups:
    """Results of the lease lookup benchmark, by client."""

    missing: Sequence[str]
    """The reasons why any clients are unavailable on this machine."""
    rates: Mapping[str, Spread]
    """Lookups per second, by client."""
    cpu_us_per_lookup: Mapping[str, Spread]
    peak_mb: Mapping[str, Spread]
    ratios: Mapping[str, Spread]
    """lockdoctor's rate divided by each client's, per repeat."""
    cpu_ratios: Mapping[str, Spread]
    """lockdoctor's CPU time divided by each client's, per repeat."""
