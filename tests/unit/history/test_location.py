"""How a command chooses its history file."""

from __future__ import annotations

from pathlib import Path

import pytest

from lockdoctor.errors import ConfigError
from lockdoctor.history.location import resolve_scan_history
from lockdoctor.options.run import HistoryFlags


def test_flag_overrides_environment_overrides_default() -> None:
    variable = {"LOCKDOCTOR_HISTORY": "of-variable", "XDG_STATE_HOME": "/state"}
    flag = HistoryFlags(history=Path("of-flag"))

    assert resolve_scan_history(flag, variable) == Path("of-flag")
    assert resolve_scan_history(HistoryFlags(), variable) == Path("of-variable")
    assert resolve_scan_history(HistoryFlags(), {"XDG_STATE_HOME": "/state"}) == Path(
        "/state/lockdoctor/history.sqlite3"
    )


def test_no_history_overrides_environment_and_conflicts_with_flag() -> None:
    variable = {"LOCKDOCTOR_HISTORY": "of-variable"}

    assert resolve_scan_history(HistoryFlags(no_history=True), variable) is None
    with pytest.raises(ConfigError, match="exclude"):
        resolve_scan_history(HistoryFlags(history=Path("x"), no_history=True), variable)
