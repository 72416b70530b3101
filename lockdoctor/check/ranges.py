"""The ranges by which monitoring plugins alarm."""

from __future__ import annotations

import math
import re

from msgspec import Struct

from lockdoctor.locks.durations import parse_duration

_NUMBER = r"-?(?:\d+(?:\.\d*)?|\.\d+)"
_RANGE = re.compile(rf"(@)?(?:(~|{_NUMBER})?:)?({_NUMBER})?", re.ASCII)


class Range(Struct, frozen=True, kw_only=True):
    """A range of good values or, with `@`, of values that alarm."""

    low: float = 0.0
    high: float = math.inf
    alarms_inside: bool = False
    text: str
    """As it was written; perfdata repeats it."""

    def alarms(self, value: float) -> bool:
        """Return whether a value is to alarm; both ends belong to the range."""
        return (self.low <= value <= self.high) is self.alarms_inside


def parse_range(text: str) -> Range:
    """
    Return the range that a text describes.

    Examples: 10 (alarms above 10 or below 0), 10: (below 10), ~:10 (above 10), 10:20, @10:20.

    Raises:
        ValueError: In one sentence for the person who wrote it; the text is quoted in it.

    Source: the guidelines of the Monitoring Plugins project, "Threshold and ranges".
    """
    match = _RANGE.fullmatch(text)
    if match is None or text in {"", "@", ":", "@:"}:
        raise ValueError(f"{text!r} is not a range; write 10, 10:, ~:10, 10:20 or @10:20")
    inverted, start, end = match.groups()
    low = -math.inf if start == "~" else float(start or 0)
    high = math.inf if end is None else float(end)
    if low > high:
        raise ValueError(f"{text!r} ends before it begins; write the smaller number first")
    return Range(low=low, high=high, alarms_inside=bool(inverted), text=text)


def in_seconds(text: str) -> str:
    """Return a range of durations, such as 10m: or 5m:1h, in seconds."""
    inverted, at, limits = text.rpartition("@")
    return f"{inverted}{at}{':'.join(map(_seconds, limits.split(':')))}"


def _seconds(limit: str) -> str:
    if not re.search("[a-z]", limit, re.IGNORECASE):
        return limit
    return f"{parse_duration(limit):.10g}"
