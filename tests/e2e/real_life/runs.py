"""Run the installed lockdoctor on a terminal, and optionally interrupt it."""

import itertools
import json
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

from lockdoctor.etcd.local_server import LOOPBACK, reserve_port
from tests.e2e.real_life.scene import LEAKED, Scene
from tests.support.etcd.relay import Relay
from tests.support.terminal import ForegroundProcess

PROGRAM = str(Path(sys.executable).with_name("lockdoctor"))
"""The executable that `make setup` installs."""

COMMANDS = {
    "scan": ("scan", "/", "--format=json"),
    "check": ("check", "/", "--format=json"),
    "show": ("show", LEAKED, "--format=json"),
    "watch": ("watch", "/"),
}

MAX_RUN_S = 150.0

LAST_CUT_S = 4.0
"""The latest interruption, measured from the first RPC. The keys are read long before that."""

MORE_S = 1.5
"""How long `watch` keeps running after an interruption that does not stop it."""

TIMEOUT = "--timeout"
TIMED = {"scan", "check"}
"""The commands that accept --timeout."""

CUTS: dict[str, Callable[[ForegroundProcess, Relay], object]] = {
    TIMEOUT: lambda _run, _relay: None,  # the program does it
    "Ctrl-C": lambda run, _: run.process.send_signal(signal.SIGINT),  # typed, it drops output
    "SIGTERM": lambda run, _: run.process.terminate(),
    "a lost connection": lambda _, relay: relay.cut(),
    "a lost server": lambda _, relay: relay.swap(f"{LOOPBACK}:{reserve_port()}"),
}

ERASED = "\x1b[2K"
"""The escape sequence that precedes each progress update and the final report."""

CALL = re.compile(rb"/etcdserverpb\.(\w+/\w+)")

_numbers = itertools.count(1)


@dataclass(frozen=True, slots=True, kw_only=True)
class Cut:
    """How and when a run is interrupted."""

    how: str
    after_s: float

    @classmethod
    def draw(cls, command: str, random: Random) -> Cut:
        """Pick a random kind of interruption and a random time."""
        ways = [how for how in CUTS if how != TIMEOUT or command in TIMED]
        return cls(how=random.choice(ways), after_s=random.uniform(0.1, LAST_CUT_S))


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The result of a run."""

    words: tuple[str, ...]
    cut: Cut | None
    status: int
    printed: str
    calls: frozenset[str]
    """The etcd RPCs that the run called."""

    @property
    def shown(self) -> str:
        """Return what is on the terminal at the end, without what was erased."""
        return self.printed.rpartition(ERASED)[2]

    @property
    def document(self) -> dict[str, Any] | None:
        """Return the JSON report, or None if the run printed none."""
        at = self.shown.find("{")
        document: dict[str, Any] | None = (
            None if at < 0 else json.JSONDecoder().raw_decode(self.shown, at)[0]
        )
        return document

    def __str__(self) -> str:
        """Describe the run so that it can be reproduced."""
        cut = f", {self.cut.how} after {self.cut.after_s:.2f} s" if self.cut else ""
        return f"lockdoctor {' '.join(self.words)}{cut}"


def on_terminal(scene: Scene, *words: str, cut: Cut | None = None) -> Run:
    """Run lockdoctor on its own pty until it exits or is interrupted."""
    timeout_flags = [f"--timeout={cut.after_s:.2f}s"] if cut and cut.how == TIMEOUT else []
    calls: set[bytes] = set()
    has_called = threading.Event()

    def note(request: bytes) -> None:
        calls.update(CALL.findall(request))
        has_called.set()

    with Relay(scene.address) as relay:
        relay.on_request = note
        environ = variables(scene, relay.address)
        with ForegroundProcess([PROGRAM, *words, *timeout_flags], environ=environ) as running:
            if cut:
                has_called.wait(MAX_RUN_S)
                time.sleep(cut.after_s)
                CUTS[cut.how](running, relay)
            if words[0] == "watch":
                _end_watch(running, was_cut=cut is not None)
            printed = running.read_to_end(within_s=MAX_RUN_S)
    return Run(
        words=words,
        cut=cut,
        status=running.process.returncode,
        printed=printed,
        calls=frozenset(call.decode() for call in calls),
    )


def _end_watch(running: ForegroundProcess, *, was_cut: bool) -> None:
    """Press q, which must work even when etcd is unreachable."""
    if was_cut:
        time.sleep(MORE_S)
    else:
        running.wait_for(LEAKED, within_s=MAX_RUN_S)
    running.type(b"q")


def in_pipe(scene: Scene, *words: str) -> dict[str, Any]:
    """Run lockdoctor without a terminal, and return its JSON report or an empty dict."""
    result = subprocess.run(
        [PROGRAM, *words],
        env=variables(scene, scene.address),
        capture_output=True,
        check=False,
        timeout=MAX_RUN_S,
    )
    document: dict[str, Any] = json.loads(result.stdout or "{}")
    return document


def variables(scene: Scene, address: str) -> dict[str, str]:
    """Return the environment of a first-time user, with an empty state directory."""
    home = scene.folder / f"home{next(_numbers)}"
    return {"ETCDCTL_ENDPOINTS": address, "XDG_STATE_HOME": str(home)}
