"""Reads the configuration again when a file of it changes, or on request."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from msgspec import Struct

from lockdoctor.errors import LockdoctorError
from lockdoctor.serve.engines import Source
from lockdoctor.serve.web_config import WebConfig
from lockdoctor.wording import safe

logger = logging.getLogger(__name__)

INTERVAL_S = 5.0
"""Seconds between two looks at the files."""


class Setup(Struct, frozen=True, kw_only=True):
    """Everything that a reload can change."""

    sources: Mapping[str, Source]
    """The clusters by name; at least one."""
    web: WebConfig
    files: tuple[Path, ...] = ()
    """The files that it was read from."""


class Reloader:
    """Loads the setup; a setup that is invalid changes nothing."""

    def __init__(self, first: Setup, load: Callable[[], Setup]) -> None:
        """
        Start with a setup.

        Args:
            first: The present setup.
            load: Reads it again; a LockdoctorError keeps the present one.
        """
        self._load = load
        self.setup = first
        self._seen = _marks(self.setup.files)
        self._requested = asyncio.Event()

    def request(self) -> None:
        """Request a reload, also of unchanged files."""
        self._requested.set()

    async def wait_reload(self) -> Setup | None:
        """Wait for the next reload; return None if it is invalid, and changes nothing."""
        while True:
            try:
                await asyncio.wait_for(self._requested.wait(), INTERVAL_S)
                break
            except asyncio.TimeoutError:
                if _marks(self.setup.files) != self._seen:
                    break
        self._requested.clear()
        self._seen, before = _marks(self.setup.files), self.setup
        try:
            self.setup = await asyncio.to_thread(self._load)
        except LockdoctorError as error:
            logger.warning("Not reloaded, the earlier settings stay: %s", safe(str(error)))
            return None
        if self.setup.files != before.files:
            self._seen = _marks(self.setup.files)
        logger.info("The configuration was reloaded.")
        return self.setup


def _marks(files: Iterable[Path]) -> list[tuple[int, ...] | None]:
    """Return what differs where a file has changed, or another one has its name."""
    return [_mark(file) for file in files]


def _mark(file: Path) -> tuple[int, ...] | None:
    try:
        found = file.stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_ino, found.st_size
