"""
Format names, numbers, durations and times for display, and escape untrusted text.

Keys, values and server messages are untrusted. Escaped text contains only printable characters: no
line breaks, control characters, escape sequences, bidirectional overrides or invisible characters.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, tzinfo

import humanize
lazy from rich.cells import cell_len  # nearly all names are plain

from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, hex_id
from lockdoctor.core.locks.locks import Lock

JSON_HINT = "--format json has them all"
"""A hint after a truncated list, for output where only JSON has the full list."""

ALL_FLAG_HINT = "--all lists them"
"""A hint after a truncated list, for commands that accept --all."""

_NAMED_ESCAPES = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}

_BLANK_CHARS = frozenset("\u115f\u1160\u2800\u3164\uffa0")
"""
Characters that Unicode classifies as letters or symbols, but that render as blanks.

Source: Unicode's Default_Ignorable_Code_Point property, plus the blank Braille pattern.
"""

WHOLE_MINUTES_FROM_S = 600
"""Hold times of at least this many seconds are shown in whole minutes."""

MINUTES_FROM_S = 120.0
"""Durations shorter than this are shown in seconds (90s, not 1m30s), as TTLs usually are."""

_PRECISION = ((10.0, 0.1), (3600.0, 1.0), (86400.0, 60.0), (30 * 86400.0, 3600.0))
"""Pairs of (limit, step) in seconds: a duration under the limit is rounded to the step."""


MAX_AGE_WITH_SECONDS_S = 600.0
"""`format_past_time` omits the seconds of a time that is at least this old."""

_ZONE: ContextVar[tzinfo] = ContextVar("zone", default=UTC)
"""The zone in which times are shown. It is one fixed offset, even across a DST change."""

NAME_WIDTH = 120
"""The longest name in a table; longer ones are cut in the middle. Exports have the full name."""

BRIEF_WIDTH = 60
"""The longest name in a sentence; longer ones are cut in the middle. JSON has the full name."""


def printable(raw: bytes) -> str:
    r"""
    Decode bytes into unambiguous text that is safe to print.

    Visible UTF-8 is kept. Invalid bytes and ASCII control characters become \xNN (or \n, \r, \t),
    and other invisible characters become \uNNNN. Backslashes are doubled. Leading and trailing
    spaces, which are easy to miss, become \x20.
    """
    text = raw.decode("utf-8", "surrogateescape")
    if _is_printable_ascii(text) and "\\" not in text and text == text.strip(" "):
        return text
    inner = text.strip(" ")
    leading_spaces = len(text) - len(text.lstrip(" ")) if inner else len(text)
    trailing_spaces = len(text) - len(inner) - leading_spaces
    escaped = "".join(r"\\" if char == "\\" else _escape_char(char) for char in inner)
    return r"\x20" * leading_spaces + escaped + r"\x20" * trailing_spaces


def safe(text: str) -> str:
    """Escape the unprintable characters in untrusted text, such as a server's error message."""
    return text if _is_printable_ascii(text) else "".join(map(_escape_char, text))


def shorten_middle(text: str, width: int) -> str:
    """Replace the middle of a string with an ellipsis if it is longer than `width` characters."""
    if len(text) <= width:
        return text
    tail = (width - 1) // 2
    return f"{text[: width - 1 - tail]}…{text[-tail:]}"


def brief_name(raw: bytes) -> str:
    """Escape bytes with `printable`, and shorten them to fit in a sentence (60 characters)."""
    return shorten_middle(printable(raw), BRIEF_WIDTH)


def display_name(raw: bytes, width: int = NAME_WIDTH) -> str:
    """Escape and shorten the name of a lock or key for display."""
    return shorten_middle(printable(raw), width) if raw else "(empty name)"


def lock_title(lock: Lock, width: int = NAME_WIDTH) -> str:
    """Return a lock's display name, falling back to its first key if the name is empty."""
    return display_name(lock.name or (lock.keys[0].key if lock.keys else b""), width)


def lease_name(lease_id: LeaseId) -> str:
    """Format a lease with its ID: "lease 32698f1c0a1b2c3d" or "no lease"."""
    return f"lease {hex_id(lease_id)}" if lease_id != NO_LEASE else "no lease"


def duration(seconds: float, rounding: Callable[[float], int] = round) -> str:
    """Format a duration like Go, without zero units: 1.7s, 60s, 6m25s, 3h, 2d4h."""
    step = next((step for limit, step in _PRECISION if abs(seconds) < limit), 86400.0)
    # The inner round() removes float noise, which would push floor or ceil to the next step.
    rounded_s = rounding(round(seconds / step, 6)) * step
    return _format_go_duration(rounded_s)


def round_duration(seconds: float, rounding: Callable[[float], int] = round) -> float:
    """Round a duration to 0.1s if it is under 10s, and to whole seconds otherwise."""
    steps_per_s = 10 if seconds < _PRECISION[0][0] else 1
    return rounding(round(seconds * steps_per_s, 5)) / steps_per_s


def at_least(seconds: float) -> str:
    """Format a lower bound on a duration, rounding down so that it stays true."""
    return duration(max(0.0, seconds), math.floor)


def lower_bound(seconds: float) -> str:
    """Format a lower bound, rounded down and marked with a plus sign: 41s+, 6m25s+."""
    return f"{at_least(math.floor(seconds) if seconds >= 1 else seconds)}+"


def format_hold_time(held_s: float) -> str:
    """Format a hold time as a lower bound, such as "41s+", in whole minutes if it is long."""
    return lower_bound(held_s // 60 * 60 if held_s >= WHOLE_MINUTES_FROM_S else held_s)


def at_most(seconds: float) -> str:
    """Format an upper bound on a duration, rounding up so that it stays true."""
    return duration(max(0.0, seconds), math.ceil)


@contextmanager
def local_times() -> Iterator[None]:
    """Within the `with` block, format times at the current local offset instead of in UTC."""
    token = _ZONE.set(datetime.now(UTC).astimezone().tzinfo or UTC)
    try:
        yield
    finally:
        _ZONE.reset(token)


def zone_label() -> str:
    """Return the label of the zone in which times are shown: UTC, or an offset such as +01:00."""
    offset = _to_datetime(0).strftime("%z")
    return f"{offset[:3]}:{offset[3:5]}" if offset.strip("+-0") else "UTC"


def format_datetime(at: float) -> str:
    """Format a POSIX timestamp with its date and zone: 2026-11-24 14:05 UTC."""
    return f"{format_minute(at)} {zone_label()}"


def format_minute(at: float) -> str:
    """Format a POSIX timestamp to the minute, without the zone: 2026-01-01 12:05."""
    return f"{_to_datetime(at):%Y-%m-%d %H:%M}"


def format_timestamp(at: float) -> str:
    """Format a POSIX timestamp to the second, without the zone: 2026-01-01 12:05:09."""
    return f"{_to_datetime(at):%Y-%m-%d %H:%M:%S}"


def format_time(at: float) -> str:
    """Format a POSIX timestamp as a time of day with its zone: 14:05:09 UTC."""
    return f"{clock_time(at)} {zone_label()}"


def clock_time(at: float) -> str:
    """Format a POSIX timestamp as a time of day, without the zone: 14:05:09."""
    return f"{_to_datetime(at):%H:%M:%S}"


def format_future_time(at: float, now: float) -> str:
    """Format a time that is still to come, with its date unless it is today."""
    is_today = _to_datetime(at).date() == _to_datetime(now).date()
    return format_time(at) if is_today else f"{format_timestamp(at)} {zone_label()}"


def format_past_time(at: float, now: float) -> str:
    """
    Format the time by which something had happened, rounding up.

    A time in the last ten minutes is shown to the second. An older one is shown to the minute, and
    with its date unless it is from today.
    """
    if now - at < MAX_AGE_WITH_SECONDS_S:
        return format_time(math.ceil(at))
    at = math.ceil(at / 60) * 60
    is_today = _to_datetime(at).date() == _to_datetime(now).date()
    return f"{_to_datetime(at):%H:%M} {zone_label()}" if is_today else format_datetime(at)


def format_time_range(after_at: float, by_at: float, now: float) -> str:
    """
    Format the interval in which something happened: between 10:20:00 and 10:25:01 UTC.

    An interval under a second becomes "at 10:22:36 UTC". Dates are added where the day differs.
    """

    def format_bound(at: float, reference_at: float) -> str:
        is_same_day = _to_datetime(at).date() == _to_datetime(reference_at).date()
        return clock_time(at) if is_same_day else format_timestamp(at)

    if by_at - after_at < 1:
        return f"at {format_bound(by_at, now)} {zone_label()}"
    start, end = format_bound(after_at, now), format_bound(math.ceil(by_at), after_at)
    return f"between {start} and {end} {zone_label()}"


def _to_datetime(at: float) -> datetime:
    return datetime.fromtimestamp(at, _ZONE.get())


def format_bytes(number: int) -> str:
    """Format a size in bytes: 4.1 kB, 200.0 MB."""
    return humanize.naturalsize(number).replace("Byte", "byte")


def format_latency(seconds: float) -> str:
    """Format a duration that may be under a second, such as a request's latency: 4ms, 1.7s."""
    return f"{seconds * 1000:.0f}ms" if seconds < 1 else duration(seconds)


def and_more(number: int, noun: str, where: str = "") -> str:
    """Format the last line of a truncated list: "… and 3 more locks; --all lists them"."""
    return f"… and {count(number, noun)}" + (f"; {where}" if where else "")


def count(number: int, noun: str, plural: str | None = None) -> str:
    """Format a count with its noun, pluralized as needed: 1 lock, 1,234 locks."""
    return f"{humanize.intcomma(number)} {noun if number == 1 else plural or noun + 's'}"


def times(number: int) -> str:
    """Format a number of occurrences: once, twice, 3 times."""
    return {1: "once", 2: "twice"}.get(number) or f"{humanize.intcomma(number)} times"


def _format_go_duration(seconds: float) -> str:
    """Format a duration that is already rounded, leaving out the units that are zero."""
    if abs(seconds) < MINUTES_FROM_S:
        return f"{seconds:g}s"
    text, rest_s = "-" * (seconds < 0), round(abs(seconds))
    for unit, unit_s in (("d", 86400), ("h", 3600), ("m", 60), ("s", 1)):
        number, rest_s = divmod(rest_s, unit_s)
        if number:
            text += f"{number}{unit}"
    return text


def _is_printable_ascii(text: str) -> bool:
    """Return whether a string is printable ASCII, which is the fast path for nearly all names."""
    return text.isascii() and text.isprintable()


def _has_width(char: str) -> bool:
    """Return whether a character occupies a terminal column; a lone combining mark does not."""
    return cell_len(char) > 0


def _escape_char(char: str) -> str:
    """Return a character unchanged if it is visible, and as a backslash escape otherwise."""
    if char.isprintable() and char not in _BLANK_CHARS and _has_width(char):
        return char
    if char in _NAMED_ESCAPES:
        return _NAMED_ESCAPES[char]
    code = ord(char)
    if 0xDC80 <= code <= 0xDCFF:  # noqa: PLR2004 - where surrogateescape puts bytes
        return rf"\x{code - 0xDC00:02x}"
    if code < 0x80:  # noqa: PLR2004 - ASCII
        return rf"\x{code:02x}"
    return rf"\u{code:04x}" if code <= 0xFFFF else rf"\U{code:08x}"  # noqa: PLR2004 - the BMP
