"""Find the history that a command should use, from flags, environment and config file."""

import contextlib
import os
import pwd
from collections.abc import Mapping
from pathlib import Path

from lockdoctor.config.file import Config, find_config, read_history_setting
from lockdoctor.errors import ConfigError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.files.safe_writes import can_write_in, require_writable
from lockdoctor.history.database.paths import (
    HISTORY,
    OPEN_LOCK,
    default_path,
    is_open,
    resolve_place,
)
from lockdoctor.options.run import HistoryFlags


def resolve_history_place(
    named: HistoryLocation | None, environ: Mapping[str, str], config: Config | Path | None = None
) -> HistoryLocation:
    """
    Return the history's file or database address.

    The first of these wins: --history (`named`), LOCKDOCTOR_HISTORY, lockdoctor.toml, the XDG state
    directory.

    Args:
        config: The config, if it has been read. Otherwise only this setting is read from its file,
            so that a mistake elsewhere in the file does not hide the history.
    """
    if named is None and not environ.get("LOCKDOCTOR_HISTORY"):
        if isinstance(config, Config):
            named = config.history
        else:
            named = read_history_setting(find_config(config, environ))
        if isinstance(named, Path) and _is_out_of_reach(named):
            named = None
    return resolve_place(named, environ)


def _is_out_of_reach(path: Path) -> bool:
    """
    Return whether a path is some account's default history, and this account cannot use it.

    `init` names the cron user's history in the config, so that root finds it. A colleague or
    another host with that config has no access to it, and keeps a history of their own.
    """
    return is_in_home(path) and not can_write_in(path.parent)


def is_in_home(path: Path) -> bool:
    """Return whether a path is some account's default history."""
    return path.match(".local/state/lockdoctor/history.sqlite3")


def find_unusual_history(
    history: HistoryLocation | None, configured: HistoryLocation | None
) -> HistoryLocation | None:
    """
    Return this run's history, unless a command without this environment would find it by itself.

    Args:
        configured: The history in the config file that the command names.
    """
    history = history.absolute() if isinstance(history, Path) else history
    found = configured
    if found is None:
        try:
            found = default_path({"HOME": pwd.getpwuid(os.getuid()).pw_dir})
        except KeyError:  # a container's user may have no account
            return history
    is_same = str(history) == str(found.absolute() if isinstance(found, Path) else found)
    return None if is_same else history


def resolve_scan_history(
    flags: HistoryFlags, environ: Mapping[str, str], config: Config | Path | None = None
) -> HistoryLocation | None:
    """
    Return the history that a scan should use, or None with --no-history.

    A file that is ours but cannot be opened is not an error here, so that the scan still runs.

    Raises:
        ConfigError: Both --history and --no-history were given.
        FileRefusedError: The file is not a lockdoctor history, or its directory is missing.
    """
    if flags.no_history:
        if flags.history:
            raise ConfigError("--history and --no-history exclude each other. Give one of them.")
        return None
    place = resolve_history_place(flags.history, environ, config)
    if isinstance(place, Path):
        with OPEN_LOCK, contextlib.suppress(OSError):
            # The check opens and closes the file, which would drop SQLite's locks on it.
            if not is_open(place):
                require_writable(place, HISTORY, environ)
    return place
