"""Parse the Nagios threshold ranges that -w and -c take."""

import math
import re

from msgspec import Struct

from lockdoctor.core.locks.durations import parse_duration

_NUMBER = r"-?(?:\d+(?:\.\d*)?|\.\d+)"

_RANGE = re.compile(rf"(@)?(?:(~|{_NUMBER})?:)?({_NUMBER})?", re.ASCII)


class Range(Struct, frozen=True, kw_only=True):
    """A Nagios threshold range. Values outside it raise an alert; a leading `@` inverts that."""

    low: float = 0.0
    high: float = math.inf
    alerts_inside: bool = False
    text: str
    """The range in its text form, for the perfdata."""

    def should_alert(self, value: float) -> bool:
        """Return whether a value should raise an alert. Both bounds are part of the range."""
        return (self.low <= value <= self.high) is self.alerts_inside


def parse_range(text: str) -> Range:
    """
    Parse a Nagios threshold range.

    Examples: `10` alerts above 10 or below 0, `10:` below 10, `~:10` above 10, `10:20` outside 10
    to 20, and `@10:20` inside it.

    Raises:
        ValueError: The text is not a valid range. The message is for the user and quotes it.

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
    return Range(low=low, high=high, alerts_inside=bool(inverted), text=text)


def convert_range_to_seconds(text: str) -> str:
    """Convert the durations in a threshold range to seconds: `5m:1h` becomes `300:3600`."""
    before_at, at_sign, bounds = text.rpartition("@")
    bounds_s = ":".join(map(_bound_in_seconds, bounds.split(":")))
    return f"{before_at}{at_sign}{bounds_s}"


def _bound_in_seconds(bound: str) -> str:
    """Convert a bound with a unit, such as `5m`, to seconds; return any other unchanged."""
    if not re.search("[a-z]", bound, re.IGNORECASE):
        return bound
    return f"{parse_duration(bound):.10g}"
