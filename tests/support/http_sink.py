"""An HTTP server that records POST requests."""

import contextlib
import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl


@dataclass
class Sink:
    """The recorded requests, and the statuses to respond with."""

    url: str = ""
    posts: list[tuple[str, Any]] = field(default_factory=list)
    """The path and the JSON body or form fields of each request."""
    statuses: list[int] = field(default_factory=list)
    """Statuses for the next responses, then 200. Only requests that get a 200 are recorded."""

    def take(self) -> list[Any]:
        """Return the documents that arrived since the last call."""
        taken, self.posts = self.posts, []
        return [document for _, document in taken]


@contextlib.contextmanager
def http_sink() -> Iterator[Sink]:
    """Serve on a free port."""
    sink = Sink()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            content = self.rfile.read(int(self.headers["Content-Length"]))
            status = sink.statuses.pop(0) if sink.statuses else 200
            if status == 200 and self.headers.get_content_type() == "application/json":
                sink.posts.append((self.path, json.loads(content)))
            elif status == 200:
                sink.posts.append((self.path, dict(parse_qsl(content.decode()))))
            self.send_response(status)
            self.send_header("Content-Length", "2")
            self.end_headers()
            self.wfile.write(b"ok")  # Slack's answer

        def log_message(self, *_: object) -> None:
            """Suppress request logging."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        sink.url = f"http://127.0.0.1:{server.server_address[1]}"
        thread = threading.Thread(target=server.serve_forever, daemon=True)
        thread.start()
        try:
            yield sink
        finally:
            server.shutdown()
            thread.join()
