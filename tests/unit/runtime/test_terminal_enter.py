"""Pressing Enter ends sampling early when the process owns its terminal."""

import asyncio
import os
import pty
import subprocess
import sys
import termios
from pathlib import Path
from typing import TextIO

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.runtime.terminal import stop_sampling_on_enter
from tests.support.paths import ROOT

PROGRAM = """
import asyncio, sys
from lockdoctor.runtime.terminal import stop_sampling_on_enter
from lockdoctor.core.interfaces import StopRequest

async def watch():
    stop = StopRequest()
    with stop_sampling_on_enter(stop, sys.stdin) as can_end:
        print("watching", can_end, flush=True)
        await asyncio.wait_for(stop.wait_sampling_end(), 20)
    print("ended", stop.reason, flush=True)

asyncio.run(watch())
"""


def _echoes(terminal: int) -> bool:
    return bool(termios.tcgetattr(terminal)[3] & termios.ECHO)


def test_enter_ends_sampling_and_restores_echo() -> None:
    ours, theirs = pty.openpty()
    os.write(ours, b"\n")  # typed too early: it must not count
    # A new session gets the terminal that its first process opens.
    in_front = f'exec "$0" -c "$1" <{os.ttyname(theirs)}'
    with subprocess.Popen(
        ["sh", "-c", in_front, sys.executable, PROGRAM],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        start_new_session=True,
        text=True,
    ) as program:
        assert program.stdout is not None
        assert program.stdout.readline() == "watching True\n"
        assert not _echoes(theirs)
        os.write(ours, b"\n")
        assert program.stdout.readline() == "ended None\n"
    assert _echoes(theirs)
    os.close(ours)
    os.close(theirs)


def test_enter_is_disabled_for_a_file_or_another_terminal() -> None:
    ours, theirs = pty.openpty()

    async def watch(answers: TextIO) -> bool:
        with stop_sampling_on_enter(StopRequest(), answers) as can_end:
            return can_end

    with Path(os.devnull).open() as file, os.fdopen(theirs) as foreign:
        assert [asyncio.run(watch(stream)) for stream in (file, foreign)] == [False, False]
    os.close(ours)
