"""Run the `serve` command: wire up the config, the server and the signal handlers."""

import asyncio
import logging
import os
import signal
import socket
import sys
from contextlib import closing
from functools import partial

from lockdoctor.commands.serve.auth import hash_password
from lockdoctor.commands.serve.bootstrap import load_setup, make_config_reader
from lockdoctor.commands.serve.options import ServeFlags
from lockdoctor.commands.serve.reload import Reloader
from lockdoctor.commands.serve.server import listen, serve
from lockdoctor.commands.serve.web_config import startup_warnings
from lockdoctor.core.formatting import safe
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.errors import ConfigError
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.diagnostics import log_to_stderr
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message, read_password, write_output

logger = logging.getLogger(__name__)


def run_serve(flags: ServeFlags) -> ExitStatus:
    """Serve until a signal arrives, or handle --hash-password, and return the exit status."""
    if flags.hash_password:
        return _print_password_hash()
    clock, stop = SystemClock(), StopRequest()
    load = partial(load_setup, flags, make_config_reader(flags), clock)
    setup = load(may_ask=True)
    reloader = Reloader(setup, partial(load, may_ask=False))

    async def serve_with_sighup(listener: socket.socket) -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, reloader.request)
        await serve(reloader, listener, clock, stop, flags.max_series, flags.public_url)

    with closing(listen(flags.listen)) as listener:
        log_to_stderr("lockdoctor.commands.serve")
        for warning in startup_warnings(setup.web, setup.web_file) if setup.web_file else ():
            logger.warning("%s", safe(warning))
        if os.environ.get("LOCKDOCTOR_NOTIFY"):
            logger.warning(
                "`serve` sends no notifications, and ignores LOCKDOCTOR_NOTIFY. They are sent only"
                " if `lockdoctor check` runs too."
            )
        scheme = "https" if setup.web.tls else "http"
        print_message(f"Serving {scheme}://{_format_address(listener)}/")
        SignalAwareRunner(stop).run(serve_with_sighup(listener))
    return ExitStatus.INTERRUPTED


def _format_address(listener: socket.socket) -> str:
    host, port = listener.getsockname()[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _print_password_hash() -> ExitStatus:
    """Print the hash of a password that is piped in, or typed twice on a terminal."""
    if sys.stdin.isatty():
        password = read_password("Password: ")
        if read_password("Repeat password: ") != password:
            raise ConfigError("The passwords do not match. Try again.")
    else:
        password = sys.stdin.readline().rstrip("\r\n")
    hashed = hash_password(password)
    write_output("the hash", lambda out: out.write(f"{hashed}\n"))
    return ExitStatus.NOTHING_FOUND
