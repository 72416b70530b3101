"""The server of `lockdoctor serve` with hand-made pictures, and requests to it."""

from __future__ import annotations

import asyncio
import threading
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple, final

from lockdoctor.analysis.live_events import LiveState, LockEvent, ScanHealth
from lockdoctor.analysis.report import Report
from lockdoctor.interfaces import StopRequest
from lockdoctor.model.history_rows import FleetCluster, Stored
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.serve.monitors import Audience, Reloader, Setup, Source
from lockdoctor.serve.public_url import parse_public_url
from lockdoctor.serve.runner import listen, serve
from lockdoctor.serve.web_config import WebConfig, read_web_config
from tests.support.factories.reports import NOON

TIMEOUT_S = 100.0


class Answer(NamedTuple):
    """An HTTP answer."""

    status: int
    text: str
    headers: dict[str, str]


@final
class RunningSite:
    """A server on a free port, whose engines show what the test gives them."""

    def __init__(
        self,
        clusters: Iterable[str] = ("prod",),
        web: WebConfig | None = None,
        public_urls: Iterable[str] = (),
        web_file: Path | None = None,
    ) -> None:
        self._web_file = web_file
        self._web = web or WebConfig()
        self._urls = tuple(map(parse_public_url, public_urls))
        self._loop = asyncio.new_event_loop()
        self._pictures: dict[str, asyncio.Queue[tuple[LiveState, threading.Event]]] = {
            name: asyncio.Queue() for name in clusters
        }
        self._stop = StopRequest()
        self.audience = Audience()
        self.stored: Stored | None = None
        """What the history has on any lock."""
        self.stored_fleet: Sequence[FleetCluster] | None = None
        """The clusters of the history."""
        self._listener = listen("127.0.0.1:0")
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> RunningSite:
        """Start the server."""
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """End it as a signal does."""
        self.stop()

    def stop(self) -> None:
        """End the server, and wait for its end."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._stop.request, "SIGTERM")
        self._thread.join(TIMEOUT_S)
        assert not self._thread.is_alive()

    def reload(self) -> None:
        """Request a reload, as SIGHUP does."""
        self._loop.call_soon_threadsafe(self._reloader.request)

    def show(
        self,
        report: Report | None,
        *events: LockEvent,
        cluster: str = "prod",
        **health: object,
    ) -> None:
        """Have the engine of a cluster yield a picture, and wait until the server has it."""
        known = {"last_success_at": NOON, **health}
        live_state = LiveState(
            number=1,
            at=NOON,
            report=report,
            events=events,
            health=ScanHealth(**known),  # type: ignore[arg-type]  # of any field
        )
        is_taken = threading.Event()
        self._loop.call_soon_threadsafe(self._pictures[cluster].put_nowait, (live_state, is_taken))
        assert is_taken.wait(TIMEOUT_S)

    def get(self, path: str, method: str = "GET", **headers: str) -> Answer:
        """Return the answer to one request."""
        request = urllib.request.Request(self.url + path, method=method, headers=headers)  # noqa: S310  # our own server
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_S) as got:  # noqa: S310  # as above
                return Answer(got.status, got.read().decode(), dict(got.headers))
        except urllib.error.HTTPError as refused:
            with refused:
                return Answer(refused.code, refused.read().decode(), dict(refused.headers))

    def _run(self) -> None:
        sources = {name: self._engine_of(name) for name in self._pictures}

        def load():
            web = read_web_config(self._web_file) if self._web_file else self._web
            return Setup(sources=sources, web=web, web_file=self._web_file)

        self._reloader = Reloader(load(), load)
        serving = serve(self._reloader, self._listener, SystemClock(), self._stop, urls=self._urls)
        self._loop.run_until_complete(serving)
        self._loop.close()

    def _engine_of(self, cluster: str) -> Source:
        async def engine(stop: StopRequest) -> AsyncIterator[LiveState]:
            stopped = asyncio.ensure_future(stop.wait_requested())
            while not stopped.done():
                new = asyncio.ensure_future(self._pictures[cluster].get())
                await asyncio.wait({new, stopped}, return_when=asyncio.FIRST_COMPLETED)
                if new.done():
                    live_state, is_taken = new.result()
                    yield live_state
                    is_taken.set()
                new.cancel()

        return Source(
            settings=None,
            live_states=engine,
            audience=self.audience,
            load_prior_runs=lambda _: self.stored,
            load_fleet=lambda: self.stored_fleet,
        )
