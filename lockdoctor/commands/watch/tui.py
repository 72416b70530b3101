"""Run the `watch` screen: the redraw loop, keyboard input and terminal signals."""

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator, Callable, Iterator

from lockdoctor.commands.watch.keyboard import Key, parse_keys
from lockdoctor.commands.watch.screen import render_frame
from lockdoctor.commands.watch.state import Size, UiState, apply_event
from lockdoctor.commands.watch.terminal import Terminal
from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.core.interfaces import Clock, StopRequest
from lockdoctor.runtime.terminal import should_use_color, write_output

REDRAW_KEY = b"\x0c"
"""Ctrl-L, which repaints the screen after another program has written to it."""


IDLE_REDRAW_S = 1.2
"""Redraw after this long without input or data, which normally arrives every second."""

OPEN_DELAY_S = 0.5
"""How long to wait before opening the screen, so that an early error is printed without it."""

RESIZE_DEBOUNCE_S = 0.08
"""After a resize, redraw only once the size has been stable for this long."""

STOP_TIMEOUT_S = 2.0
"""How long the scan may take to stop and save its history before it is cancelled."""


async def forward_states(
    live_states: AsyncIterator[LiveState],
    on_state: Callable[[LiveState], object],
    stop: StopRequest,
) -> None:
    """Call `on_state` with each live state until a stop, then give the scan time to finish."""

    async def forward() -> None:
        async for live_state in live_states:
            on_state(live_state)

    forwarding = asyncio.ensure_future(forward())
    stopping = asyncio.ensure_future(stop.wait_sampling_end())
    try:
        await asyncio.wait({forwarding, stopping}, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.wait({forwarding}, timeout=STOP_TIMEOUT_S)
        if forwarding.done():
            forwarding.result()
    finally:
        forwarding.cancel()
        stopping.cancel()
        await asyncio.wait({forwarding}, timeout=STOP_TIMEOUT_S)


class LiveScreen:
    """The interactive screen of `watch`: applies input and new data, and redraws."""

    def __init__(self, clock: Clock, stop: StopRequest) -> None:
        self._terminal = Terminal(sys.stdin, sys.stdout)
        self._color = should_use_color(sys.stdout)
        self._clock = clock
        self._stop = stop
        self._ui = UiState(size=self._terminal.size())
        self._now = clock.now()
        self._changed = asyncio.Event()
        self._resize_timer: asyncio.TimerHandle | None = None

    async def run(self, live_states: AsyncIterator[LiveState]) -> None:
        """
        Show the screen until the user presses q or a stop is requested.

        Args:
            live_states: The scan's states. The iterator must end soon after the stop.
        """
        following = asyncio.ensure_future(forward_states(live_states, self._dispatch, self._stop))
        stopping = asyncio.ensure_future(self._stop.wait_sampling_end())
        for task in (following, stopping):
            task.add_done_callback(lambda _: self._changed.set())
        try:
            await self._wait_for_change(OPEN_DELAY_S)
            if not (following.done() or stopping.done()):
                with self._terminal.full_screen(), self._install_handlers():
                    while not (following.done() or stopping.done()):
                        await self._draw()
                self._print_command()
            await following
        finally:
            following.cancel()
            stopping.cancel()

    def _print_command(self) -> None:
        """Print the command that was on screen, so that it can be copied after quitting."""
        if step := self._ui.command:
            write_output("the command", lambda out: out.write(f"{step.label}:\n{step.command}\n"))

    async def _draw(self) -> None:
        """Draw once, and wait until there is a reason to draw again."""
        self._changed.clear()
        if not self._ui.is_paused:
            self._now = self._clock.now()
        lines = render_frame(self._ui, self._now, color=self._color)
        try:
            self._terminal.show(lines)
        except OSError:
            self._stop.request("the terminal is closed")
        await self._wait_for_change(IDLE_REDRAW_S)

    async def _wait_for_change(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._changed.wait(), seconds)

    def _dispatch(self, event: Key | str | LiveState | Size) -> None:
        """Apply an event to the UI state, and trigger a redraw."""
        self._ui = apply_event(self._ui, event)
        if self._ui.is_done:
            self._stop.end_sampling()
        self._changed.set()

    @contextlib.contextmanager
    def _install_handlers(self) -> Iterator[None]:
        """Handle keyboard input, resizes, Ctrl-Z and resuming for the duration of the block."""
        loop = asyncio.get_running_loop()
        signals = {
            signal.SIGWINCH: self._on_resize,
            signal.SIGTSTP: self._on_suspend,
            signal.SIGCONT: self._on_resume,
        }
        loop.add_reader(self._terminal.input_fd, self._on_input)
        for signal_number, handler in signals.items():
            loop.add_signal_handler(signal_number, handler)
        try:
            yield
        finally:
            loop.remove_reader(self._terminal.input_fd)
            if self._resize_timer is not None:
                self._resize_timer.cancel()
            for signal_number in signals:
                loop.remove_signal_handler(signal_number)

    def _on_input(self) -> None:
        typed = self._terminal.read_input()
        if not typed:
            self._stop.request("the terminal is closed")
        if REDRAW_KEY in typed:
            self._terminal.clear()
        for key in parse_keys(typed):
            self._dispatch(key)

    def _on_resize(self) -> None:
        """Handle SIGWINCH. Debounced, so that dragging the window causes only one redraw."""
        if self._resize_timer is not None:
            self._resize_timer.cancel()
        self._resize_timer = asyncio.get_running_loop().call_later(
            RESIZE_DEBOUNCE_S, self._apply_size
        )

    def _apply_size(self) -> None:
        self._terminal.clear()
        self._dispatch(self._terminal.size())

    def _on_suspend(self) -> None:
        """Handle Ctrl-Z: restore the terminal for the shell, then stop the process."""
        self._terminal.restore()
        os.kill(os.getpid(), signal.SIGSTOP)

    def _on_resume(self) -> None:
        self._terminal.enter_full_screen()
        self._dispatch(self._terminal.size())
