"""Runs the server until a signal, or prints the hash of a password."""

from __future__ import annotations

import asyncio
import getpass
import signal
import socket
import sys
from contextlib import closing
from functools import partial

from lockdoctor.errors import ConfigError
from lockdoctor.ports import StopRequest
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.diagnostics import log_on_stderr
from lockdoctor.runtime.exit_codes import ExitStatus
from lockdoctor.runtime.signals import Signals
from lockdoctor.runtime.terminal import print_message, write_output
from lockdoctor.serve.access import hash_password
from lockdoctor.serve.options import ServeFlags
from lockdoctor.serve.reload import Reloader
from lockdoctor.serve.server import listen, serve
from lockdoctor.serve.setup import load_setup


def run_serve(flags: ServeFlags) -> ExitStatus:
    """Serve until a signal, and return the status of an interrupted command."""
    if flags.hash_password:
        return _print_hash()
    clock, stop = SystemClock(), StopRequest()
    first = load_setup(flags, clock, may_ask=True)
    reloader = Reloader(first, partial(load_setup, flags, clock, may_ask=False))
    with closing(listen(flags.listen)) as listener:
        log_on_stderr("lockdoctor.serve")
        scheme = "https" if first.web.tls else "http"
        print_message(f"Serving {scheme}://{_address(listener)}/")
        Signals(stop).run(_serve(reloader, listener, clock, stop, flags))
    return ExitStatus.INTERRUPTED


async def _serve(
    reloader: Reloader,
    listener: socket.socket,
    clock: SystemClock,
    stop: StopRequest,
    flags: ServeFlags,
) -> None:
    """Serve, and reload the files on SIGHUP."""
    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, reloader.request)
    await serve(reloader, listener, clock, stop, flags.max_series, flags.public_url)


def _address(listener: socket.socket) -> str:
    host, port = listener.getsockname()[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _print_hash() -> ExitStatus:
    """Print the hash of a password, which a terminal prompts for twice."""
    if sys.stdin.isatty():
        password = getpass.getpass("Password: ")
        if getpass.getpass("Again: ") != password:
            raise ConfigError("The two passwords differ. Run the command again.")
    else:
        password = sys.stdin.readline().rstrip("\r\n")
    hashed = hash_password(password)
    write_output("the hash", lambda out: out.write(f"{hashed}\n"))
    return ExitStatus.NOTHING_FOUND
