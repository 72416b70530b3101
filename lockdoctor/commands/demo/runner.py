"""Run the demo: an incident with real etcd clients, diagnosed with lockdoctor's own commands."""

import contextlib
import os
import select
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

import typer

from lockdoctor.commands.demo.launcher import LockdoctorRunner
from lockdoctor.commands.demo.scenarios import PREFIX, TTL_S, LeakyService, run_workloads
from lockdoctor.errors import DemoError
from lockdoctor.etcd.local_server import EtcdServer, temporary_etcd
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import DeferredSignals
from lockdoctor.runtime.terminal import drop_typed_input, is_foreground_terminal, should_use_color

LOCK = PREFIX.decode()

INTRODUCTION = f"""\
Started a throwaway etcd on {{address}}, with real clients (TTL {TTL_S}s):
  {LOCK}          a service that calls Lock, and never Unlock or Close
  {LOCK}invoices  a worker that acquires and releases its lock
  {LOCK}leader    an election, in which node-a leads"""


class DemoStep(NamedTuple):
    """One step of the demo: a lockdoctor command, and the heading that introduces it."""

    why: str
    command: str
    status: ExitStatus
    """The expected exit status; any other aborts the demo."""
    before: Callable[[LeakyService], None] | None = None
    """Changes the leaky service's behavior before the command runs."""


SCAN = f"scan --prefix {LOCK}"

STEPS = (
    DemoStep("All three have a live lease. Which one is leaked?", SCAN, ExitStatus.FINDINGS),
    DemoStep(
        "Requests arrive. Each waits, times out, and leaks its session.",
        SCAN,
        ExitStatus.FINDINGS,
        LeakyService.pile_up,
    ),
    DemoStep(
        "Force-release the lock. Without --yes, revoke asks you to type its name.",
        f"revoke {LOCK} --verdict blocking --yes --verify 5s",
        ExitStatus.FINDINGS,
    ),
    DemoStep(
        "The next request leaked it again. Add Unlock and Close, and restart.",
        SCAN,
        ExitStatus.NOTHING_FOUND,
        LeakyService.restart_fixed,
    ),
)

CONCLUSION = """
Revoking a lease releases the lock once. Only fixing the code ends the leak.
  Scan your own etcd:  lockdoctor scan --endpoints HOST:2379 /your/locks/
  Explore this one:    lockdoctor demo --keep"""

KEEP_CONCLUSION = "\nStopped the demo's etcd and deleted its data."

KEEP_INSTRUCTIONS = f"""
Requests now queue up behind {LOCK} until Ctrl-C. In another terminal:
  export ETCDCTL_ENDPOINTS={{address}}
  lockdoctor {SCAN}
  lockdoctor show {LOCK}
  lockdoctor watch {LOCK}
  lockdoctor revoke {LOCK}"""

POLL_INTERVAL_S = 0.2


def run_demo(*, keep: bool) -> ExitStatus:
    """
    Run the demo, and clean up even after an interrupt.

    Args:
        keep: Stop after the first scan, and keep etcd and its clients running until interrupted.
    """
    with DeferredSignals() as interruptions:
        with temporary_etcd() as server:
            _narrate(INTRODUCTION.format(address=server.address))
            is_complete = _run_steps(server, interruptions, keep=keep)
        if is_complete:
            _narrate(KEEP_CONCLUSION if keep else CONCLUSION)
    return ExitStatus.NOTHING_FOUND if is_complete else ExitStatus.INTERRUPTED


def _run_steps(server: EtcdServer, interruptions: DeferredSignals, *, keep: bool) -> bool:
    """Run the demo's steps, or only the first with `keep`; return False if one is interrupted."""
    lockdoctor = LockdoctorRunner(server, interruptions)
    with run_workloads(server.address) as service:
        for number, step in enumerate(STEPS[:1] if keep else STEPS, 1):
            if number > 1 and not _wait_for_enter(interruptions):
                return False
            _narrate(f"\n{number}. {step.why}", is_heading=True)
            if step.before:
                step.before(service)
            _narrate(f"$ lockdoctor {step.command}")
            status = lockdoctor.run(*step.command.split())
            if status == ExitStatus.INTERRUPTED:
                return False
            if status != step.status:
                raise DemoError(
                    f"`lockdoctor {step.command}` exited with {status}, not {step.status:d}."
                    " Please report this."
                )
        if keep:
            service.serve_requests()
            _narrate(KEEP_INSTRUCTIONS.format(address=server.address))
            _wait_until_stopped(server, interruptions)
    return True


def _wait_for_enter(interruptions: DeferredSignals) -> bool:
    """On a terminal, let the user read the last step. Return False if a signal arrives."""
    if not (sys.stdout.isatty() and sys.stderr.isatty() and is_foreground_terminal(sys.stdin)):
        return True
    drop_typed_input(sys.stdin)
    typer.echo("Press Enter for the next step. ", err=True, nl=False)
    while not interruptions.received:
        if select.select([sys.stdin], [], [], POLL_INTERVAL_S)[0]:
            with contextlib.suppress(OSError):  # the terminal hung up, and SIGHUP follows
                os.read(sys.stdin.fileno(), 1024)
            return True
    return False


def _wait_until_stopped(server: EtcdServer, interruptions: DeferredSignals) -> None:
    while server.is_running and not interruptions.received:
        time.sleep(POLL_INTERVAL_S)


def _narrate(text: str, *, is_heading: bool = False) -> None:
    sys.stdout.flush()  # the report comes first if both streams go to one file
    is_bold = is_heading and should_use_color(sys.stderr)
    typer.echo(typer.style(text, bold=True) if is_bold else text, err=True)
