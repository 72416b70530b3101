"""The remedy text shown with a verdict."""

import pytest

from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.model.verdict import Advice, WatchLonger
from lockdoctor.output.messages.remedies import remedy_text


@pytest.mark.parametrize("advice", Advice)
def test_every_remedy_is_a_complete_sentence(advice: Advice) -> None:
    text = remedy_text(advice)

    assert text.endswith(".")
    assert "{" not in text


def test_leak_remedy_is_specific_to_the_client_library() -> None:
    python, go, other = (
        remedy_text(Advice.FREE_AND_FIX, LockId(b"/l/a", recipe))
        for recipe in (Recipe.PYTHON_ETCD3, Recipe.GO_MUTEX, Recipe("our-own"))
    )

    assert "`with`" in python
    assert "Unlock" in go
    assert not any(word in text for text in (python, other) for word in ("Unlock", "NewSession"))


def test_watch_longer_remedy_gives_the_window_flag() -> None:
    assert "--window 602s" in remedy_text(WatchLonger(602))
