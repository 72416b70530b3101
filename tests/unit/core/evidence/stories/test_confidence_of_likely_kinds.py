"""A verdict's confidence is capped by how certain the key's kind is."""

import pytest

from lockdoctor.core.locks.locks import Basis, Kind, KnownKind
from lockdoctor.core.model.verdict import Confidence


@pytest.mark.parametrize("basis", Basis)
@pytest.mark.parametrize("confidence", Confidence)
def test_confidence_is_capped_only_when_the_kind_is_likely(
    basis: Basis, confidence: Confidence
) -> None:
    capped = confidence.cap_by_kind(KnownKind(Kind.LOCK, basis))
    order = list(Confidence)

    assert order.index(capped) >= order.index(confidence)
    if basis in {Basis.LIKELY, Basis.NAME, Basis.SHORT_HOLDS}:
        assert capped is not Confidence.PROVEN
        assert not basis.is_certain
    else:
        assert capped is confidence
