"""
A deterministic host for recorded commands.

Replaces everything in the output that varies between hosts or runs: the clock, etcd, names and
versions.
"""

import errno
import itertools
import os
import platform
import pwd
import re
import secrets
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from lockdoctor import __version__
from lockdoctor.commands.check import changes
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.connection.connection import Connection
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime import diagnostics, thread
from lockdoctor.runtime.clock import SystemClock
from tests.golden.record.connection import connection_to
from tests.support.factories.history import a_clock
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.fakes.key_writer import FakeKeyWriter

COLUMNS = 80
ENVIRONMENT = {
    "COLUMNS": f"{COLUMNS}",
    "LINES": "24",
    "HOME": "/nonexistent",
    "LOCKDOCTOR_ETCD": "/nonexistent/etcd",
    "LOCKDOCTOR_HISTORY": "history.sqlite3",
    "LOCKDOCTOR_JOURNAL": "journal.jsonl",
    "TERM": "dumb",
    "TZ": "UTC",
}
UNSET = ("FORCE_COLOR", "NO_COLOR", "SUDO_USER", "XDG_CONFIG_HOME")
PLACEHOLDERS = {
    # SARIF's own version, which follows its schema, can be the same number as ours.
    rf'(?<!json",\n "version": ")(?<![\d.]){re.escape(__version__)}(?![\d.])': "VERSION",
    r"(?<=127\.0\.0\.1:)\d{5}\b": "PORT",
}
"""Patterns for lockdoctor's version and for ephemeral ports, and their placeholders."""
ETCD_PORT = 2379


@contextmanager
def machine(directory: Path, clock: FakeClock, cluster: FakeCluster) -> Iterator[None]:
    """Run commands in a directory, with a fake clock and a fake cluster."""
    umask = os.umask(0o022)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(directory)
        _pin_environment(patch)
        time.tzset()
        _act_as(patch, SystemClock, clock)
        patch.setattr(SystemClock, "read_anchor", lambda _: a_clock(clock.now()))
        patch.setattr(thread, "threading", SimpleNamespace(Thread=_InlineThread))
        patch.setattr(socket, "create_connection", _no_etcd)
        connection = connection_to(cluster, clock)
        patch.setattr(Connection, "__init__", vars(connection)["__init__"])
        _act_as(patch, Connection, connection)
        _act_as(patch, EtcdCluster, cluster)
        _act_as(patch, EtcdWriter, FakeKeyWriter(cluster, clock))
        yield
    time.tzset()
    os.umask(umask)


def stable(text: str) -> str:
    """Replace varying text with placeholders, and control characters with visible symbols."""
    for pattern, placeholder in PLACEHOLDERS.items():
        text = re.sub(pattern, placeholder, text)
    text = re.sub(r"[\0-\x08\x0b-\x1f]", lambda match: chr(0x2400 + ord(match[0])), text)
    return text.encode(errors="backslashreplace").decode()


def _pin_environment(patch: pytest.MonkeyPatch) -> None:
    """Pin the environment, host and user names, versions and random numbers."""
    for name in UNSET:
        patch.delenv(name, raising=False)
    for name, value in ENVIRONMENT.items():
        patch.setenv(name, value)
    numbers = itertools.count(1)
    patch.setattr(secrets, "token_hex", lambda size: f"{next(numbers):0{2 * size}x}")
    patch.setattr(changes, "find_program", lambda: ["lockdoctor"])
    patch.setattr(socket, "gethostname", lambda: "ops-1")
    patch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir="/home/ops", pw_name="alice"))
    patch.setattr(os, "getpid", lambda: 4_200_000)  # more than Linux gives
    patch.setattr(platform, "python_version", lambda: "PYTHON")
    patch.setattr(diagnostics, "version", lambda _: "VERSION")
    patch.setattr(diagnostics, "requires", lambda _: ["library>=1"])


class _InlineThread:
    """A thread that runs synchronously in start(), so that the fake clock cannot advance."""

    def __init__(self, target: Callable[[], object], **_: object) -> None:
        self.start = target


def _no_etcd(address: tuple[str, int], *args: Any, **options: Any) -> socket.socket:
    """Connect as usual, but never to an etcd that happens to run on the real host."""
    if address[1] == ETCD_PORT:
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
    return _connect(address, *args, **options)


_connect = socket.create_connection


def _act_as(patch: pytest.MonkeyPatch, real: type, fake: object) -> None:
    """Redirect the public methods of a class to a fake."""
    for name in vars(real):
        if not name.startswith("_") and hasattr(fake, name):
            patch.setattr(real, name, getattr(fake, name))
