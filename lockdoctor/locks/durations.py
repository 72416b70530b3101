"""Durations as people write them: 90s, 5m, 1h30m, 5 min."""

from __future__ import annotations

import math
import re

_UNITS_S = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
    "d": 86400.0,
    "w": 604800.0,
}
"""Go's units, plus days and weeks."""

_WORDS = {
    "μs": "us",  # the Greek letter, which looks like the sign
    **dict.fromkeys(("sec", "secs", "second", "seconds"), "s"),
    **dict.fromkeys(("min", "mins", "minute", "minutes"), "m"),
    **dict.fromkeys(("hr", "hrs", "hour", "hours"), "h"),
    **dict.fromkeys(("day", "days"), "d"),
    **dict.fromkeys(("week", "weeks"), "w"),
}

_NEXT = {"w": "d", "d": "h", "h": "m", "m": "s"}
"""The next smaller unit, which a duration like 1h30 is missing."""

_PART = re.compile(r"([0-9]+(?:[.,][0-9]*)?|\.[0-9]+)\s*([a-zµ]+)", re.IGNORECASE)
_BETWEEN = re.compile(r"\s*,?\s*(?:and\s+)?", re.IGNORECASE)
_THOUSANDS = re.compile(r"[1-9][0-9]{0,2},[0-9]{3}")


def parse_duration(text: str) -> float:
    """
    Return the seconds of a duration such as 90s, 5m, 1h30m, 2d, 1.5h, "2 hours".

    Raises:
        ValueError: The text is not a duration. The message quotes it and suggests a fix.

    Source: ParseDuration of Go's time package. The units d and w, blanks, words for units and a
    decimal comma are lockdoctor's: each of them can mean one thing only.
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
    seconds = _seconds(stripped, text)
    if not math.isfinite(seconds):
        raise ValueError(f"{text[:20] + '...'!r} is too long; write a shorter duration")
    return seconds


def _seconds(stripped: str, text: str) -> float:
    """Add the parts of a duration, such as 1h and 30m; `text` is for the message."""
    seconds, at, unit = 0.0, 0, None
    while at < len(stripped) or not at:
        part, larger = _PART.match(stripped, at), unit
        unit = _unit(part[2]) if part else None
        if part is None or unit is None:
            is_cut = larger in _NEXT and re.fullmatch("[0-9]+", stripped[at:])
            remedy = f"{stripped}{_NEXT[larger]}" if larger and is_cut else "90s, 5m, 1h30m or 2d"
            raise ValueError(f"{text!r} is not a duration; write {remedy}")
        number, at = part[1], part.end()
        if part[2] == "M":  # months, or mega, for some programs
            raise ValueError(
                f"{text!r} has the unit M; write {stripped.replace('M', 'm')} for minutes"
            )
        if _THOUSANDS.fullmatch(number):
            plain, point = number.replace(",", ""), number.replace(",", ".")
            raise ValueError(f"{text!r} has a comma; write {plain}{unit} or {point}{unit}")
        seconds += float(number.replace(",", ".")) * _UNITS_S[unit]
        between = _BETWEEN.match(stripped, at)
        if between and between.end() < len(stripped):
            at = between.end()
    return seconds


def _unit(word: str) -> str | None:
    """Return the short form of a unit; None if there is none of this name."""
    lower = word.lower()
    unit = _WORDS.get(lower, lower)
    return unit if unit in _UNITS_S else None


def format_duration(seconds: float) -> str:
    """Return seconds as parse_duration reads them, in the largest unit that is exact."""
    ms = round(seconds * 1000)
    for unit in ("d", "h", "m", "s"):
        number, rest = divmod(ms, round(_UNITS_S[unit] * 1000))
        if number and not rest:
            return f"{number}{unit}"
    return f"{ms}ms"
