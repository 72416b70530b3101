"""Convert the values in lockdoctor.toml. Each converter raises ValueError for a bad one."""

import contextlib
import enum
import math
import re
from collections.abc import Iterable
from datetime import date, datetime
from typing import Any

from lockdoctor.config.connection import split_endpoints
from lockdoctor.core.locks.durations import parse_duration
from lockdoctor.errors import ConfigError
from lockdoctor.options.parsers import parse_bool
lazy from lockdoctor.runtime.http_client import parse_address  # rarely needed, and slow to import


def as_text(raw: Any) -> str:
    """Return a non-empty string."""
    if not isinstance(raw, str) or not raw:
        raise ValueError("must be a non-empty string in quotes")
    return raw


def as_endpoints(raw: Any) -> tuple[str, ...]:
    """Return at least one endpoint, from a list or a comma-separated string."""
    listed = [raw] if isinstance(raw, str) else raw
    if not isinstance(listed, list) or not all(isinstance(item, str) for item in listed):
        listed = []
    endpoints = split_endpoints(",".join(listed))
    if not endpoints:
        raise ValueError('must be a list of strings, like ["10.0.0.1:2379", "10.0.0.2:2379"]')
    return endpoints


def as_user(raw: Any) -> str:
    """Return an etcd user name, rejecting the NAME:PASSWORD form."""
    if ":" in as_text(raw):
        # Do not echo the value: the text after the colon may be a password.
        raise ValueError(
            "must not contain a password. Put the password in a file and set password_file"
        )
    return as_text(raw)


def as_duration(raw: Any) -> float:
    """Return a duration in seconds."""
    if isinstance(raw, str):
        return parse_duration(raw)
    if isinstance(raw, (int, float)) and not isinstance(raw, bool) and raw >= 0:
        raise ValueError(f'has no unit; write "{raw}s" for seconds, "{raw}m" for minutes')
    raise ValueError('must be a duration in quotes, like "90s", "5m" or "1h30m"')


def as_duration_or_zero(raw: Any) -> float:
    """Return a duration in seconds. Zero needs no unit."""
    return 0.0 if raw == 0 and raw is not False else as_duration(raw)


def as_limit(raw: Any) -> float:
    """Return a limit in seconds. Reject 0: users mean "no limit", but it would flag every lock."""
    if raw == 0 or not (seconds := as_duration(raw)):
        raise ValueError("must be greater than zero. For no limit, leave the key out")
    return seconds


def as_duration_or_off(raw: Any) -> float:
    """Return a positive duration in seconds, or infinity for "off"."""
    if raw is False or (isinstance(raw, str) and raw.strip().lower() == "off"):
        return math.inf
    with contextlib.suppress(ValueError):
        return as_limit(raw)
    raise ValueError('must be a duration greater than zero, like "1h", or "off"')


def as_bool(raw: Any) -> bool:
    """Return a boolean. A quoted value is parsed the way etcdctl parses its variables."""
    try:
        return parse_bool(str(raw))
    except ValueError:
        raise ValueError("must be true or false, without quotes") from None


def as_count(raw: Any) -> int:
    """Return a positive integer, which may be quoted."""
    raw = int(raw) if isinstance(raw, str) and raw.isdecimal() else raw
    if not isinstance(raw, int) or isinstance(raw, bool) or raw < 1:
        raise ValueError("must be a positive integer")
    return raw


def as_one_of[E: enum.Enum](members: Iterable[E], raw: Any) -> E:
    """Return the enum member with this value, ignoring case and accepting _ or spaces for -."""
    by_value = {member.value: member for member in members}
    name = re.sub(r"[\s_]+", "-", str(raw).strip().lower())
    if name not in by_value:
        raise ValueError(f"must be one of {', '.join(by_value)}")
    return by_value[name]


def as_date(raw: Any) -> date:
    """Return a date without a time, which may be quoted."""
    if isinstance(raw, str):
        with contextlib.suppress(ValueError):
            return date.fromisoformat(raw.strip())
    if isinstance(raw, date) and not isinstance(raw, datetime):
        return raw
    day = raw.date() if isinstance(raw, datetime) else "YYYY-MM-DD"
    raise ValueError(f"must be a date without quotes, like {day}")


def as_prefix(raw: Any) -> bytes:
    """Return a name or a prefix as bytes."""
    if isinstance(raw, str):
        return raw.encode()
    raise ValueError('must be a string in quotes, like "/my-lock/"')


def as_url(raw: Any) -> str:
    """Return an http or https URL. The error never echoes it, since it may contain secrets."""
    try:
        parse_address(as_text(raw), "progress_url")
    except ConfigError:
        raise ValueError(
            'must be a URL, like "http://orders-7f:8080/progress". In a password, write %40 for @'
            " and %2F for /"
        ) from None
    return str(raw)


def as_prefix_hex(raw: Any) -> bytes:
    """Return a prefix that is written in hexadecimal."""
    try:
        return bytes.fromhex(as_text(raw))
    except ValueError as error:
        raise ValueError('must be pairs of hex digits, like "2f6d79"') from error
