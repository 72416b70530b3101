"""The sources behind --pprof and --pprof-file, which read goroutine dumps of Go processes."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import Sequence
from functools import partial
from http import HTTPStatus
from itertools import chain, repeat
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct

from lockdoctor.core.evidence.coverage import CoverageGap, ProcessPart
from lockdoctor.core.evidence.process_data import GoroutineCounts
from lockdoctor.core.interfaces import Clock
from lockdoctor.errors import ConfigError, ProcessReadError
from lockdoctor.files.inputs import GOROUTINE_DUMP, STDIN, read_bytes
from lockdoctor.processes.pprof.pprof_parser import MAX_BYTES, parse_dump
from lockdoctor.processes.session_creators import CreatorHistory
from lockdoctor.processes.source_types import ProcessData, ProcessSnapshot
from lockdoctor.runtime.http_client import Address, http_get, parse_address
from lockdoctor.runtime.thread import run_in_thread

TIMEOUT_S = 20.0
"""The time limit for fetching and parsing one process's dumps in one poll."""

MAX_DEBUG2_GOROUTINES = 20_000
"""Above this many goroutines, debug=2 is avoided: Go pauses the process while it writes them."""

GOROUTINE_PATH = "/debug/pprof/goroutine"

BETWEEN_S = (1.0, 2.0, 4.0, 8.0)
"""The pauses between dumps during the scan; the last one repeats."""

MAX_PAUSE_SHARE = 1 / 30
"""The largest fraction of the scan for which dumps may pause the process."""


class PprofTarget(Struct, frozen=True):
    """A process to read goroutine dumps from, as given to --pprof."""

    name: str
    address: Address
    is_exact: bool
    """Whether the user gave the full goroutine URL, which is then requested unchanged."""


def parse_target(text: str) -> PprofTarget:
    """
    Parse a --pprof value: URL or NAME=URL, for a process or for its goroutine endpoint.

    Raises:
        ConfigError: The value is not a pprof URL.
    """
    name, equals, url = text.partition("=")
    # An = can also be part of the URL, as in ?debug=2. A name has no URL punctuation.
    is_named = bool(equals) and not set(name) & set(":/?@[") and bool(name.strip())
    address = parse_address(url if is_named else text, "--pprof")
    parts = urlsplit(address.url)
    path = parts.path.rstrip("/")
    if path.endswith("/goroutine"):
        return PprofTarget(name if is_named else parts.netloc, address, is_exact=True)
    if path.endswith("/debug/pprof"):
        address = address.without_suffix(path="/debug/pprof")
    elif path or parts.query:
        raise ConfigError(
            f"--pprof {address.display_url} is not a pprof URL. Use HOST:PORT,"
            f" or a URL ending in {GOROUTINE_PATH}."
        )
    return PprofTarget(name if is_named else parts.netloc, address, is_exact=False)


class PprofProcesses:
    """A ProcessSource for live processes that serve net/http/pprof."""

    name = "processes"

    def __init__(
        self, targets: Sequence[PprofTarget], context: ssl.SSLContext | None, clock: Clock
    ) -> None:
        """Store the targets. Nothing is requested before `poll`."""
        self._targets = targets
        self._context = context
        self._clock = clock
        self._sightings = {target.name: CreatorHistory() for target in targets}
        self._sampling_tasks: list[asyncio.Future[None]] = []

    async def poll(self, *, is_last: bool) -> ProcessData:
        """Dump every process. Until the last poll, keep sampling them in the background."""
        for task in self._sampling_tasks:
            task.cancel()
        results = await asyncio.gather(*map(self._poll_target, self._targets))
        if not is_last:
            self._sampling_tasks = [
                asyncio.ensure_future(self._sample_creators(target)) for target in self._targets
            ]
        return _to_process_data(results)

    async def _poll_target(self, target: PprofTarget) -> ProcessSnapshot | CoverageGap:
        try:
            counts = await self._dump_process(target)
        except ProcessReadError as error:
            return _unreachable_gap(target, error)
        return ProcessSnapshot(
            name=target.name,
            source=target.address.display_url,
            seen_at=self._clock.now(),
            counts=counts,
            creator_history=self._sightings[target.name],
        )

    async def _sample_creators(self, target: PprofTarget) -> None:
        """Take repeated dumps, since the stack that created a session vanishes when it exits."""
        pauses = chain(BETWEEN_S, repeat(BETWEEN_S[-1]))
        took_s = 0.0
        with contextlib.suppress(ProcessReadError):
            # Sample only if an earlier dump identified a session's creator.
            while self._sightings[target.name].dump_count:
                await asyncio.sleep(max(next(pauses), took_s / MAX_PAUSE_SHARE))
                started_at = time.monotonic()
                counts = await self._fetch_dump(target, started_at + TIMEOUT_S)
                if counts.goroutines > MAX_DEBUG2_GOROUTINES:
                    break
                took_s = time.monotonic() - started_at

    async def _dump_process(self, target: PprofTarget) -> GoroutineCounts:
        """Fetch the cheap debug=1 dump, then debug=2 if it is both useful and safe to take."""
        until = time.monotonic() + TIMEOUT_S
        if target.is_exact:
            return await self._fetch_dump(target, until)
        counts = await self._fetch_dump(target, until, debug=1)
        if counts.goroutines > MAX_DEBUG2_GOROUTINES or not counts.keepalives:
            return counts
        try:
            detailed = await self._fetch_dump(target, until)
        except ProcessReadError:
            return counts  # the counts are valid without it
        return detailed if detailed.is_whole else counts

    async def _fetch_dump(
        self, target: PprofTarget, until: float, debug: int = 2
    ) -> GoroutineCounts:
        """Fetch a dump, or the user's exact URL. With debug=2, record the sessions' creators."""
        started_at = time.monotonic()
        address = (
            target.address
            if target.is_exact
            else target.address.join_path(f"{GOROUTINE_PATH}?debug={debug}")
        )
        raw = await http_get(address, self._context, until=until, max_bytes=MAX_BYTES)
        took_s = time.monotonic() - started_at
        counts = await _parse_in_thread(raw, until, is_saved=False)
        if debug > 1 and counts.creators:
            self._sightings[target.name].add(counts, took_s)
        return counts


class SavedDumps:
    """A ProcessSource for goroutine dumps that were saved to files."""

    name = "saved profiles"

    def __init__(self, files: Sequence[Path]) -> None:
        """Read the files now, so that a bad path fails early. `poll` parses them."""
        self._saved = [(file, read_bytes(file, GOROUTINE_DUMP)) for file in files]

    async def poll(self, *, is_last: bool) -> ProcessData:
        """Parse the dumps on the last poll. Earlier polls return nothing."""
        if not is_last:
            return ProcessData()
        results = [await _parse_saved_dump(file, raw) for file, raw in self._saved]
        return _to_process_data(results)


def _to_process_data(results: Sequence[ProcessSnapshot | CoverageGap]) -> ProcessData:
    return ProcessData(
        processes=tuple(result for result in results if isinstance(result, ProcessSnapshot)),
        coverage_gaps=tuple(result for result in results if isinstance(result, CoverageGap)),
    )


async def _parse_saved_dump(file: Path, raw: bytes) -> ProcessSnapshot | CoverageGap:
    name = "stdin" if str(file) == STDIN else file.name
    try:
        counts = await _parse_in_thread(raw, time.monotonic() + TIMEOUT_S, is_saved=True)
    except ProcessReadError as error:
        return CoverageGap(what=ProcessPart(name), count=None, why=str(error))
    return ProcessSnapshot(name=name, source=str(file), seen_at=None, counts=counts)


async def _parse_in_thread(raw: bytes, until: float, *, is_saved: bool) -> GoroutineCounts:
    return await run_in_thread(
        partial(parse_dump, raw, is_saved=is_saved),
        until=until,
        timeout_message="the dump was not parsed",
    )


def _unreachable_gap(target: PprofTarget, error: ProcessReadError) -> CoverageGap:
    why = str(error)
    if error.http_status == HTTPStatus.NOT_FOUND:
        why = "no pprof endpoint (404). If no port has one, import net/http/pprof, or use --pid"
    # If the name is the whole address, leave the URL out, so that ports can share a reason.
    if (url := target.address.display_url).removeprefix("http://") != target.name:
        why = f"{url}: {why}"
    return CoverageGap(what=ProcessPart(target.name), count=None, why=why)
