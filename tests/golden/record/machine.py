"""
A machine that is the same everywhere: its clock, its etcd, its names, its versions.

All that differs between two machines, or two runs, and that a command shows, is replaced here.
"""

from __future__ import annotations

import errno
import importlib.metadata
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
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.connection.connection import Connection
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime import thread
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
WORDS = {
    rf"(?<![\d.]){re.escape(__version__)}(?![\d.])": "VERSION",
    r"(?<=127\.0\.0\.1:)\d{5}\b": "PORT",
}
"""What replaces the version of lockdoctor, and free ports."""
ETCD_PORT = 2379


@contextmanager
def machine(folder: Path, clock: FakeClock, cluster: FakeCluster) -> Iterator[None]:
    """Run commands in a folder, at the time of the clock, and let them reach the cluster."""
    umask = os.umask(0o022)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        _name_everything(patch)
        time.tzset()
        _act_as(patch, SystemClock, clock)
        patch.setattr(SystemClock, "mark", lambda _: a_clock(clock.now()))
        patch.setattr(thread, "threading", SimpleNamespace(Thread=_Now))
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
    """Return a text without what differs, and with a sign for each control character."""
    for pattern, word in WORDS.items():
        text = re.sub(pattern, word, text)
    text = re.sub(r"[\0-\x08\x0b-\x1f]", lambda found: chr(0x2400 + ord(found[0])), text)
    return text.encode(errors="backslashreplace").decode()


def _name_everything(patch: pytest.MonkeyPatch) -> None:
    """Fix the environment, the names, the versions and the random numbers."""
    for name in UNSET:
        patch.delenv(name, raising=False)
    for name, value in ENVIRONMENT.items():
        patch.setenv(name, value)
    numbers = itertools.count(1)
    patch.setattr(secrets, "token_hex", lambda size: f"{next(numbers):0{2 * size}x}")
    patch.setattr(socket, "gethostname", lambda: "ops-1")
    patch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_name="alice"))
    patch.setattr(os, "getpid", lambda: 4_200_000)  # more than Linux gives
    patch.setattr(platform, "python_version", lambda: "PYTHON")
    patch.setattr(importlib.metadata, "version", lambda _: "VERSION")
    patch.setattr(importlib.metadata, "requires", lambda _: ["library>=1"])


class _Now:
    """A thread whose work is done as soon as it starts, so that no clock moves meanwhile."""

    def __init__(self, target: Callable[[], object], **_: object) -> None:
        self.start = target


def _no_etcd(address: tuple[str, int], *args: Any, **options: Any) -> socket.socket:
    """Connect, but not to an etcd that happens to run on the real machine."""
    if address[1] == ETCD_PORT:
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
    return _connect(address, *args, **options)


_connect = socket.create_connection


def _act_as(patch: pytest.MonkeyPatch, real: type, fake: object) -> None:
    """Let every object of a class do what the fake does."""
    for name in vars(real):
        if not name.startswith("_") and hasattr(fake, name):
            patch.setattr(real, name, getattr(fake, name))
