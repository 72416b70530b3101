"""Signals reach the guarded command, whichever thread the kernel hands them to."""

import os
import signal
import threading
from pathlib import Path

import pytest

from lockdoctor.commands.guard.child_process import run_command


@pytest.mark.timeout(30)
def test_signal_that_does_not_interrupt_the_wait_is_forwarded(tmp_path: Path) -> None:
    started = tmp_path / "started"
    os.mkfifo(started)

    def receive_signal() -> None:
        started.read_text()
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

    thread = threading.Thread(target=receive_signal, daemon=True)
    thread.start()
    command = ["sh", "-c", f"sleep 0.2; echo >{started}; exec sleep 20"]

    result = run_command(command, os.environ, lambda _: None, keeps_stdout=True)

    assert result == (128 + signal.SIGTERM, True)
    thread.join()
