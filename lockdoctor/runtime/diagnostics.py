"""Logging setup and version information, for troubleshooting and bug reports."""

import contextlib
import logging
import platform
import re
import sys
lazy from importlib.metadata import PackageNotFoundError, requires, version  # slow

from lockdoctor import __version__

ETCD_LOGGER = "lockdoctor.etcd"
"""The name of the logger for etcd requests."""

SAMPLER_LOGGER = "lockdoctor.sampler"
"""The name of the logger for the sampler's decisions, such as why it is still waiting."""


class _StderrHandler(logging.Handler):
    """Looks up sys.stderr for every record, because the progress bar temporarily replaces it."""

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record, ignoring errors from a closed terminal."""
        with contextlib.suppress(OSError):
            print(self.format(record), file=sys.stderr, flush=True)  # noqa: T201  # log output


def log_to_stderr(*info_loggers: str) -> None:
    """Log warnings and errors to standard error, plus INFO messages from the named loggers."""
    logging.basicConfig(format="lockdoctor: %(message)s", handlers=[_StderrHandler()])
    for name in info_loggers:
        logging.getLogger(name).setLevel(logging.INFO)


def start_logging(*, failures: bool, calls: bool) -> None:
    """
    Configure logging to standard error for a command.

    Args:
        failures: Log at debug level, which includes the tracebacks of non-fatal errors.
        calls: Log every etcd request and the sampler's decisions.
    """
    log_to_stderr()
    logging.getLogger(ETCD_LOGGER).setLevel(logging.INFO if calls else logging.WARNING)
    logging.getLogger(SAMPLER_LOGGER).setLevel(logging.DEBUG if calls else logging.WARNING)
    if failures:
        logging.getLogger("lockdoctor").setLevel(logging.DEBUG)


def installed_versions() -> dict[str, str]:
    """Return the versions of lockdoctor, Python and the installed dependencies, by name."""
    installed = {"lockdoctor": __version__, "Python": platform.python_version()}
    for requirement in requires("lockdoctor") or ():
        name = re.split(r"[^\w.-]", requirement)[0]
        # Dependencies of an extra may not be installed.
        with contextlib.suppress(PackageNotFoundError):
            installed.setdefault(name, version(name))  # the extra `all` names lockdoctor itself
    return installed
