"""Which history a command uses."""

from __future__ import annotations

from pathlib import Path

import pytest

from lockdoctor.errors import ConfigError
from lockdoctor.history.sqlite_store import history_path
from lockdoctor.options.run import HistoryFlags


def test_flag_beats_variable_beats_the_state_folder() -> None:
    """The history lies where it is said to, else in the XDG state folder."""
    variable = {"LOCKDOCTOR_HISTORY": "of-variable", "XDG_STATE_HOME": "/state"}
    flag = HistoryFlags(history=Path("of-flag"))

    assert history_path(flag, variable) == Path("of-flag")
    assert history_path(HistoryFlags(), variable) == Path("of-variable")
    assert history_path(HistoryFlags(), {"XDG_STATE_HOME": "/state"}) == Path(
        "/state/lockdoctor/history.sqlite3"
    )


def test_no_history_beats_the_variable_and_contradicts_the_flag() -> None:
    """--no-history is meant; beside --history nobody knows what is."""
    variable = {"LOCKDOCTOR_HISTORY": "of-variable"}

    assert history_path(HistoryFlags(no_history=True), variable) is None
    with pytest.raises(ConfigError, match="exclude"):
        history_path(HistoryFlags(history=Path("x"), no_history=True), variable)
