"""Formatting of names, durations, counts and times, and escaping of unsafe characters."""

import re
import time

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace
from rich.cells import cell_len

from lockdoctor.core import formatting as values
from lockdoctor.core.formatting import (
    at_least,
    at_most,
    count,
    duration,
    lock_title,
    printable,
    safe,
    shorten_middle,
    times,
)
from lockdoctor.core.locks.durations import parse_duration
from tests.support.factories.report_examples import HOSTILE
from tests.support.factories.reports import a_key, a_lock

_ESCAPE = re.compile(
    rb"\\(?:(\\)|x([0-9a-f]{2})|u([0-9a-f]{4})|U([0-9a-f]{8})|([nrt]))",
)


def _unescape(text: str) -> bytes:
    def replace(match: re.Match[bytes]) -> bytes:
        backslash, byte, short, long, letter = match.groups()
        if backslash:
            return b"\\"
        if byte:
            return bytes([int(byte, 16)])
        if letter:
            return {b"n": b"\n", b"r": b"\r", b"t": b"\t"}[letter]
        return chr(int(short or long, 16)).encode()

    return _ESCAPE.sub(replace, text.encode())


@given(st.one_of(st.binary(), st.text().map(str.encode)))
@example(b"\x85\xc2\x85")
@example(b"\\n\n")
@example(b"   ")
@example("\U000e0041\U0001f512".encode())
def test_escaping_is_reversible(raw: bytes) -> None:
    assert _unescape(printable(raw)) == raw


@given(st.one_of(st.binary(), st.text().map(str.encode)))
@example("\U0001f3fb\u0903\u1160".encode())
def test_escaped_text_has_only_visible_characters(raw: bytes) -> None:
    text = printable(raw)

    assert text.isprintable()
    assert text == text.strip()
    assert all(cell_len(char) > 0 for char in text)


@pytest.mark.parametrize("raw", HOSTILE)
def test_hostile_names_are_escaped_reversibly(raw: bytes) -> None:
    assert printable(raw).isprintable()
    assert _unescape(printable(raw)) == raw


@pytest.mark.parametrize(
    ("raw", "text"),
    [
        (b"/my-lock/orders", "/my-lock/orders"),
        ("schön 日本語".encode(), "schön 日本語"),
        (b"[red]x[/red]", "[red]x[/red]"),
        (b"\x1b[31m\n", r"\x1b[31m\n"),
        ("a\u202eb".encode(), r"a\u202eb"),
        (b"\xff\\", r"\xff\\"),
        (b" x ", r"\x20x\x20"),
        (b" ", r"\x20"),
        (b"", ""),
    ],
)
def test_only_invisible_bytes_and_backslashes_are_escaped(raw: bytes, text: str) -> None:
    assert printable(raw) == text


def test_server_messages_are_escaped_but_keep_backslashes() -> None:
    assert safe("C:\\etcd \x1b[31m\nend\ud800") == r"C:\etcd \x1b[31m\nend\ud800"


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0, "0s"),
        (1.7, "1.7s"),
        (42.4, "42s"),
        (60, "60s"),
        (90, "90s"),
        (200, "3m20s"),
        (3599.6, "1h"),
        (12_000, "3h20m"),
        (86_400, "1d"),
        (187_200, "2d4h"),
        (35_596_800, "412d"),
        (9_000_000_000, "104167d"),
    ],
)
def test_durations_use_go_style_with_at_most_two_units(seconds: float, text: str) -> None:
    assert duration(seconds) == text


def test_lower_bounds_round_down_and_upper_bounds_up() -> None:
    assert [at_least(299.9), at_most(299.1)] == ["4m59s", "5m"]
    assert [at_least(59.99), at_most(59.01)] == ["59s", "60s"]
    assert [at_least(45.0), at_most(45.0)] == ["45s", "45s"]
    assert [at_least(-1.0), at_most(-1.0)] == ["0s", "0s"]


def test_a_lower_bound_is_rounded_down_and_marked() -> None:
    assert list(map(values.lower_bound, (0.27, 1.9, 41.9, 385.5))) == [
        "0.2s+",
        "1s+",
        "41s+",
        "6m25s+",
    ]


@given(st.integers(0, 3600))
def test_a_printed_duration_is_valid_input(seconds: int) -> None:
    assert parse_duration(duration(seconds)) == seconds


def test_counts_are_pluralized_and_grouped() -> None:
    assert [count(1, "lock"), count(0, "lock"), count(1234, "lock")] == [
        "1 lock",
        "0 locks",
        "1,234 locks",
    ]
    assert [times(1), times(2), times(3)] == ["once", "twice", "3 times"]


def test_long_names_are_shortened_in_the_middle() -> None:
    assert shorten_middle("abcdefghij", 10) == "abcdefghij"
    assert shorten_middle("abcdefghijk", 10) == "abcde…hijk"


def test_lock_with_empty_name_is_titled_by_its_key() -> None:
    assert lock_title(a_lock(b"", holder=a_key(b"/7f"))) == "/7f"
    assert lock_title(a_lock(b"/x")) == "/x"
    assert lock_title(replace(a_lock(b""), holder=None)) == "(empty name)"


def test_local_times_include_their_utc_offset(monkeypatch: pytest.MonkeyPatch) -> None:
    at = 1_700_000_000.0  # 22:13:20 UTC
    monkeypatch.setenv("TZ", "XYZ-05:30")
    time.tzset()
    try:
        with values.local_times():
            local = (
                values.format_datetime(at),
                values.format_time(at),
                values.format_past_time(at - 900, at),
                values.zone_label(),
            )
        assert local == ("2023-11-15 03:43 +05:30", "03:43:20 +05:30", "03:29 +05:30", "+05:30")
        assert values.format_datetime(at) == "2023-11-14 22:13 UTC"
    finally:
        monkeypatch.undo()
        time.tzset()
