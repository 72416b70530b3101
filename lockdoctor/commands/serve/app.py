"""The HTTP routes of `serve`: pages, metrics, the JSON API and the health probes."""

import asyncio
import io
import json
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from importlib import resources
from urllib.parse import parse_qsl

from msgspec.structs import replace
from prometheus_client import CONTENT_TYPE_LATEST
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from lockdoctor.commands.serve.auth import HAS_ACCESS
from lockdoctor.commands.serve.board import Board
from lockdoctor.commands.serve.event_stream import EventStreams
from lockdoctor.commands.serve.metrics import NO_REPORT, render_lag
from lockdoctor.commands.serve.monitors import Monitors
from lockdoctor.commands.serve.render import (
    PageView,
    fleet_page,
    lock_page,
    not_found_page,
    overview_page,
    stamp_page,
)
from lockdoctor.core.formatting import display_name, safe
from lockdoctor.core.interfaces import Clock
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.page import read_asset
from lockdoctor.output.json.events import event_json
from lockdoctor.output.json.report import write_document
from lockdoctor.output.json.schemas import schema_text
from lockdoctor.output.json.values import Json, write_list

type Render = Callable[[], bytes]

MAX_CACHED_RESPONSES = 1000
"""Bounds the response cache, since a client can request any lock name."""


class ResponseCache:
    """Caches each response until the board changes, so it is rendered once for all clients."""

    def __init__(self, board: Board) -> None:
        self._board = board
        self._board_version = -1
        self._responses: dict[tuple[str | bytes, ...], asyncio.Future[bytes]] = {}

    async def get(self, key: tuple[str | bytes, ...], render: Render) -> bytes:
        """
        Return a cached response body, rendering it in a thread if it is missing.

        Args:
            key: Identifies the response: its kind, and the cluster and lock if any.
            render: Builds the body. It runs in a thread, so it may only read immutable values.
        """
        if (
            self._board_version != self._board.version
            or len(self._responses) >= MAX_CACHED_RESPONSES
        ):
            self._board_version, self._responses = self._board.version, {}
        if key not in self._responses:
            self._responses[key] = asyncio.ensure_future(asyncio.to_thread(render))
            # Mark an error as retrieved, or asyncio logs it if no request is waiting.
            self._responses[key].add_done_callback(lambda own: own.cancelled() or own.exception())
        response = self._responses[key]
        if not response.done():
            # Concurrent requests share one future, so canceling one request must not cancel it.
            # `shield` would then log the render's error with a traceback, since Python 3.14.
            await asyncio.wait([response])
        return response.result()


def openapi() -> Json:
    """Return the OpenAPI document, with the report and event schemas merged into its components."""
    text = resources.files(__package__).joinpath("openapi.json").read_text(encoding="utf-8")
    document: Json = json.loads(text)
    for name in ("report", "event"):
        schema = json.loads(schema_text(name).replace("#/$defs/", "#/components/schemas/"))
        del schema["$schema"], schema["$id"]
        document["components"]["schemas"] |= {**schema.pop("$defs"), name: schema}
    return document


HTML = "text/html; charset=utf-8"
JSON = "application/json"

SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self';"
        " base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
"""Headers that let a page load only our style and script, and keep lock names out of Referer."""


def create_app(board: Board, monitors: Monitors, clock: Clock) -> Starlette:
    """Create the ASGI application. Its handlers read the board and the history, never etcd."""
    handlers = _Handlers(board, monitors, clock)
    routes = {
        "/": handlers.overview,
        "/locks/": handlers.lock,
        "/static/{file}": handlers.static,
        "/metrics": handlers.metrics,
        "/api/v1/report": handlers.report,
        "/api/v1/locks": handlers.lock_report,
        "/api/v1/events": handlers.events,
        "/api/v1/openapi.json": handlers.openapi,
        "/-/healthy": handlers.healthy,
        "/-/ready": handlers.ready,
    }
    app = Starlette(
        routes=[Route(path, handler) for path, handler in routes.items()],
        exception_handlers={HTTPException: handlers.error},
    )
    # Starlette would build the redirect from the host name that the client sent.
    app.router.redirect_slashes = False
    return app


class _Handlers:
    """The request handlers, one per route."""

    def __init__(self, board: Board, monitors: Monitors, clock: Clock) -> None:
        self._board = board
        self._clock = clock
        self._monitors = monitors
        self._cache = ResponseCache(board)
        self._streams = EventStreams(board)
        self._static = _load_static_files()

    async def healthy(self, _request: Request) -> Response:
        return PlainTextResponse("lockdoctor is running.\n")

    async def ready(self, _request: Request) -> Response:
        if self._board.is_ready:
            return PlainTextResponse("lockdoctor is ready.\n")
        return PlainTextResponse(
            "Not ready: a cluster has not been scanned yet.\n", status_code=503
        )

    async def metrics(self, _request: Request) -> Response:
        board = self._board
        render = partial(
            board.exporter.render,
            board.live_states,
            last_reload_succeeded=board.reload_error is None,
        )
        body = await self._cache.get(("metrics",), render)
        body += render_lag(board.live_states, self._clock.now())
        return Response(body, media_type=CONTENT_TYPE_LATEST)

    async def overview(self, request: Request) -> Response:
        """Serve the home page: all clusters if there are several and none is named, else one."""
        view = self._build_view(request)
        if not view.shows_all_clusters:
            self._monitors.record_view(view.cluster)

        def render() -> bytes:
            if view.shows_all_clusters:
                return fleet_page(view, self._monitors.load_fleet(), self._clock.now())
            history = self._monitors.load_lock_history(view.cluster, view.live_state.report, None)
            return overview_page(view, self._board.ended.get(view.cluster, ()), history)

        cache_key = ("fleet",) if view.shows_all_clusters else ("overview", view.cluster)
        return self._page_response(await self._cache.get(cache_key, render))

    async def lock(self, request: Request) -> Response:
        view, name = self._build_view(request), _requested_lock_name(request)
        self._monitors.record_view(view.cluster)

        def render() -> bytes:
            history = self._monitors.load_lock_history(view.cluster, view.live_state.report, name)
            return lock_page(view, name, history) or b""

        page = await self._cache.get(("lock", view.cluster, name), render)
        if not page:
            raise _lock_not_found(name) if view.live_state.report else HTTPException(404, NO_REPORT)
        return self._page_response(page)

    async def static(self, request: Request) -> Response:
        asset = self._static.get(request.path_params["file"])
        if asset is None:
            raise HTTPException(404)
        content, media_type = asset
        return Response(content, headers=SECURITY_HEADERS, media_type=media_type)

    async def report(self, request: Request) -> Response:
        cluster = self._requested_cluster(request)
        render = partial(_encode_report, self._latest_report(cluster))
        return Response(await self._cache.get(("report", cluster), render), media_type=JSON)

    async def lock_report(self, request: Request) -> Response:
        """Serve the JSON report, reduced to the locks with the requested name."""
        cluster, name = self._requested_cluster(request), _requested_lock_name(request)
        report = self._latest_report(cluster)
        locks = tuple(lock for lock in report.all_locks if lock.lock.name == name)
        if not locks:
            raise _lock_not_found(name)
        reduced = replace(
            report,
            lock_groups=locks,
            sessions=(),
            session_verdicts=(),
            group_verdicts=(),
            resolved=(),
        )
        render = partial(_encode_report, reduced)
        body = await self._cache.get(("report", cluster, name), render)
        return Response(body, media_type=JSON)

    async def events(self, request: Request) -> Response:
        """Serve the events as a stream if the client accepts one, otherwise as a JSON list."""
        cluster = self._requested_cluster(request)
        if "text/event-stream" in request.headers.get("accept", ""):
            last_id = request.headers.get("last-event-id")
            return self._streams.response(cluster, last_id, request.scope[HAS_ACCESS])
        out = io.StringIO()
        write_list("events", map(event_json, self._board.events(cluster)), out)
        return Response(out.getvalue(), media_type=JSON)

    async def openapi(self, _request: Request) -> Response:
        return JSONResponse(openapi())

    async def error(self, request: Request, error: Exception) -> Response:
        """Render an HTTPException as JSON under /api/, as a browser's 404 page, or as text."""
        if not isinstance(error, HTTPException):
            raise error
        text = safe(error.detail)
        if request.url.path.startswith("/api/"):
            return JSONResponse({"error": text}, error.status_code, error.headers)
        is_browser = "text/html" in request.headers.get("accept", "")
        if not (is_browser and error.status_code == HTTPStatus.NOT_FOUND):
            return PlainTextResponse(f"{text}\n", error.status_code, error.headers)
        page = not_found_page(self._build_view(request, ignores_unknown_cluster=True), text)
        return self._page_response(page, error.status_code)

    def _page_response(self, page: bytes, status: int = HTTPStatus.OK) -> Response:
        # The Back button would load a stored page, and its old stamp would make it look live.
        headers = {**SECURITY_HEADERS, "Cache-Control": "no-store"}
        return Response(stamp_page(page, self._clock.now()), status, headers, HTML)

    def _build_view(self, request: Request, *, ignores_unknown_cluster: bool = False) -> PageView:
        """Return the state to render, or raise 404 if the URL names an unknown cluster."""
        live_states, name = self._board.live_states, request.query_params.get("cluster")
        is_named = name in live_states if ignores_unknown_cluster else name is not None
        cluster = self._requested_cluster(request) if is_named else next(iter(live_states))
        root = "../" * (request.scope["raw_path"].count(b"/") - 1)
        return PageView(
            cluster=cluster,
            live_states=live_states,
            events=self._board.events(cluster),
            has_dropped_events=self._board.has_dropped_events(cluster),
            shows_all_clusters=len(live_states) > 1 and not is_named and not root,
            root=root,
            reload_error=self._board.reload_error,
        )

    def _requested_cluster(self, request: Request) -> str:
        """Return the cluster in ?cluster=, which is optional if there is only one, or raise 404."""
        clusters = list(self._board.live_states)
        name = request.query_params.get("cluster", clusters[0] if len(clusters) == 1 else "")
        if name not in clusters:
            raise HTTPException(404, f"Add ?cluster=NAME, with one of: {', '.join(clusters)}.")
        return name

    def _latest_report(self, cluster: str) -> Report:
        """Return a cluster's latest report, or raise HTTP 503 if there is none yet."""
        live_state = self._board.live_states[cluster]
        if live_state.report is None:
            raise HTTPException(503, f"{NO_REPORT} {live_state.health.error or ''}".strip())
        return live_state.report


def _requested_lock_name(request: Request) -> bytes:
    """
    Return the lock name in ?name= as exact bytes; starlette's decoding is lossy.

    The name is not part of the path, because many proxies rewrite slashes there.
    """
    # latin-1 maps every byte to one character and back, so any name survives.
    query = request.scope["query_string"].decode("latin-1")
    params: dict[str, str] = dict(parse_qsl(query, keep_blank_values=True, encoding="latin-1"))
    if "name" not in params:
        raise HTTPException(404, "Add ?name=NAME, with the name of a lock.")
    return params["name"].encode("latin-1")


def _lock_not_found(name: bytes) -> HTTPException:
    return HTTPException(404, f"No such lock: {display_name(name)}")


def _encode_report(report: Report) -> bytes:
    out = io.BytesIO()
    with io.TextIOWrapper(out, encoding="ascii") as text:  # avoids a second copy as a str
        write_document(report, text)
        text.flush()
        return out.getvalue()


def _load_static_files() -> dict[str, tuple[bytes, str]]:
    """Load the stylesheet and the script, as (content, media type) by file name."""
    package = resources.files("lockdoctor.commands.serve")
    style = read_asset("page.css").encode() + (package / "live.css").read_bytes()
    script = read_asset("page.js").encode() + (package / "live.js").read_bytes()
    return {"page.css": (style, "text/css"), "live.js": (script, "text/javascript")}
