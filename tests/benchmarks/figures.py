"""Statistics over repeated measurements: spreads, and ratios between clients."""

import statistics
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Spread:
    """The minimum, median and maximum of repeated measurements."""

    min: float
    median: float
    max: float

    def __format__(self, spec: str) -> str:
        """Format as `median (min-max)`, applying `spec` to each number."""
        return f"{self.median:{spec}} ({self.min:{spec}}-{self.max:{spec}})"

    @classmethod
    def of(cls, values: Iterable[float]) -> Spread:
        """Summarize one or more values."""
        ordered = sorted(values)
        return cls(ordered[0], statistics.median(ordered), ordered[-1])


def spreads(values: Mapping[str, Sequence[float]]) -> dict[str, Spread]:
    """Summarize the values of each name."""
    return {name: Spread.of(series) for name, series in values.items()}


def ratios(values: Mapping[str, Sequence[float]], ours: str) -> dict[str, Spread]:
    """
    Divide the values of `ours` by those of every other name, repeat by repeat.

    Machine load affects both sides of such a ratio, whereas two medians may come from different
    moments.
    """
    return {
        name: Spread.of(mine / other for mine, other in zip(values[ours], series, strict=True))
        for name, series in values.items()
        if name != ours
    }
