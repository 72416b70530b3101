"""Asks the machine, and not lockdoctor, whether --pid can work here."""

import subprocess

import pytest


def skip_unless_memory_is_readable():
    """Skip a test unless one process of this user may open the memory of a sibling."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as sibling:
        # Yama lets a parent read its child, so the test process cannot try this itself.
        probe = ["sh", "-c", f": < /proc/{sibling.pid}/mem"]
        is_denied = subprocess.run(probe, capture_output=True, check=False).returncode
    if is_denied:
        pytest.skip("this user may not read the memory of its other processes")
