"""Every kind of evidence has an example. Their text is approved in tests/golden/approved."""

import pytest

from lockdoctor.core.evidence.fact import Evidence
from tests.support.factories.evidence import EVIDENCE
from tests.support.factories.kinds import EVIDENCE_KINDS


def test_every_evidence_kind_has_an_example() -> None:
    assert {type(evidence) for evidence in EVIDENCE} == EVIDENCE_KINDS


@pytest.mark.parametrize("evidence", EVIDENCE)
def test_evidence_clause_is_one_short_line(evidence: Evidence) -> None:
    short = evidence.clause()

    assert short is None or (short.isprintable() and len(short) < 50)
