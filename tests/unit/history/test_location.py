"""How a command chooses its history file."""

import os
from pathlib import Path

import pytest

from lockdoctor.config.file import Config
from lockdoctor.core.model.notifications import AlertRecord
from lockdoctor.errors import ConfigError, FileRefusedError
from lockdoctor.history.location import resolve_scan_history
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.options.run import HistoryFlags
from lockdoctor.runtime.clock import SystemClock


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


@pytest.mark.parametrize("exists", [True, False], ids=["in reach", "another host"])
def test_default_history_of_another_account_is_used_only_if_it_is_in_reach(tmp_path, exists):
    theirs = tmp_path / "ops/.local/state/lockdoctor/history.sqlite3"
    if exists:
        theirs.parent.mkdir(parents=True)

    used = resolve_scan_history(
        HistoryFlags(), {"XDG_STATE_HOME": "/state"}, Config(history=theirs)
    )

    assert used == (theirs if exists else Path("/state/lockdoctor/history.sqlite3"))


def test_any_other_history_in_the_config_must_be_in_reach(tmp_path):
    with pytest.raises(FileRefusedError):
        resolve_scan_history(HistoryFlags(), {}, Config(history=tmp_path / "typo/history.sqlite3"))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create another user's file")
@pytest.mark.parametrize("is_damaged", [False, True], ids=["missing", "damaged"])
def test_root_leaves_only_files_that_the_owner_of_the_directory_can_write(tmp_path, is_damaged):
    cron_user, path = 54321, tmp_path / "history.sqlite3"
    os.chown(tmp_path, cron_user, cron_user)
    if is_damaged:
        open_history(path, SystemClock().read_anchor()).close()
        os.chown(path, cron_user, cron_user)
        os.truncate(path, 5000)

    with open_history(path, SystemClock().read_anchor()) as history:
        history.update_alert_record("scope", lambda _: AlertRecord())
        owners = {file.name: file.stat().st_uid for file in tmp_path.iterdir()}

    assert f"{path.name}-wal" in owners
    assert set(owners.values()) == {cron_user}
