"""A headless Chromium for tests, driven over the pipe of its DevTools protocol."""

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
    """Return the path of Chromium, or None if it is not in PATH."""
    return next(filter(None, map(shutil.which, ("chromium", "chromium-browser"))), None)


@final
class Browser:
    """A private browser process with one tab. Use it as a context manager."""

    def __init__(self, program: str, profile: Path) -> None:
        """Store the browser's path and a new directory for its profile."""
        self._program, self._profile = program, profile
        self._request_ids = count(1)
        self._session: str | None = None
        self._loaded: set[str] = set()
        self._open = ExitStack()
        self.requests: list[str] = []
        """The URLs that the current page has requested."""

    def __enter__(self) -> Browser:
        """Start the browser, and open its tab."""
        (commands, to_browser), (from_browser, responses) = os.pipe(), os.pipe()
        # Use two-digit descriptors, so that the shell's redirects to 3 and 4 cannot clobber them.
        child_fds = [fcntl.fcntl(fd, fcntl.F_DUPFD, 10) for fd in (commands, responses)]
        root_flags = ("--no-sandbox",) if os.geteuid() == 0 else ()
        command = (self._program, *FLAGS, *root_flags, f"--user-data-dir={self._profile}")
        browser = subprocess.Popen(
            ["bash", "-c", 'exec "$@" 3<&{} 4>&{}'.format(*child_fds), "bash", *command],
            pass_fds=child_fds,
            stderr=subprocess.DEVNULL,
        )
        for fd in (commands, responses, *child_fds):
            os.close(fd)
        self._open.callback(browser.wait)
        self._open.callback(browser.terminate)
        self._to = self._open.enter_context(os.fdopen(to_browser, "wb"))
        self._from = self._open.enter_context(os.fdopen(from_browser, "rb"))
        tab = self.call("Target.createTarget", url="about:blank")["targetId"]
        attached = self.call("Target.attachToTarget", targetId=tab, flatten=True)
        self._session = attached["sessionId"]
        self.call("Page.enable")
        self.call("Page.setLifecycleEventsEnabled", enabled=True)
        self.call("Network.enable")
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the browser."""
        self._open.close()

    def open(self, page: Path | str, width: int = 1600, height: int = 1000) -> None:
        """Load a file or URL in a window of this size, and wait for the load event."""
        # A live page keeps sending requests, which would count as those of the next one.
        self._navigate("about:blank")
        self.requests.clear()
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **size)
        self._navigate(page.as_uri() if isinstance(page, Path) else page)

    def _navigate(self, url: str) -> None:
        """Wait for the load event of this navigation, not for a late one of the previous page."""
        loader = self.call("Page.navigate", url=url)["loaderId"]
        while loader not in self._loaded:
            self._read_message()

    def js(self, expression: str) -> Any:
        """Evaluate a JavaScript expression in the page, and return its value."""
        evaluation = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in evaluation, evaluation
        return evaluation["result"].get("value")

    def press(self, key: str, code: int, text: str = "") -> None:
        """Press a key, given its name, its Windows key code and the text that it types."""
        for event in ("keyDown", "keyUp"):
            self.call(
                "Input.dispatchKeyEvent", type=event, key=key, windowsVirtualKeyCode=code, text=text
            )

    def click(self, element: str) -> None:
        """Scroll to the element that an expression returns, and click it with the mouse."""
        self.js(f"{element}.scrollIntoView({{block: 'center'}})")
        box = self.js(f"{element}.getBoundingClientRect().toJSON()")
        place = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        self.call("Input.dispatchMouseEvent", type="mouseMoved", **place)
        for event in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=event, button="left", clickCount=1, **place)

    def call(self, method: str, **params: Any) -> Any:
        """Call a DevTools method, and return its result."""
        request_id = next(self._request_ids)
        message = {"id": request_id, "method": method, "params": params}
        if self._session:
            message["sessionId"] = self._session
        self._to.write(json.dumps(message).encode() + b"\0")
        self._to.flush()
        while (response := self._read_message()).get("id") != request_id:
            pass
        assert "error" not in response, response
        return response["result"]

    def _read_message(self) -> dict[str, Any]:
        """Read the next message, and track the page's requests and load event."""
        text = b""
        while not text.endswith(b"\0"):
            byte = self._from.read(1)
            assert byte, "the browser has ended"
            text += byte
        message: dict[str, Any] = json.loads(text[:-1])
        if message.get("method") == "Network.requestWillBeSent":
            self.requests.append(message["params"]["request"]["url"])
        if message.get("method") == "Page.lifecycleEvent" and message["params"]["name"] == "load":
            self._loaded.add(message["params"]["loaderId"])
        return message
