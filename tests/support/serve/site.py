"""Run the `lockdoctor serve` server on states that a test supplies, and send requests to it."""

import asyncio
import threading
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple, final

from lockdoctor.commands.serve.hold_bars import LockHistory
from lockdoctor.commands.serve.monitors import ClusterSource, ViewerTracker
from lockdoctor.commands.serve.public_url import parse_public_url
from lockdoctor.commands.serve.reload import Reloader, ServerSetup
from lockdoctor.commands.serve.server import listen, serve
from lockdoctor.commands.serve.web_config import WebConfig, read_web_config
from lockdoctor.core.analysis.live_events import EndedFinding, LiveState, LockEvent, ScanHealth
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.model.fleet import FleetCluster
from lockdoctor.core.report.report import Report
from lockdoctor.runtime.clock import SystemClock
from tests.support.factories.reports import NOON

TIMEOUT_S = 100.0


class SiteResponse(NamedTuple):
    """An HTTP response."""

    status: int
    text: str
    headers: dict[str, str]


class _StoppedClock(SystemClock):
    at = NOON

    def now(self) -> float:
        return self.at


@final
class RunningSite:
    """A server on a free port whose monitors publish the states passed to `show`."""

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
        self._live_state_queues: dict[str, asyncio.Queue[tuple[LiveState, threading.Event]]] = {
            name: asyncio.Queue() for name in clusters
        }
        self._stop = StopRequest()
        self.clock = _StoppedClock()
        """The server's clock, which moves only when a test sets its `at`."""
        self.audience = ViewerTracker()
        self.history = LockHistory()
        """What the history returns for every lock."""
        self.stored_fleet: Sequence[FleetCluster] | None = None
        """The clusters stored in the history."""
        self._listener = listen("127.0.0.1:0")
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> RunningSite:
        """Start the server."""
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the server."""
        self.stop()

    def stop(self) -> None:
        """Stop the server as SIGTERM does and wait for it to exit."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._stop.request, "SIGTERM")
        self._thread.join(TIMEOUT_S)
        assert not self._thread.is_alive()

    @contextmanager
    def hanging(self) -> Iterator[None]:
        """Block the server's event loop, so that its connections stay open and silent."""
        resumed = threading.Event()
        self._loop.call_soon_threadsafe(resumed.wait)
        try:
            yield
        finally:
            resumed.set()

    def reload(self) -> None:
        """Request a reload, as SIGHUP does."""
        self._loop.call_soon_threadsafe(self._reloader.request)

    def show(
        self,
        report: Report | None,
        *events: LockEvent,
        cluster: str = "prod",
        ended: tuple[EndedFinding, ...] = (),
        **health: object,
    ) -> None:
        """Publish a live state for a cluster and wait until the server has received it."""
        health_fields = {"last_success_at": NOON, **health}
        live_state = LiveState(
            at=NOON,
            report=report,
            events=events,
            ended=ended,
            health=ScanHealth(**health_fields),  # type: ignore[arg-type]  # of any field
        )
        received = threading.Event()
        self._loop.call_soon_threadsafe(
            self._live_state_queues[cluster].put_nowait, (live_state, received)
        )
        assert received.wait(TIMEOUT_S)

    def get(self, path: str, method: str = "GET", **headers: str) -> SiteResponse:
        """Send a request and return the response, whatever its status."""
        request = urllib.request.Request(self.url + path, method=method, headers=headers)  # noqa: S310  # our own server
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:  # noqa: S310  # as above
                return SiteResponse(
                    response.status, response.read().decode(), dict(response.headers)
                )
        except urllib.error.HTTPError as error:
            with error:
                return SiteResponse(error.code, error.read().decode(), dict(error.headers))

    def _run(self) -> None:
        sources = {name: self._source_for(name) for name in self._live_state_queues}

        def load():
            web = read_web_config(self._web_file) if self._web_file else self._web
            return ServerSetup(sources=sources, web=web, web_file=self._web_file)

        self._reloader = Reloader(load(), load)
        serving = serve(self._reloader, self._listener, self.clock, self._stop, urls=self._urls)
        self._loop.run_until_complete(serving)
        self._loop.close()

    def _source_for(self, cluster: str) -> ClusterSource:
        async def publish_states(stop: StopRequest) -> AsyncIterator[LiveState]:
            stopped = asyncio.ensure_future(stop.wait_requested())
            while not stopped.done():
                next_state = asyncio.ensure_future(self._live_state_queues[cluster].get())
                await asyncio.wait({next_state, stopped}, return_when=asyncio.FIRST_COMPLETED)
                if next_state.done():
                    live_state, received = next_state.result()
                    yield live_state
                    received.set()
                next_state.cancel()

        return ClusterSource(
            settings=None,
            live_states=publish_states,
            viewers=self.audience,
            load_lock_history=lambda *_: self.history,
            load_fleet=lambda: self.stored_fleet,
        )
