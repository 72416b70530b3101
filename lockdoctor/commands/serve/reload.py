"""Reload the server's configuration on request, or when one of its files changes."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from msgspec import Struct

from lockdoctor.commands.serve.monitors import ClusterSource
from lockdoctor.commands.serve.web_config import WebConfig, require_same_protection

logger = logging.getLogger(__name__)

FILE_POLL_INTERVAL_S = 5.0
"""How often the config files are checked for changes."""


class ServerSetup(Struct, frozen=True, kw_only=True):
    """The server's configuration: everything that a reload can change."""

    sources: Mapping[str, ClusterSource]
    """The clusters to scan, by name. There is at least one."""
    web: WebConfig
    web_file: Path | None = None
    """The path of --web-config."""
    files: tuple[Path, ...] = ()
    """Every file that the setup was read from. A change to any of them triggers a reload."""


class Reloader:
    """Reloads the setup on request or when its files change, and keeps the old one on errors."""

    def __init__(self, first: ServerSetup, load: Callable[[], ServerSetup]) -> None:
        """
        Create a reloader.

        Args:
            first: The setup that is in effect.
            load: Reads the setup again. If it raises LockdoctorError, the current one stays.
        """
        self._load = load
        self.setup = first
        self._known_file_states = _file_states(self.setup.files)
        self._requested = asyncio.Event()

    def request(self) -> None:
        """Request a reload, even if no file has changed."""
        self._requested.set()

    async def wait_for_reload(self) -> ServerSetup:
        """
        Wait for a request or a file change, and return the new setup.

        Raises:
            LockdoctorError: The new setup is invalid, so the current one stays.
        """
        while True:
            try:
                await asyncio.wait_for(self._requested.wait(), FILE_POLL_INTERVAL_S)
                break
            except TimeoutError:
                if _file_states(self.setup.files) != self._known_file_states:
                    break
        self._requested.clear()
        # Record the file states before loading: a change during the load then triggers another
        # reload, and an invalid file is not retried until it changes again.
        self._known_file_states, before = _file_states(self.setup.files), self.setup
        loaded = await asyncio.to_thread(self._load)
        if loaded.web_file:
            require_same_protection(before.web, loaded.web, loaded.web_file)
        self.setup = loaded
        if self.setup.files != before.files:
            self._known_file_states = _file_states(self.setup.files)
        logger.info("Config reloaded.")
        return self.setup


def _file_states(files: Iterable[Path]) -> list[tuple[int, ...] | None]:
    """Return a value per file that changes when the file is modified or replaced."""
    return [_file_state(file) for file in files]


def _file_state(file: Path) -> tuple[int, ...] | None:
    try:
        stat = file.stat()
    except OSError:
        return None
    return stat.st_mtime_ns, stat.st_ino, stat.st_size
