"""What a report of a fault needs: logs on standard error, and versions."""

from __future__ import annotations

import contextlib
import logging
import platform
import re
import sys

from lockdoctor import __version__

CALLS = "lockdoctor.etcd"
"""The logger of calls to etcd."""

SAMPLER = "lockdoctor.sampler"
"""The logger of the sampler's decisions, which answers "why is it still waiting?"."""


class _StderrHandler(logging.Handler):
    """Writes to the present standard error, which a progress bar replaces for a time."""

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record, if the terminal is still there."""
        with contextlib.suppress(OSError):
            print(self.format(record), file=sys.stderr, flush=True)  # noqa: T201  # a command line talks


def log_on_stderr(*informing: str) -> None:
    """Log warnings and errors on standard error, and all messages of some loggers."""
    logging.basicConfig(format="lockdoctor: %(message)s", handlers=[_StderrHandler()])
    for name in informing:
        logging.getLogger(name).setLevel(logging.INFO)


def start_logging(*, failures: bool, calls: bool) -> None:
    """
    Log on standard error.

    Args:
        failures: The tracebacks of what fails without ending a run.
        calls: Each call to etcd.
    """
    log_on_stderr()
    logging.getLogger(CALLS).setLevel(logging.INFO if calls else logging.WARNING)
    logging.getLogger(SAMPLER).setLevel(logging.DEBUG if calls else logging.WARNING)
    if failures:
        logging.getLogger("lockdoctor").setLevel(logging.DEBUG)


def versions() -> dict[str, str]:
    """Return each version by name: lockdoctor, Python, then the libraries."""
    from importlib.metadata import PackageNotFoundError, requires, version  # noqa: PLC0415  # slow

    installed = {"lockdoctor": __version__, "Python": platform.python_version()}
    for requirement in requires("lockdoctor") or ():
        name = re.split(r"[^\w.-]", requirement)[0]
        with contextlib.suppress(PackageNotFoundError):  # of an extra, or of another Python
            installed.setdefault(name, version(name))  # the extra `all` names lockdoctor itself
    return installed
