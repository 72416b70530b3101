"""Starts the Go programs that --local inspects, and reads what a scan says about them."""

import json
import subprocess
from dataclasses import dataclass

from tests.support.commands.scan import PROGRAM, Scanned, run_in_process
from tests.support.lock_clients import LockClientProcess
from tests.support.processes import programs

LOCK = "/my-lock/"
NO_WINDOW = "--window=0"


@dataclass
class Client:
    """A running tests/support/clients/holder."""

    pid: int
    pprof: str
    lease: str
    process: LockClientProcess


def start_holder(stack, endpoint, role, binary=None, wrapper=()):
    """Start tests/support/clients/holder until an ExitStack closes, and wait for its lease."""
    command = [*wrapper, str(binary or programs.current()), endpoint, role, LOCK]
    process = stack.enter_context(LockClientProcess(command, read=json.loads))
    (info,) = process.wait_for("started")
    return Client(info["pid"], info["pprof"], process.wait_for("ready")[0]["lease"], process)


def scan_in(wrapper, endpoint, *flags):
    """Take one sample of LOCK, under a command such as `ip netns exec NAME`."""
    args = ["scan", LOCK, f"--endpoints={endpoint}", NO_WINDOW, "--no-history", "-o", "json"]
    command = [*wrapper, *PROGRAM, *args, *flags]
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    return Scanned(status=result.returncode, stdout=result.stdout, stderr=result.stderr)


def screen(endpoint, *args):
    """Return the text output of a command, without its line wrapping."""
    result = run_in_process([*args, "--endpoints", endpoint, "--no-history"])
    return " ".join(result["stdout"].split())


def leases_by_pid(scanned):
    return {process["pid"]: process["leases"] for process in scanned.document["local_processes"]}


def holder_pids(scanned):
    (lock,) = scanned.document["locks"]
    evidence = [fact for verdict in lock["verdicts"] for fact in verdict["evidence"]]
    return {fact["pid"] for fact in evidence if fact["kind"] == "kept-alive-by"}
