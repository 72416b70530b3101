"""A headless Chromium for tests, driven over the pipe of its DevTools protocol."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import subprocess
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any, final

FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    "--remote-debugging-pipe",
)


def find_chromium() -> str | None:
    """Return the browser in PATH; None without one."""
    return next(filter(None, map(shutil.which, ("chromium", "chromium-browser"))), None)


@final
class Browser:
    """One tab of a browser of its own; use it as a context manager."""

    def __init__(self, program: str, profile: Path) -> None:
        """Store the program and a new folder for its profile."""
        self._program, self._profile = program, profile
        self._numbers = count(1)
        self._session: str | None = None
        self._is_loaded = False
        self._open = ExitStack()
        self.requests: list[str] = []
        """The addresses that the present page has asked for."""

    def __enter__(self) -> Browser:
        """Start the browser, and open its tab."""
        (commands, to_browser), (from_browser, answers) = os.pipe(), os.pipe()
        # Numbers of two digits, so that the shell does not overwrite one by the other.
        theirs = [fcntl.fcntl(number, fcntl.F_DUPFD, 10) for number in (commands, answers)]
        root = ("--no-sandbox",) if os.geteuid() == 0 else ()
        line = (self._program, *FLAGS, *root, f"--user-data-dir={self._profile}")
        browser = subprocess.Popen(
            ["bash", "-c", 'exec "$@" 3<&{} 4>&{}'.format(*theirs), "bash", *line],
            pass_fds=theirs,
            stderr=subprocess.DEVNULL,
        )
        for number in (commands, answers, *theirs):
            os.close(number)
        self._open.callback(browser.wait)
        self._open.callback(browser.terminate)
        self._to = self._open.enter_context(os.fdopen(to_browser, "wb"))
        self._from = self._open.enter_context(os.fdopen(from_browser, "rb"))
        tab = self.call("Target.createTarget", url="about:blank")["targetId"]
        attached = self.call("Target.attachToTarget", targetId=tab, flatten=True)
        self._session = attached["sessionId"]
        self.call("Page.enable")
        self.call("Network.enable")
        return self

    def __exit__(self, *_: object) -> None:
        """End the browser."""
        self._open.close()

    def open(self, page: Path | str, width: int = 1600, height: int = 1000) -> None:
        """Show a file or an address in a window of this size, and wait until it is loaded."""
        self.requests.clear()
        self._is_loaded = False
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **size)
        self.call("Page.navigate", url=page.as_uri() if isinstance(page, Path) else page)
        while not self._is_loaded:
            self._next()

    def js(self, expression: str) -> Any:
        """Return the value of an expression in the page."""
        done = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in done, done
        return done["result"].get("value")

    def call(self, method: str, **params: Any) -> Any:
        """Return the result of one method of the protocol."""
        number = next(self._numbers)
        message = {"id": number, "method": method, "params": params}
        if self._session:
            message["sessionId"] = self._session
        self._to.write(json.dumps(message).encode() + b"\0")
        self._to.flush()
        while (answer := self._next()).get("id") != number:
            pass
        assert "error" not in answer, answer
        return answer["result"]

    def _next(self) -> dict[str, Any]:
        """Return the next message, and keep what it says of the page."""
        text = b""
        while not text.endswith(b"\0"):
            byte = self._from.read(1)
            assert byte, "the browser has ended"
            text += byte
        message: dict[str, Any] = json.loads(text[:-1])
        if message.get("method") == "Network.requestWillBeSent":
            self.requests.append(message["params"]["request"]["url"])
        self._is_loaded |= message.get("method") == "Page.loadEventFired"
        return message
