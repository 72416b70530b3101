"""Runs etcd's gRPC proxy in front of a test server."""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lockdoctor.etcd.local_server import reserve_port
from tests.support.etcd.servers import EtcdServer

READY_TIMEOUT_S = 20.0


@contextmanager
def grpc_proxy(etcd: EtcdServer, folder: Path) -> Iterator[str]:
    """Start a proxy from the server's binary, and yield its address."""
    address = f"127.0.0.1:{reserve_port()}"
    listens = ("--listen-addr", address, "--advertise-client-url", address)
    command = [str(etcd.binary), "grpc-proxy", "start", "--endpoints", etcd.address, *listens]
    with (folder / "proxy.log").open("wb") as log:
        proxy = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            deadline = time.monotonic() + READY_TIMEOUT_S
            while not _listens(address):
                assert time.monotonic() < deadline, "the proxy does not listen"
                time.sleep(0.05)
            yield address
        finally:
            proxy.kill()
            proxy.wait()


def _listens(address: str) -> bool:
    host, _, port = address.partition(":")
    try:
        socket.create_connection((host, int(port))).close()
    except OSError:
        return False
    return True
