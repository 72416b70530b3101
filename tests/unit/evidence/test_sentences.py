"""Every kind of evidence has its sentence; tests/golden/approved has their words."""

from __future__ import annotations

import pytest

from lockdoctor.evidence import Evidence
from tests.support.factories.evidence import EVIDENCE
from tests.support.factories.kinds import EVIDENCE_KINDS


def test_no_kind_of_evidence_lacks_an_example() -> None:
    """Each kind has an example whose sentence is approved."""
    assert {type(evidence) for evidence in EVIDENCE} == EVIDENCE_KINDS


@pytest.mark.parametrize("evidence", EVIDENCE)
def test_clauses_fit_into_a_headline(evidence: Evidence) -> None:
    """Where evidence has a short form, it is short and on one line."""
    short = evidence.clause()

    assert short is None or (short.isprintable() and len(short) < 50)
