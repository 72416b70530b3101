"""
Draw a lease's TTL history, and the lengths of a lock's holds, as inline SVG charts.

The drawings stretch to any width, so labels are HTML and strokes do not scale. They have no style
attributes, which the Content-Security-Policy of `serve` forbids.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from lockdoctor.core.evidence.holds import UsualLength
from lockdoctor.core.formatting import clock_time, count, duration, format_time, lower_bound
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.report.findings import LockReport
from lockdoctor.output.html.builder import Markup, tag
from lockdoctor.output.ttl_history import MAX_SAMPLE_GAP_S, TtlHistory, TtlSample, ttl_history

WIDTH, HEIGHT = 1000, 100
"""The size of the SVG viewBox. The stylesheet stretches it to the displayed size."""

CHART_TTLS, MIN_CHART_S = 3, 60.0
"""A chart spans at most CHART_TTLS times the granted TTL, or MIN_CHART_S if that is longer."""

MAX_PREVIOUS_BARS = 5

MAX_DRIFT_S = 1.5
"""
Two samples whose expiry times differ by more than this show a TTL reset.

Smaller differences occur because etcd rounds TTLs to seconds.
"""


class Point(NamedTuple):
    """The remaining TTL at a POSIX time."""

    at: float
    ttl_s: float


def ttl_lines(history: TtlHistory) -> list[list[Point]]:
    """
    Return the TTL over time as polylines, with a break wherever the samples leave it unknown.

    Between keepalives the TTL falls by one second per second, so each countdown is one straight
    segment. It is extended back from its first sample to the keepalive that started it.
    """
    lines: list[list[Point]] = []
    for first, last in _split_into_countdowns(history.samples):
        end = Point(*last)
        if not lines:
            lines.append([Point(*first), end])
            continue
        previous = lines[-1][-1]
        reset_at = max(previous.at, first.at - max(0, history.granted_s - first.ttl_s))
        top = Point(reset_at, first.ttl_s + first.at - reset_at)
        if first.at - previous.at <= MAX_SAMPLE_GAP_S:
            lines[-1] += [Point(reset_at, previous.ttl_s - (reset_at - previous.at)), top, end]
        else:
            lines.append([top, end])
    return lines


def _split_into_countdowns(samples: Sequence[TtlSample]) -> Iterator[tuple[TtlSample, TtlSample]]:
    """Yield the first and last sample of each period in which the lease's expiry did not change."""
    first = last = samples[0]
    for sample in samples[1:]:
        has_moved = abs(sample.at + sample.ttl_s - first.at - first.ttl_s) > MAX_DRIFT_S
        if has_moved or sample.ttl_s > last.ttl_s:
            yield first, last
            first = sample
        last = sample
    yield first, last


def lock_charts(lock: LockReport, since: float) -> Markup | None:
    """Draw the holder's TTL chart and the chart of hold lengths; None if neither has data."""
    charts = ttl_chart(lock.holder_trace, since), _hold_chart(lock)
    return tag("aside", *charts) if any(charts) else None


def _hold_chart(lock: LockReport) -> Markup | None:
    """Draw a bar for the current hold, then one for each of its family's latest previous holds."""
    if lock.is_released or not (lock.record and lock.record.holds):
        return None
    bars = [("This hold", lock.held_s, lower_bound(lock.held_s))]
    for past in reversed(lock.record.holds[-MAX_PREVIOUS_BARS:]):
        label = "Reported" if past.was_reported else "Previous"
        bars.append((label, past.at_least_s, format_hold_length(past)))
    longest_s = max(1.0, *(length_s for _, length_s, _ in bars))
    cells: list[Markup] = []
    for label, length_s, text in bars:
        bar = tag("rect", width=f"{max(0.01, length_s / longest_s):.0%}", height="100%")
        cells += tag("span", label), tag("svg", bar, aria_hidden="true"), tag("span", text)
    return tag("figure", *cells, class_="holds", aria_label="Hold times")


def format_hold_length(past: PastHold) -> str:
    """Format a hold's length as precisely as it is known: 2.5s, 35m to 45m, or 2h+."""
    least_s, greatest_s = past.length_bounds_s
    if not past.is_measured:
        return lower_bound(least_s)
    return UsualLength(least_s, greatest_s).text


def ttl_chart(trace: RenewalTrace | None, since: float) -> Markup | None:
    """Draw a lease's recent TTL and its resets; None if the samples span less than a second."""
    if trace is None or trace.last is None:
        return None
    span_s = max(MIN_CHART_S, CHART_TTLS * trace.last.granted_ttl_s)
    history = ttl_history(trace, max(since, trace.last.answered_at - span_s))
    if history is None or history.samples[-1].at - history.samples[0].at < 1:
        return None
    plot, caption = _Plot(history), _caption(history)
    y_labels = (duration(history.granted_s), duration(plot.floor_s))
    x_labels = (clock_time(plot.since), format_time(plot.until))
    return tag(
        "figure",
        tag("div", *(tag("span", label) for label in y_labels), class_="y-axis"),
        plot.svg(caption),
        tag("div", *(tag("span", label) for label in x_labels), class_="x-axis"),
        tag("figcaption", caption),
    )


def _caption(history: TtlHistory) -> str:
    resets = count(history.resets, "reset") if history.resets else "no reset"
    if history.resets:
        resets += " (●)" if len(history.reset_times) == history.resets else " or more (●)"
    apart = f", {duration(history.interval_s)} apart" if history.interval_s else ""
    notes = [f"Remaining TTL: {resets}{apart}."]
    if len(ttl_lines(history)) > 1:
        notes.append("Dotted: not sampled.")
    if history.leader_changes:
        notes.append("Dashed: etcd elected a new leader, which resets every TTL.")
    return " ".join(notes)


class _Plot:
    """Converts a TTL history into SVG shapes in viewBox coordinates."""

    def __init__(self, history: TtlHistory) -> None:
        self.since, self.until = history.samples[0].at, history.samples[-1].at
        self._history = history
        self._lines = ttl_lines(history)
        lowest_s = min(point.ttl_s for line in self._lines for point in line)
        self.floor_s = max(0, min(history.floor_s, round(lowest_s)))

    def svg(self, label: str) -> Markup:
        shapes = (*self.areas(), *self.lines(), *self.markers())
        stretch = {"viewBox": f"0 0 {WIDTH} {HEIGHT}", "preserveAspectRatio": "none"}
        return tag("svg", *shapes, class_="chart", **stretch, role="img", aria_label=label)

    def lines(self) -> Iterator[Markup]:
        """Yield the TTL curve, with dotted lines across the gaps between its pieces."""
        yield from (tag("polyline", points=self._points(line)) for line in self._lines)
        for before, after in pairwise(self._lines):
            yield tag("polyline", points=self._points((before[-1], after[0])), class_="gap")

    def areas(self) -> Iterator[Markup]:
        """Yield the shaded area under each piece of the curve."""
        for line in self._lines:
            base = (Point(line[-1].at, self.floor_s), Point(line[0].at, self.floor_s))
            yield tag("polygon", points=self._points((*line, *base)))

    def markers(self) -> Iterator[Markup]:
        """Yield a vertical line for each etcd leader change, and a dot for each TTL reset."""
        for at in self._history.leader_changes:
            yield tag("path", d=f"M{self._x(at):.1f} 0V{HEIGHT}", class_="election")
        peaks = [line[0] for line in self._lines[1:]]
        peaks += [
            after
            for line in self._lines
            for before, after in pairwise(line)
            if after.ttl_s > before.ttl_s
        ]
        # Mark only proven resets: a new etcd leader also makes the TTL rise.
        for at in self._history.reset_times if peaks else ():
            peak = min(peaks, key=lambda point: abs(point.at - at))
            # A zero-length stroke with round caps stays a circle when the drawing is stretched.
            yield tag("path", d=f"M{self._points([peak])}h0", class_="reset")

    def _points(self, points: Iterable[Point]) -> str:
        return " ".join(f"{self._x(at):.1f},{self._y(ttl_s):.1f}" for at, ttl_s in points)

    def _x(self, at: float) -> float:
        return (at - self.since) / (self.until - self.since) * WIDTH

    def _y(self, ttl_s: float) -> float:
        fraction = (ttl_s - self.floor_s) / max(1, self._history.granted_s - self.floor_s)
        return HEIGHT * (1 - min(1.0, max(0.0, fraction)))
