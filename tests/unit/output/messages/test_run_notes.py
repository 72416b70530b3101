"""Messages for notes and coverage gaps."""

from datetime import date

import pytest

from lockdoctor.core.evidence.coverage import NO_SAMPLE_TEXTS
from lockdoctor.core.locks.leases import NoSampleReason
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.notes import AcceptanceWithoutEffect
from lockdoctor.output.messages.run_notes import note_text
from tests.support.factories.checks import a_check_result, a_duplicate, a_pile_up, a_suspect
from tests.support.output.screen import report_messages

UNUSED = AcceptanceWithoutEffect(
    "x.toml line 7", VerdictKind.LEAKED_LOCK, date(2026, 3, 31), has_expired=False
)
EXPIRED = AcceptanceWithoutEffect(
    "x.toml line 7", VerdictKind.LEAKED_LOCK, date(2026, 3, 31), has_expired=True, is_found=True
)


def test_unused_or_expired_acceptance_note_gives_location_and_date() -> None:
    for note in (UNUSED, EXPIRED):
        assert note_text(note).startswith("x.toml line 7: ")
        assert "2026-03-31" in note_text(note)
    assert note_text(UNUSED) != note_text(EXPIRED)


def test_every_reason_for_a_missing_sample_has_a_message() -> None:
    assert set(NO_SAMPLE_TEXTS) == set(NoSampleReason)


@pytest.mark.parametrize(("verdict", "has_note"), [(a_duplicate(), True), (a_pile_up(), False)])
def test_only_a_pile_up_replaces_the_note_on_young_suspects(verdict, has_note):
    report = a_check_result(a_suspect(), group_verdicts=(verdict,)).report

    notes = [message.text for message in report_messages(report) if message.label == "NOTE"]

    assert any("/my-lock/ is suspect" in note for note in notes) is has_note
