"""Control the terminal for `watch`: the alternate screen, unbuffered input and redraws."""

import contextlib
import os
import re
import select
import sys
import termios
import tty
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TextIO

from lockdoctor.commands.watch.state import Size
from lockdoctor.runtime.terminal import discard_closed_streams

ENTER_FULL_SCREEN = "\x1b[?1049h\x1b[?25l\x1b[?7l"
"""Switch to the alternate screen, hide the cursor, disable wrapping. Source: xterm's ctlseqs."""

LEAVE_FULL_SCREEN = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l"
"""Reset the text style, enable wrapping, show the cursor, and leave the alternate screen."""

ESCAPE_TIMEOUT_S = 0.025
"""How long to wait for the rest of an escape sequence before treating it as the Esc key."""

_INCOMPLETE_SEQUENCE = re.compile(rb"\x1b([\[O][0-9;]*)?$")
"""Matches input that ends in the middle of an escape sequence."""


class Terminal:
    """A terminal in full-screen mode, with unbuffered key input."""

    def __init__(self, stdin: TextIO, out: TextIO) -> None:
        self.input_fd = stdin.fileno()
        self._out = out
        self._shown: list[str] = []
        self._original_attributes = termios.tcgetattr(self.input_fd)

    @contextlib.contextmanager
    def full_screen(self) -> Iterator[None]:
        """Switch to full-screen mode for the duration of the block, and always restore it."""
        # Messages on stderr would garble the screen, unless stderr goes elsewhere.
        stderr_is_terminal = sys.stderr.isatty()
        with (
            Path(os.devnull).open("w", encoding="utf-8") as devnull,
            contextlib.redirect_stderr(devnull if stderr_is_terminal else sys.stderr),
        ):
            try:
                self.enter_full_screen()
                yield
            finally:
                self.restore()

    def enter_full_screen(self) -> None:
        """Switch to full-screen mode. Called again when the process resumes after Ctrl-Z."""
        attributes = [*self._original_attributes]
        attributes[tty.IFLAG] &= ~termios.IXON  # Ctrl-S would freeze the screen, including q
        attributes[tty.LFLAG] &= ~(termios.ICANON | termios.ECHO)
        termios.tcsetattr(self.input_fd, termios.TCSADRAIN, attributes)
        self._write(ENTER_FULL_SCREEN)
        self.clear()

    def restore(self) -> None:
        """Leave full-screen mode, and restore the terminal's original settings."""
        try:
            self._write(LEAVE_FULL_SCREEN)
        except OSError:  # the terminal is gone, and flushing the buffer would fail again later
            discard_closed_streams()
        with contextlib.suppress(termios.error):
            termios.tcsetattr(self.input_fd, termios.TCSAFLUSH, self._original_attributes)

    def size(self) -> Size:
        """Return the terminal's current size, ignoring variables such as COLUMNS."""
        columns, lines = os.get_terminal_size(self._out.fileno())
        # A pseudo-terminal whose size was never set, as under some remote shells, reports zeros.
        return Size(columns or 80, lines or 24)

    def read_input(self) -> bytes:
        """Read pending input without splitting an escape sequence; empty if the terminal closed."""
        with contextlib.suppress(OSError):  # Linux reports a closed terminal as an error
            typed = os.read(self.input_fd, 1024)
            while (
                _INCOMPLETE_SEQUENCE.search(typed)
                and select.select([self.input_fd], [], [], ESCAPE_TIMEOUT_S)[0]
            ):
                typed += os.read(self.input_fd, 1024)
            return typed
        return b""

    def show(self, lines: Sequence[str]) -> None:
        """Update the screen to these lines, rewriting only the rows that changed."""
        on_screen = [*self._shown, *[""] * len(lines)]
        changed = (
            f"\x1b[{row};1H\x1b[K{line}"
            for row, (line, before) in enumerate(zip(lines, on_screen, strict=False), start=1)
            if line != before
        )
        self._write("".join(changed))
        self._shown = list(lines)

    def clear(self) -> None:
        """Clear the screen, so that the next update rewrites every row."""
        self._write("\x1b[2J")
        self._shown = []

    def _write(self, text: str) -> None:
        self._out.write(text)
        self._out.flush()
