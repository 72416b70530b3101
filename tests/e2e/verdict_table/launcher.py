"""
Runs lockdoctor commands in forked processes, with a clock that is ahead of the real one.

The table needs about 300 commands, and starting Python for each would cost minutes of CPU. So one
server imports lockdoctor and forks for each command. The child parses its arguments, reads
its config and prints its report as the installed program does.
"""

import contextlib
import functools
import gc
import importlib
import json
import os
import signal
import socket
import socketserver
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from lockdoctor.cli import main
lazy from lockdoctor.core.locks.recipes.registry import load_built_in_recipes

COMMANDS = ("scan", "show", "check", "revoke")
PRELOADED = (
    *(f"lockdoctor.commands.{name}.runner" for name in ("scan", "show", "check")),
    "lockdoctor.commands.revoke.runner",
    "lockdoctor.output.json.report",
    "lockdoctor.processes.sources",
)


@dataclass(frozen=True)
class Result:
    """A finished command."""

    args: tuple[str, ...]
    ahead_s: float
    code: int
    stdout: str
    stderr: str

    def __str__(self) -> str:
        """Return a transcript, for the message of a failed test."""
        command = f"[+{self.ahead_s / 60:g}m] $ lockdoctor {' '.join(self.args)}"
        return f"{command}\n{self.stdout}{self.stderr}exit status {self.code}\n"


@dataclass(frozen=True)
class Launcher:
    """The client of the fork server. Safe to use from several threads."""

    address: str

    def run(self, *args: str, endpoint: str, home: Path, ahead_s: float) -> Result:
        """Run a command. Its config file and its history are in `home`."""
        request = {"args": args, "endpoint": endpoint, "home": str(home), "ahead_s": ahead_s}
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(self.address)
            connection.sendall(json.dumps(request).encode() + b"\n")
            with connection.makefile() as answer:
                return Result(args, ahead_s, **json.load(answer))


@contextlib.contextmanager
def start_launcher(release: Path | None = None) -> Iterator[Launcher]:
    """
    Start the fork server, and stop it and its commands at the end.

    Args:
        release: A directory with the package of any release. Releases name their modules
            differently, so its commands get no warm-up.
    """
    ignored = ("ETCDCTL_", "LOCKDOCTOR_", "XDG_", "COLUMNS", "FORCE_COLOR")
    environ = {name: value for name, value in os.environ.items() if not name.startswith(ignored)}
    if release:
        environ["PYTHONPATH"] = str(release)
    with tempfile.TemporaryDirectory() as directory:  # the path of a socket must be short
        address = str(Path(directory) / "socket")
        with subprocess.Popen(
            [sys.executable, __file__, address, *([] if release else ["--warm-up"])],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            env=environ,
            start_new_session=True,
        ) as server:
            assert server.stdout.readline() == b"ready\n", "the fork server did not start"
            try:
                yield Launcher(address)
            finally:
                os.killpg(server.pid, signal.SIGKILL)


def _advance_clocks(seconds: float) -> None:
    """Advance the wall clock and the boot clock together, as if that much time had passed."""
    for name in ("time", "monotonic", "clock_gettime"):
        real = getattr(time, name)
        setattr(time, name, lambda *args, real=real: real(*args) + seconds)


class _Command(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        request = json.loads(self.rfile.readline())
        os.chdir(request["home"])
        os.environ.update(HOME=request["home"], ETCDCTL_ENDPOINTS=request["endpoint"])
        os.environ["ETCDCTL_DIAL_TIMEOUT"] = "10s"  # many commands start at once
        _advance_clocks(request["ahead_s"])
        sys.argv = ["lockdoctor", *request["args"]]
        with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
            os.dup2(stdout.fileno(), 1)
            os.dup2(stderr.fileno(), 2)
            try:
                main.run()
            except SystemExit as done:
                stdout.seek(0)
                stderr.seek(0)
                answer = {"code": done.code, "stdout": stdout.read(), "stderr": stderr.read()}
                self.wfile.write(json.dumps(answer).encode())


class _Server(socketserver.ForkingMixIn, socketserver.UnixStreamServer):
    max_children = request_queue_size = 256
    parent = os.getppid()

    def service_actions(self) -> None:
        super().service_actions()
        if os.getppid() != self.parent:  # the test run was killed
            os.killpg(0, signal.SIGKILL)


def _warm_up() -> None:
    """Do the startup work once for all commands: imports, parsers and recipes."""
    for module in PRELOADED:
        importlib.import_module(module)
    main.load_command, main.build_root_command = (
        functools.cache(main.load_command),
        functools.cache(main.build_root_command),
    )
    main.build_root_command()
    for command in COMMANDS:
        main.load_command(command)
    recipes = load_built_in_recipes()
    for name, attribute in vars(type(recipes)).items():
        if isinstance(attribute, functools.cached_property):
            getattr(recipes, name)
    gc.freeze()


if __name__ == "__main__":
    if "--warm-up" in sys.argv:
        _warm_up()
    with _Server(sys.argv[1], _Command) as forking_server:
        os.write(1, b"ready\n")
        forking_server.serve_forever()
