"""No verdict is more confident than the kind of its key."""

from __future__ import annotations

import pytest

from lockdoctor.locks.locks import Basis, Kind, KnownKind
from lockdoctor.model.verdict import Confidence


@pytest.mark.parametrize("basis", Basis)
@pytest.mark.parametrize("confidence", Confidence)
def test_no_verdict_is_more_confident_than_its_kind(basis: Basis, confidence: Confidence) -> None:
    """Stated and proven kinds limit nothing; what is said of unknown keys is not on the kind."""
    found = confidence.capped(KnownKind(Kind.LOCK, basis))
    order = list(Confidence)

    assert order.index(found) >= order.index(confidence)
    if basis is Basis.LIKELY:
        assert found is not Confidence.PROVEN
        assert not KnownKind(Kind.LOCK, basis).may_be_planned
    else:
        assert found is confidence
