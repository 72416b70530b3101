"""How a command chooses its history file."""

from __future__ import annotations

from pathlib import Path

import pytest

from lockdoctor.errors import ConfigError
from lockdoctor.history.sqlite_store import history_path
from lockdoctor.options.run import HistoryFlags


def test_flag_overrides_environment_overrides_default() -> None:
    variable = {"LOCKDOCTOR_HISTORY": "of-variable", "XDG_STATE_HOME": "/state"}
    flag = HistoryFlags(history=Path("of-flag"))

    assert history_path(flag, variable) == Path("of-flag")
    assert history_path(HistoryFlags(), variable) == Path("of-variable")
    assert history_path(HistoryFlags(), {"XDG_STATE_HOME": "/state"}) == Path(
        "/state/lockdoctor/history.sqlite3"
    )


def test_no_history_overrides_environment_and_conflicts_with_flag() -> None:
    variable = {"LOCKDOCTOR_HISTORY": "of-variable"}

    assert history_path(HistoryFlags(no_history=True), variable) is None
    with pytest.raises(ConfigError, match="exclude"):
        history_path(HistoryFlags(history=Path("x"), no_history=True), variable)
