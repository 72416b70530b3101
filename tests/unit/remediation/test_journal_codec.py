"""Encoding and decoding journal lines."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.remediation.journal_codec import (
    LINE_MARKER,
    VERSION,
    UnreadableLine,
    decode_journal_line,
    encode_journal_line,
)
from lockdoctor.remediation.plan.journal_entry import (
    Intent,
    Line,
)
from tests.support.factories.journal import LINES
from tests.support.factories.reports import an_intent, an_outcome


@given(LINES)
def test_line_round_trips(line: Line) -> None:
    assert decode_journal_line(encode_journal_line(line)) == line


@given(LINES)
def test_encoded_line_is_one_line_of_printable_ascii(line: Line) -> None:
    raw = encode_journal_line(line)

    assert raw.startswith(LINE_MARKER)
    assert raw.endswith(b"}\n")
    assert all(0x20 <= byte < 0x7F for byte in raw[:-1])


@given(LINES, st.data())
def test_truncated_line_decodes_as_damaged(line: Line, data: st.DataObject) -> None:
    whole = encode_journal_line(line).rstrip(b"\n")

    assert (
        decode_journal_line(whole[: data.draw(st.integers(0, len(whole) - 1))])
        is UnreadableLine.DAMAGED
    )


@given(st.binary(max_size=50) | st.from_regex(rb'\{"lockdoctor_journal":.*', fullmatch=True))
def test_arbitrary_bytes_decode_as_damaged(raw: bytes) -> None:
    assert decode_journal_line(raw) is UnreadableLine.DAMAGED


@pytest.mark.parametrize(
    "change",
    [
        {"lockdoctor_journal": VERSION + 1},
        {"line": "remark"},
        {"action": "transfer"},
        {"lockdoctor_journal": VERSION + 1, "who": "laid out otherwise"},
    ],
)
def test_line_from_a_newer_version_is_recognized(change: dict[str, object]) -> None:
    content = json.loads(encode_journal_line(an_intent())) | change

    assert decode_journal_line(json.dumps(content).encode()) is UnreadableLine.NEWER


def test_unknown_fields_are_ignored() -> None:
    content = json.loads(encode_journal_line(an_outcome())) | {"colour": "blue"}

    assert decode_journal_line(json.dumps(content).encode()) == an_outcome()


@pytest.mark.parametrize("field", json.loads(encode_journal_line(an_intent())))
@pytest.mark.parametrize("wrong", [None, [], {}, -1.5, "x"])
def test_field_of_wrong_type_does_not_raise(field: str, wrong: object) -> None:
    content = json.loads(encode_journal_line(an_intent())) | {field: wrong}

    assert isinstance(decode_journal_line(json.dumps(content).encode()), (Intent, UnreadableLine))
