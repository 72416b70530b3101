"""The file of --junit, which every run replaces, or CI would read an earlier run's pass."""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import TextIO, final

from lockdoctor.commands.guard.render import write_junit_error
from lockdoctor.errors import LockdoctorError, OutputError
from lockdoctor.files.safe_writes import JUNIT, check_output_path, is_stream, write_file
from lockdoctor.runtime.exit_status import error_message
from lockdoctor.runtime.signals import DeferredSignals
from lockdoctor.runtime.terminal import print_message

INTERRUPTED = "Interrupted before checking for leftovers."


@final
class JunitFile:
    """A context manager that writes an error to the file, unless its block has written a result."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        """None without --junit, and once the result has been written."""

    def __enter__(self) -> JunitFile:
        if self._path:
            check_output_path(self._path, JUNIT)
            if not is_stream(self._path):  # after SIGKILL, nothing more can be written
                write_file(self._path, JUNIT, partial(write_junit_error, INTERRUPTED))
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        message = error_message(error) if isinstance(error, Exception) else INTERRUPTED
        # `timeout` sends its signal twice, and the second must not cut this write short.
        with DeferredSignals():
            try:
                self.write_error(message)
            except OutputError as unwritten:  # the reason why the run ended keeps its exit status
                print_message(str(unwritten))

    def write(self, render: Callable[[TextIO], object]) -> None:
        """Write the run's result. Only the first counts, since the file may be a pipe."""
        path, self._path = self._path, None
        if path:
            write_file(path, JUNIT, render)

    def write_error(self, message: str) -> None:
        """Write why the run has no result."""
        self.write(partial(write_junit_error, message))


def write_usage_error(argv: Sequence[str], error: Exception) -> None:
    """Write an error to the --junit file of a command line that could not be parsed."""
    words = list(takewhile("--".__ne__, argv))  # the rest is the command's
    path = ""
    for word, following in zip(words, [*words[1:], ""], strict=True):
        if word.startswith("--junit="):
            path = word.partition("=")[2]
        elif word == "--junit" and not following.startswith("-"):
            path = following
    # The usage error is the one to report, even if the file is not a report or cannot be written.
    with contextlib.suppress(LockdoctorError), JunitFile(Path(path) if path else None) as junit:
        junit.write_error(error_message(error))
