"""Run lockdoctor commands against the demo's etcd, isolated from the user's settings and files."""

import os
import subprocess

from lockdoctor.etcd.local_server import EtcdServer
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import DeferredSignals
from lockdoctor.runtime.system import build_launch_command

PROCESS_POLL_INTERVAL_S = 0.1

EXIT_GRACE_S = 2.0
"""
How long an interrupted command gets to exit by itself before it is sent SIGTERM.

A terminal sends Ctrl-C to the child process too, and a second signal would cancel its report.
"""


class LockdoctorRunner:
    """Runs lockdoctor as a subprocess against the demo's etcd, ignoring the user's settings."""

    def __init__(self, server: EtcdServer, interruptions: DeferredSignals) -> None:
        self._interruptions = interruptions
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("ETCDCTL_", "LOCKDOCTOR_"))
        }
        self._environ = inherited | {
            "ETCDCTL_ENDPOINTS": server.address,
            "LOCKDOCTOR_CONFIG": os.devnull,
            # Keep the history and the journal in etcd's data directory, so that they are deleted
            # with it even if this process is killed.
            "XDG_STATE_HOME": str(server.directory / "data"),
        }

    def run(self, *arguments: str) -> int:
        """Run a lockdoctor command; return its exit status, or 130 after an interrupt."""
        if self._interruptions.received:
            return ExitStatus.INTERRUPTED
        command = [*build_launch_command(), *arguments]
        with subprocess.Popen(command, env=self._environ) as process:
            while not self._interruptions.received:
                if (status := _wait_for_exit(process, PROCESS_POLL_INTERVAL_S)) is not None:
                    return status
            if _wait_for_exit(process, EXIT_GRACE_S) is None:
                process.terminate()
        return ExitStatus.INTERRUPTED


def _wait_for_exit(process: subprocess.Popen[bytes], timeout_s: float) -> int | None:
    """Wait for a process to exit; return its status, or None if it outlasts the timeout."""
    try:
        return process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        return None
