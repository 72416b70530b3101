"""A busy etcd: clients write, acquire locks and wait for them, and one lock is leaked."""

import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import final

from tests.benchmarks.writes import put_data
from tests.support.etcd.servers import EtcdServer, GrpcProxy
from tests.support.go_programs import build
from tests.support.lock_clients import GoClient, etcdctl_lock, find_etcdctl, python_lock
from tests.support.tmpfs import find_tmpfs

PREFIX = "/my-lock/"
LEAKED = f"{PREFIX}orders"
WRITES_PER_S = 200

DATA_KEYS = 3000
"""Enough keys for several pages, because pages after the second are read differently."""

ERRORS = re.compile(
    r'^(?:panic|fatal error): .*|^.*"level":"(?:error|dpanic|panic|fatal)".*|^.* [EC] \| .*',
    re.MULTILINE,
)
"""Matches error lines in etcd's log: from the Go runtime, from 3.5 and later, and from 3.4."""

CLIENT_LEFT = re.compile(
    r"loopyWriter\.run returning.*write: (?:broken pipe|connection reset)"
    r"|failed to put a watch response on the watcher's proxy stream channel"
)
"""
The proxy's errors about a single client, whose own report is checked instead.

The client disconnected during a response, or the proxy dropped its watch after a delay of 50ms.
"""

ERROR_CHARACTERS = 200


@final
class Scene:
    """An etcd of a given release with its clients, and optionally a gRPC proxy in front."""

    def __init__(self, folder: Path, binary: Path, *, ttl_s: int, has_proxy: bool = False) -> None:
        """
        Choose the server; the context starts it and the clients.

        Args:
            ttl_s: The TTL of all leases, on which the length of a scan depends.
            has_proxy: Whether lockdoctor connects to the release's own gRPC proxy.
        """
        self.server = EtcdServer(folder, binary=binary)
        self.folder = folder
        self.held: dict[str, str] = {}
        """The holder's key for each lock that stays held throughout the scene."""
        self._ttl_s = ttl_s
        self._proxy = GrpcProxy(self.server) if has_proxy else None
        self._clients = ExitStack()

    @property
    def address(self) -> str:
        """Return the address that lockdoctor connects to."""
        return self._proxy.address if self._proxy else self.server.address

    def faults(self) -> list[str]:
        """Return the faults of the servers: an exit, or an error in a log."""
        faults = [] if self.server.is_running else ["etcd has ended"]
        logs = [self.folder / "etcd.log"]
        if self._proxy:
            faults += [] if self._proxy.is_running else ["the proxy has ended"]
            logs.append(self._proxy.log)
        for log in logs:
            lines = ERRORS.findall(log.read_text("utf-8", errors="replace"))
            errors = [line for line in lines if not CLIENT_LEFT.search(line)]
            faults += [f"{log.name} has {errors[0][:ERROR_CHARACTERS]}"] if errors else []
        return faults

    def __enter__(self) -> Scene:
        """Start the servers and the clients, and wait until the locks are held."""
        with ExitStack() as started:
            started.enter_context(self.server)
            if self._proxy:
                started.enter_context(self._proxy)
            put_data(self.server.address, f"{PREFIX}done/".encode(), DATA_KEYS, size=100)
            self._start_clients(started)
            self._clients = started.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the clients and the servers."""
        self._clients.close()

    def _start_clients(self, started: ExitStack) -> None:
        etcdctl = find_etcdctl()
        assert etcdctl is not None
        go, ttl_s = GoClient(build("lockclient"), self.server.endpoint), self._ttl_s
        holders = {
            LEAKED: go.start("leak", LEAKED, ttl=ttl_s),
            f"{PREFIX}upload": etcdctl_lock(
                etcdctl, self.server.endpoint, f"{PREFIX}upload", ttl=ttl_s
            ),
            "/locks/report": python_lock(self.server.address, "report", ttl=ttl_s),
        }
        for holder in holders.values():
            started.enter_context(holder)
        for name, holder in holders.items():
            (locked,) = holder.wait_for("locked")
            self.held[name] = locked["key"]
        healthy = {"n": 4, "locks": 2, "hold": "50ms", "pause": "50ms"}
        started.enter_context(go.start("wait", LEAKED, ttl=ttl_s, n=2)).wait_for("session", 2)
        started.enter_context(go.start("work", f"{PREFIX}job", ttl=ttl_s, **healthy))
        started.enter_context(go.start("write", f"{PREFIX}state/", rate=WRITES_PER_S, n=10))


@contextmanager
def open_scene(binary: Path, *, ttl_s: int, has_proxy: bool = False) -> Iterator[Scene]:
    """
    Start a scene whose files are in memory.

    While etcd waits for a busy disk, it does not even answer a request for its status. A command
    that starts then rightly gives up after the dial timeout.
    """
    with (
        tempfile.TemporaryDirectory(prefix="lockdoctor-scene-", dir=find_tmpfs()) as directory,
        Scene(Path(directory), binary, ttl_s=ttl_s, has_proxy=has_proxy) as scene,
    ):
        yield scene
