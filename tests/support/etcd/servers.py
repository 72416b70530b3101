"""Test etcd servers that support TLS, freezing, restarts and multi-member clusters."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import final

from lockdoctor.etcd import local_server as etcd_server
from tests.support.lock_clients import eventually

STOP_TIMEOUT_S = 10.0
START_TIMEOUT_S = 20.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerTls:
    """The PEM files for TLS between a server and its clients."""

    cert: Path
    key: Path
    client_ca: Path | None = None
    """The CA of the clients' certificates; None requires no client certificate."""

    @property
    def flags(self) -> list[str]:
        """Return the files as etcd's flags."""
        flags = ["--cert-file", str(self.cert), "--key-file", str(self.key)]
        if self.client_ca is not None:
            flags += ["--client-cert-auth", "--trusted-ca-file", str(self.client_ca)]
        return flags


@final
class EtcdServer(etcd_server.EtcdServer):
    """The demo's server, extended with TLS and fault injection."""

    waits_for_disk = True
    """Whether writes are fsynced, as benchmarks require."""

    def __init__(
        self,
        folder: Path,
        *,
        binary: str | os.PathLike[str] | None = None,
        name: str = "demo",
        tls: ServerTls | None = None,
        flags: Sequence[str] = (),
    ) -> None:
        """
        Choose the binary and ports; start() starts the process.

        Args:
            folder: The directory for the server's data and log.
            binary: The etcd executable; None searches for one.
            name: The member's name in its cluster.
            tls: The TLS files for clients; None means plain HTTP.
            flags: Extra etcd flags, which override the defaults.
        """
        super().__init__(folder, Path(binary).resolve() if binary else etcd_server.find_etcd())
        self.name = name
        self.tls = tls
        self._flags = flags
        self._members: Mapping[str, str] = {name: self.peer_url}

    @property
    def endpoint(self) -> str:
        """Return the URL for clients."""
        return f"{'https' if self.tls else 'http'}://{self.address}"

    @property
    def flags(self) -> list[str]:
        """Return etcd's flags."""
        members = ",".join(f"{name}={url}" for name, url in self._members.items())
        own = ["--name", self.name, "--initial-cluster", members, *self._flags]
        own += [] if self.waits_for_disk else ["--unsafe-no-fsync"]
        return [*super().flags, *(self.tls.flags if self.tls else ()), *own]

    @property
    def pid(self) -> int:
        """Return the process ID of the running server."""
        return self._running().pid

    def start(self, *, wait: bool = True, initial_cluster: Mapping[str, str] | None = None) -> None:
        """
        Start the server.

        Args:
            wait: Return only when the server answers, which requires a quorum.
            initial_cluster: The peer URL of every member by name. Every member needs the same list
                at its first start; later starts ignore it.
        """
        self._members = initial_cluster or self._members
        self.launch()
        if wait:
            self.wait_until_ready()

    def stop(self) -> None:
        """Shut the server down, and kill it if that takes too long."""
        if self._process is not None:
            self._process.terminate()
            self._process.send_signal(signal.SIGCONT)  # a frozen process cannot handle the signal
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(STOP_TIMEOUT_S)
        self.kill()

    def restart(self, *, wait: bool = True) -> None:
        """Stop the server, and start it with the same data and ports."""
        self.stop()
        self.start(wait=wait)

    def freeze(self) -> None:
        """Freeze the process; its sockets stay open without answering."""
        process = self._running()
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)  # its threads can keep running briefly

    def thaw(self) -> None:
        """Resume a frozen process."""
        self._running().send_signal(signal.SIGCONT)

    def __enter__(self) -> EtcdServer:
        """Start the server, and wait until it answers."""
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the server."""
        self.stop()

    def _running(self) -> subprocess.Popen[bytes]:
        assert self._process is not None, f"the etcd server {self.name} is not running"
        return self._process


@final
class EtcdServers:
    """A cluster of several members."""

    def __init__(
        self,
        folder: Path,
        *,
        size: int = 3,
        binary: str | os.PathLike[str] | None = None,
        tls: ServerTls | None = None,
        flags: Sequence[str] = (),
    ) -> None:
        """Choose binary and ports of all members; start() starts the processes."""
        self.members = [
            EtcdServer(
                folder / f"member{number}",
                binary=binary,
                name=f"member{number}",
                tls=tls,
                flags=flags,
            )
            for number in range(1, size + 1)
        ]

    @property
    def endpoints(self) -> tuple[str, ...]:
        """Return the URL of each member for clients."""
        return tuple(member.endpoint for member in self.members)

    def start(self) -> None:
        """Start all members, and wait until each one answers."""
        peers = {member.name: member.peer_url for member in self.members}
        for member in self.members:
            member.start(wait=False, initial_cluster=peers)
        for member in self.members:
            member.wait_until_ready()

    def stop(self) -> None:
        """Kill all members: after a shutdown of some, the rest would wait for a quorum."""
        for member in self.members:
            member.kill()

    def __enter__(self) -> EtcdServers:
        """Start all members, and wait until each one answers."""
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """Stop all members."""
        self.stop()


@final
class GrpcProxy:
    """The gRPC proxy from a server's binary, running in front of that server."""

    def __init__(self, server: EtcdServer) -> None:
        """Choose a port; the context starts the process."""
        self.address = f"{etcd_server.LOOPBACK}:{etcd_server.reserve_port()}"
        self.log = server.directory / "proxy.log"
        self._server = server
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def is_running(self) -> bool:
        """Return whether the process exists."""
        return self._process is not None and self._process.poll() is None

    def __enter__(self) -> GrpcProxy:
        """Start the proxy, and wait until it listens."""
        own = ["--listen-addr", self.address, "--advertise-client-url", self.address]
        command = [str(self._server.binary), "grpc-proxy", "start", *own]
        with self.log.open("wb") as log:
            self._process = subprocess.Popen(
                [*command, "--endpoints", self._server.address],
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        eventually(lambda: b"started gRPC proxy" in self.log.read_bytes(), within_s=START_TIMEOUT_S)
        return self

    def __exit__(self, *_: object) -> None:
        """Kill the proxy."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()
