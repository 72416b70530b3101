"""Runs of the installed program on a terminal, as a person starts them, and what cuts them off."""

from __future__ import annotations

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
from tests.support.terminal import InFront

PROGRAM = str(Path(sys.executable).with_name("lockdoctor"))
"""What `make setup` has installed."""

COMMANDS = {
    "scan": ("scan", "/", "--format=json"),
    "check": ("check", "/", "--format=json"),
    "show": ("show", LEAKED, "--format=json"),
    "watch": ("watch", "/"),
}

MAX_RUN_S = 150.0

LAST_CUT_S = 4.0
"""The last moment of a cut, after the first call to etcd: the keys are read long before."""

MORE_S = 1.5
"""How long a watch goes on after it was cut off, if that does not end it."""

TIMEOUT = "--timeout"
TIMED = {"scan", "check"}
"""The commands that have this option."""

CUTS: dict[str, Callable[[InFront, Relay], object]] = {
    TIMEOUT: lambda _run, _relay: None,  # the program does it
    "Ctrl-C": lambda run, _: run.process.send_signal(signal.SIGINT),  # typed, it drops output
    "SIGTERM": lambda run, _: run.process.terminate(),
    "a lost connection": lambda _, relay: relay.cut(),
    "a lost server": lambda _, relay: relay.swap(f"{LOOPBACK}:{reserve_port()}"),
}

ERASED = "\x1b[2K"
"""Precedes each new picture of the progress, and the report."""

CALL = re.compile(rb"/etcdserverpb\.(\w+/\w+)")

_numbers = itertools.count(1)


@dataclass(frozen=True, slots=True, kw_only=True)
class Cut:
    """The end of a run before its time."""

    how: str
    after_s: float

    @classmethod
    def draw(cls, command: str, random: Random) -> Cut:
        """Draw the way and the moment."""
        ways = [how for how in CUTS if how != TIMEOUT or command in TIMED]
        return cls(how=random.choice(ways), after_s=random.uniform(0.1, LAST_CUT_S))


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """What came of a run."""

    words: tuple[str, ...]
    cut: Cut | None
    status: int
    printed: str
    calls: frozenset[str]
    """The methods of etcd that it has called."""

    @property
    def shown(self) -> str:
        """Return what is on the terminal at the end, without what was erased."""
        return self.printed.rpartition(ERASED)[2]

    @property
    def document(self) -> dict[str, Any] | None:
        """Return the report of a run with --format=json, if it has written one."""
        at = self.shown.find("{")
        found: dict[str, Any] | None = (
            None if at < 0 else json.JSONDecoder().raw_decode(self.shown, at)[0]
        )
        return found

    def __str__(self) -> str:
        """Name it so that it can be repeated."""
        cut = f", {self.cut.how} after {self.cut.after_s:.2f} s" if self.cut else ""
        return f"lockdoctor {' '.join(self.words)}{cut}"


def on_terminal(scene: Scene, *words: str, cut: Cut | None = None) -> Run:
    """Run lockdoctor on a terminal of its own, until it ends or is cut off."""
    given = [f"--timeout={cut.after_s:.2f}s"] if cut and cut.how == TIMEOUT else []
    calls: set[bytes] = set()
    has_called = threading.Event()

    def note(request: bytes) -> None:
        calls.update(CALL.findall(request))
        has_called.set()

    with Relay(scene.address) as relay:
        relay.on_request = note
        environ = variables(scene, relay.address)
        with InFront([PROGRAM, *words, *given], environ=environ) as running:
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


def _end_watch(running: InFront, *, was_cut: bool) -> None:
    """Press q, which must work even where its server is lost."""
    if was_cut:
        time.sleep(MORE_S)
    else:
        running.wait_for(LEAKED, within_s=MAX_RUN_S)
    running.type(b"q")


def in_pipe(scene: Scene, *words: str) -> dict[str, Any]:
    """Return the document that lockdoctor writes without a terminal; empty without a report."""
    done = subprocess.run(
        [PROGRAM, *words],
        env=variables(scene, scene.address),
        capture_output=True,
        check=False,
        timeout=MAX_RUN_S,
    )
    document: dict[str, Any] = json.loads(done.stdout or "{}")
    return document


def variables(scene: Scene, address: str) -> dict[str, str]:
    """Return the variables of somebody who has not used lockdoctor before."""
    home = scene.folder / f"home{next(_numbers)}"
    return {"ETCDCTL_ENDPOINTS": address, "XDG_STATE_HOME": str(home)}
