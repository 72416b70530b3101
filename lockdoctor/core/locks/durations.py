"""Parse and format human-written durations, such as 90s, 5m, 1h30m or "5 min"."""

import math
import re

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86400.0

_UNITS_S = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,
    "ms": 1e-3,
    "s": 1.0,
    "m": MINUTE_S,
    "h": HOUR_S,
    "d": DAY_S,
    "w": 7 * DAY_S,
}
"""Seconds per unit: Go's duration units, plus days and weeks."""

_UNIT_ALIASES = {
    "μs": "us",  # Greek mu, which looks identical to the micro sign
    **dict.fromkeys(("sec", "secs", "second", "seconds"), "s"),
    **dict.fromkeys(("min", "mins", "minute", "minutes"), "m"),
    **dict.fromkeys(("hr", "hrs", "hour", "hours"), "h"),
    **dict.fromkeys(("day", "days"), "d"),
    **dict.fromkeys(("week", "weeks"), "w"),
}

_SMALLER_UNIT = {"w": "d", "d": "h", "h": "m", "m": "s"}
"""The next smaller unit, used to suggest 1h30m when the user writes 1h30."""

_PART = re.compile(r"([0-9]+(?:[.,][0-9]*)?|\.[0-9]+)\s*([a-zµ]+)", re.IGNORECASE)
_SEPARATOR = re.compile(r"\s*,?\s*(?:and\s+)?", re.IGNORECASE)
_THOUSANDS = re.compile(r"[1-9][0-9]{0,2},[0-9]{3}")


def parse_duration(text: str) -> float:
    """
    Parse a duration such as 90s, 5m, 1h30m, 2d, 1.5h or "2 hours" into seconds.

    The syntax is that of Go's time.ParseDuration, with a few unambiguous extensions: the units d
    and w, spaces, spelled-out units and a decimal comma.

    Raises:
        ValueError: The text is not a duration. The message quotes it and suggests a fix.
    """
    stripped = text.strip(" \t\r\n\"'")
    if stripped == "0":
        return 0.0
    if stripped.startswith("-"):
        raise ValueError(f"{text!r} is negative; write a duration like 90s")
    if re.fullmatch(r"[0-9]+\.?[0-9]*|\.[0-9]+", stripped):
        raise ValueError(
            f"{text!r} has no unit; write {stripped}s for seconds, {stripped}m for minutes"
        )
    seconds = _sum_parts(stripped, text)
    if not math.isfinite(seconds):
        raise ValueError(f"{text[:20] + '...'!r} is too long; write a shorter duration")
    return seconds


def _sum_parts(stripped: str, text: str) -> float:
    """Add up the parts of a duration, such as 1h and 30m. Errors quote the original `text`."""
    seconds, position, unit = 0.0, 0, None
    # The loop runs at least once, so that an empty string is rejected too.
    while position < len(stripped) or not position:
        part, previous_unit = _PART.match(stripped, position), unit
        unit = _normalize_unit(part[2]) if part else None
        if part is None or unit is None:
            suggestion = "90s, 5m, 1h30m or 2d"
            smaller_unit = _SMALLER_UNIT.get(previous_unit or "")
            if smaller_unit and re.fullmatch("[0-9]+", stripped[position:]):
                suggestion = f"{stripped}{smaller_unit}"
            raise ValueError(f"{text!r} is not a duration; write {suggestion}")
        number, position = part[1], part.end()
        if part[2] == "M":  # other programs read M as months or mega
            raise ValueError(
                f"{text!r} has the unit M; write {stripped.replace('M', 'm')} for minutes"
            )
        # "1,500" is ambiguous: the comma could be a thousands separator or a decimal comma.
        if _THOUSANDS.fullmatch(number):
            plain, point = number.replace(",", ""), number.replace(",", ".")
            raise ValueError(f"{text!r} has a comma; write {plain}{unit} or {point}{unit}")
        seconds += float(number.replace(",", ".")) * _UNITS_S[unit]
        separator = _SEPARATOR.match(stripped, position)
        if separator and separator.end() < len(stripped):
            position = separator.end()
    return seconds


def _normalize_unit(word: str) -> str | None:
    """Return the short form of a unit, such as "h" for "Hours", or None if it is unknown."""
    lower = word.lower()
    unit = _UNIT_ALIASES.get(lower, lower)
    return unit if unit in _UNITS_S else None


def format_duration(seconds: float) -> str:
    """Format seconds in the largest exact unit, in a form that `parse_duration` accepts."""
    ms = round(seconds * 1000)
    for unit in ("d", "h", "m", "s"):
        count, remainder = divmod(ms, round(_UNITS_S[unit] * 1000))
        if count and not remainder:
            return f"{count}{unit}"
    return f"{ms}ms" if ms else "0"
