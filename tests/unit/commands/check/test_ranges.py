"""The range syntax of Nagios plugins."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.commands.check.ranges import convert_range_to_seconds, parse_range

NUMBERS = st.integers(-1000, 1000) | st.decimals(-1000, 1000, places=2)


@pytest.mark.parametrize(
    ("text", "alarming", "fine"),
    [
        ("10", (-0.1, 10.1, 11), (0, 5, 10)),
        ("0", (1, -1), (0,)),
        (":10", (-1, 11), (0, 10)),
        ("10:", (-5, 0, 9.9), (10, 1e9)),
        ("~:10", (10.1, 1e9), (-1e9, 0, 10)),
        ("10:20", (9.9, 20.1), (10, 15, 20)),
        ("@10:20", (10, 15, 20), (9.9, 20.1)),
        ("@0", (0,), (-1, 1)),
        ("-5:-1.5", (-6, -1, 0), (-5, -2, -1.5)),
        ("~:", (), (-1e9, 0, 1e9)),
        (".5:1.", (0.4, 1.1), (0.5, 1)),
    ],
)
def test_each_range_form_alarms_as_in_plugin_guidelines(
    text: str, alarming: tuple[float, ...], fine: tuple[float, ...]
) -> None:
    parsed = parse_range(text)

    assert [value for value in alarming if not parsed.should_alert(value)] == []
    assert [value for value in fine if parsed.should_alert(value)] == []
    assert parsed.text == text


@pytest.mark.parametrize(
    "text",
    ["", ":", "@", "@:", "ten", "10:x", "~", "~10", "1:2:3", "1e3", "inf", "nan", "10 ", "+1", "٣"],
)
def test_invalid_range_error_quotes_input_and_gives_examples(text: str) -> None:
    with pytest.raises(ValueError, match="is not a range; write 10, 10:") as error:
        parse_range(text)

    assert repr(text) in str(error.value)


def test_reversed_bounds_are_rejected() -> None:
    """Such a range would always alarm."""
    with pytest.raises(ValueError, match="'20:10' ends before it begins"):
        parse_range("20:10")


@given(NUMBERS, NUMBERS, NUMBERS)
def test_at_sign_inverts_range(one: float, other: float, value: float) -> None:
    text = f"{min(one, other)}:{max(one, other)}"

    assert parse_range(text).should_alert(float(value)) is not parse_range(f"@{text}").should_alert(
        float(value)
    )


@given(st.integers(0, 1000), st.floats(allow_nan=False, allow_infinity=False))
def test_omitted_lower_bound_is_zero(end: int, value: float) -> None:
    answers = {parse_range(text).should_alert(value) for text in (f"{end}", f"0:{end}", f":{end}")}

    assert answers == {not 0 <= value <= end}


@given(st.text(max_size=12))
def test_any_text_yields_ordered_range_or_one_line_error(text: str) -> None:
    try:
        parsed = parse_range(text)
    except ValueError as error:
        assert "\n" not in str(error)  # noqa: PT017  # most texts are refused, some are not
    else:
        assert parsed.low <= parsed.high
        assert not math.isnan(parsed.low)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("10m", "600"),
        ("~:1h30m", "~:5400"),
        ("@5 min:2 hours", "@300:7200"),
        ("1.5s:", "1.5:"),
        ("14d", "1209600"),
        ("600", "600"),
        ("~:", "~:"),
    ],
)
def test_durations_are_converted_to_seconds(text: str, seconds: str) -> None:
    assert convert_range_to_seconds(text) == seconds


def test_invalid_duration_is_quoted_in_error() -> None:
    with pytest.raises(ValueError, match="'5x' is not a duration"):
        convert_range_to_seconds("5x:10m")
