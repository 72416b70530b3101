"""Generators that fail in a child process, each after yielding "first"."""

import os
import re
import signal
import sys
from pathlib import Path

from lockdoctor.source.by_identifier.isolation import MAX_MEMORY_BYTES


def finish():
    yield from ("first", "second")


def get_signal(number):
    yield "first"
    os.kill(os.getpid(), number)
    signal.pause()


def allocate():
    yield "first"
    yield bytearray(MAX_MEMORY_BYTES)


def raise_error():
    yield "first"
    raise RecursionError


def hang_in_native_code(pid_file):
    """Write the PID, and then run a regular expression that takes years."""
    yield "first"
    Path(f"{pid_file}.new").write_text(str(os.getpid()))
    Path(f"{pid_file}.new").rename(pid_file)
    re.match(r"(a+)+$", "a" * 99 + "b")


def list_module_files():
    yield [getattr(module, "__file__", None) or "" for module in list(sys.modules.values())]
