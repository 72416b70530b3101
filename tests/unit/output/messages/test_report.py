"""Messages for notes and coverage gaps."""

from __future__ import annotations

from datetime import date

from lockdoctor.analysis.notes import AcceptanceWithoutEffect
from lockdoctor.evidence.coverage import PART_NAMES, REASON_TEXTS, CoverageGapReason, Part
from lockdoctor.locks.leases import NoSampleReason
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.output.messages.run_notes import note_text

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


def test_every_coverage_gap_part_and_reason_has_a_message() -> None:
    assert set(PART_NAMES) == set(Part)
    assert set(REASON_TEXTS) == {*CoverageGapReason, *NoSampleReason}
