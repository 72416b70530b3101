"""Runs lockdoctor in a process of its own, without input."""

import os
import subprocess

from tests.support.commands.scan import PROGRAM


def run_process(*argv: str | bytes, **environ: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*PROGRAM, *argv],
        env=os.environ | environ,
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
        timeout=60,
        check=False,
    )
