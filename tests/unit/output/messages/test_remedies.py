"""What to do about a verdict: a sentence for each remedy."""

from __future__ import annotations

import pytest

from lockdoctor.locks.locks import LockId, Recipe
from lockdoctor.model.verdict import Advice, WatchLonger
from lockdoctor.output.messages.remedies import ADVICE, remedy_text


@pytest.mark.parametrize("advice", Advice)
def test_every_remedy_has_its_own_sentence(advice: Advice) -> None:
    """One that ends with a period, and that no other remedy has."""
    text = remedy_text(advice)

    assert text.endswith(".")
    assert list(ADVICE.values()).count(ADVICE[advice]) == 1
    assert "{" not in text


def test_a_leak_is_mended_in_the_words_of_its_client() -> None:
    """A Python lock has no NewSession; of an unknown client nothing is assumed."""
    python, go, other = (
        remedy_text(Advice.FREE_AND_FIX, LockId(b"/l/a", recipe))
        for recipe in (Recipe.PYTHON_ETCD3, Recipe.GO_MUTEX, Recipe("our-own"))
    )

    assert "`with`" in python
    assert "Unlock" in go
    assert not any(word in text for text in (python, other) for word in ("Unlock", "NewSession"))


def test_a_window_is_a_flag_to_copy() -> None:
    """In seconds, as the option takes it."""
    assert "--window 602s" in remedy_text(WatchLonger(602))
