"""Parsing and formatting of durations."""

import pytest

from lockdoctor.core.locks.durations import format_duration, parse_duration


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.0, "0"),
        (0.25, "250ms"),
        (90.0, "90s"),
        (120.0, "2m"),
        (5400.0, "90m"),
        (7200.0, "2h"),
        (172800.0, "2d"),
    ],
)
def test_format_uses_largest_exact_unit_and_round_trips(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text
    assert parse_duration(text) == seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("0", 0),
        ("0s", 0),
        ("90s", 90),
        ("5m", 300),
        ("1h30m", 5400),
        ("2d", 172_800),
        ("500ms", 0.5),
        ("1.5h", 5400),
        (".5s", 0.5),
        ("1m0.5s", 60.5),
        ("250us", 0.00025),
        ("250µs", 0.00025),
        ("3ns", 3e-9),
        *(("5 min", 300), ("5min", 300), ("5 Minutes", 300), (" 5m ", 300), ('"5m"', 300)),
        *(
            ("2 hours", 7200),
            ("90 seconds", 90),
            ("2H", 7200),
            ("2w", 1_209_600),
            ("1 day", 86_400),
        ),
        *(("1,5h", 5400), ("0,500s", 0.5), ("1h 30m", 5400), ("1 hour and 30 minutes", 5400)),
        *(("1 h, 30 min", 5400), ("5\u00a0min", 300), ("250\u03bcs", 0.00025)),
    ],
)
def test_go_syntax_and_unambiguous_variants_are_parsed(text: str, seconds: float) -> None:
    assert parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("5", "'5' has no unit; write 5s for seconds, 5m for minutes"),
        ("1.5", "'1.5' has no unit; write 1.5s for seconds, 1.5m for minutes"),
        ("-5s", "'-5s' is negative; write a duration like 90s"),
        ("", "'' is not a duration; write 90s, 5m, 1h30m or 2d"),
        ("300", "'300' has no unit; write 300s for seconds, 300m for minutes"),
        ("5M", "'5M' has the unit M; write 5m for minutes"),
        ("1,500ms", "'1,500ms' has a comma; write 1500ms or 1.500ms"),
        ("5 months", "'5 months' is not a duration; write 90s, 5m, 1h30m or 2d"),
        ("5m or so", "'5m or so' is not a duration; write 90s, 5m, 1h30m or 2d"),
        ("1h30", "'1h30' is not a duration; write 1h30m"),
        ("٣s", "'٣s' is not a duration; write 90s, 5m, 1h30m or 2d"),
        ("s", "'s' is not a duration; write 90s, 5m, 1h30m or 2d"),
        ("9" * 400 + "s", "'99999999999999999999...' is too long; write a shorter duration"),
    ],
)
def test_invalid_duration_error_gives_fix(text: str, complaint: str) -> None:
    with pytest.raises(ValueError, match=r".") as raised:
        parse_duration(text)

    assert str(raised.value) == complaint
