"""Runs one command after another against a fake cluster, with one history, as a person would."""

import contextlib
import json
import re
import shlex
import sys

import pytest

from lockdoctor.cli.main import main
from tests.golden.record.machine import machine
from tests.golden.record.shell import Terminal
from tests.support.fakes.cluster import FakeClock, FakeCluster


class Incident:
    """A fake cluster, and the commands that an operator runs against it."""

    def __init__(self, cluster, capfd):
        self.cluster, self._capfd = cluster, capfd
        self.status = None
        """The exit status of the last command."""
        self.took_s = 0.0

    def lock(self, name, lease=None):
        """Acquire a lock or queue for it, on a new session unless one is given."""
        lease = lease or self.cluster.session(15)
        self.cluster.put(b"%s/%x" % (name.encode(), lease), b"", lease)
        return lease

    def unlock(self, name, lease):
        self.cluster.delete(b"%s/%x" % (name.encode(), lease))

    def job(self, name, lease):
        """Acquire a lock and release it."""
        self.unlock(name, self.lock(name, lease))

    def run(self, line, typed=None):
        """Run a command, on a terminal if something is typed, and return both streams."""
        self._capfd.readouterr()
        began_at = self.cluster.clock.now()
        with pytest.MonkeyPatch.context() as patch:
            if typed is not None:
                patch.setattr(sys, "stdin", Terminal(typed))
                patch.setattr(sys.stdout, "isatty", lambda: True)
                patch.setattr(sys.stderr, "isatty", lambda: True)
            self.status = main(shlex.split(line.removeprefix("lockdoctor ")))
        self.took_s = self.cluster.clock.now() - began_at
        return "".join(self._capfd.readouterr())

    def json(self, line):
        return json.JSONDecoder().raw_decode(self.run(f"{line} --format json"))[0]


def revoke_steps(screen):
    """Return the `revoke` commands on a screen, each on one line."""
    joined = re.sub(r"\\\n *", "", screen)
    lines = (line.partition("lockdoctor revoke")[1:] for line in joined.splitlines())
    return [(start + rest).partition("   (")[0] for start, rest in lines if start]


def unwrapped(screen):
    return " ".join(screen.split())


@contextlib.contextmanager
def open_incident(directory, capfd):
    """Yield an Incident on an empty cluster."""
    cluster = FakeCluster(FakeClock())
    with machine(directory, cluster.clock, cluster):
        yield Incident(cluster, capfd)


def keys_of(incident):
    return {key.decode() for key in incident.cluster.key_names}


def put(incident, *keys, value="worker-1"):
    """Write plain keys, each on a session of its own."""
    for key in keys:
        incident.cluster.put(key.encode(), value.encode(), incident.cluster.session(15))
