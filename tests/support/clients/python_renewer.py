"""
Play the Python programs that --local must tell apart by the keepalive replies in their memory.

Usage: python_renewer.py ENDPOINT ROLE [KEY | LEASE]

Prints one JSON line when it is ready. CACERT names the CA for TLS.
"""

import base64
import contextlib
import http.client
import json
import os
import queue
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

TTL_S = 60
"""So long that no lease expires on a busy machine."""

PERIOD_S = 0.2

URL, CACERT = urlsplit(sys.argv[1]), os.environ.get("CACERT")


def connect() -> Any:
    import lockdoctor.etcd.protos  # noqa: F401, PLC0415  # makes etcd3 load on today's protobuf

    import etcd3  # isort: skip  # noqa: PLC0415  # slow, and not for every role

    return etcd3.client(host=URL.hostname, port=URL.port, ca_cert=CACERT)


class Gateway:
    """A client of etcd's HTTP gateway, on one connection."""

    def __init__(self) -> None:
        host, port = str(URL.hostname), URL.port
        self.connection = (
            http.client.HTTPSConnection(
                host, port, context=ssl.create_default_context(cafile=CACERT)
            )
            if CACERT
            else http.client.HTTPConnection(host, port)
        )
        self.replies: list[bytes] = []
        """Kept, so that a former renewer is certain to have one."""

    def call(self, path: str, **request: object) -> Any:
        self.connection.request("POST", f"/v3/{path}", json.dumps(request))
        reply = self.connection.getresponse().read()
        self.replies[:] = [*self.replies[-3:], reply]
        return json.loads(reply)

    def put(self, key: str, lease: int = 0) -> None:
        self.call("kv/put", key=base64.b64encode(key.encode()).decode(), lease=lease)


def repeat(lease: int, action: Callable[[], object], **fields: object) -> None:
    """Say that the role has begun, and go on with it."""
    action()
    event = {"event": "ready", "pid": os.getpid(), "lease": f"{lease:016x}", **fields}
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()
    while True:
        time.sleep(PERIOD_S)
        action()


def etcd3_lock(key: str) -> None:
    lock = connect().lock(key.removeprefix("/locks/"), ttl=TTL_S)
    lock.acquire()
    repeat(lock.lease.id, lock.refresh)


def stream_lock(key: str) -> None:
    """Renew on one stream, as etcd's gRPC proxy needs. It answers every third of the TTL."""
    client = connect()
    lease = client.lease(6)
    client.put(key, "", lease=lease)
    request = sys.modules["etcd3.etcdrpc"].LeaseKeepAliveRequest(ID=lease.id)
    requests: queue.SimpleQueue[object] = queue.SimpleQueue()
    replies = client.leasestub.LeaseKeepAlive(iter(requests.get, None))
    repeat(lease.id, lambda: (requests.put(request), next(replies)))


def gateway_lock(key: str) -> None:
    gateway = Gateway()
    lease = int(gateway.call("lease/grant", TTL=TTL_S)["ID"])
    gateway.put(key, lease)
    repeat(lease, lambda: gateway.call("lease/keepalive", ID=lease))


def grant(key: str) -> None:
    """Grant a lease and write its key, but leave the keepalives to another process."""
    client = connect()
    lease = client.lease(TTL_S)
    client.put(key, "", lease=lease)
    repeat(lease.id, lambda: None)


def renew_and_fork(lease: str) -> None:
    """Keep a lease alive, beside a child that has inherited a reply and the connection."""
    gateway = Gateway()
    gateway.call("lease/keepalive", ID=int(lease, 16))
    parent_alive, _held_by_parent = os.pipe()
    if not (child := os.fork()):
        os.close(_held_by_parent)
        os.read(parent_alive, 1)
        os._exit(0)
    repeat(int(lease, 16), lambda: gateway.call("lease/keepalive", ID=int(lease, 16)), child=child)


def renew_once(lease: str) -> None:
    """Be a former renewer, which still uses its connections."""
    client, gateway = connect(), Gateway()
    list(client.refresh_lease(int(lease, 16)))
    gateway.call("lease/keepalive", ID=int(lease, 16))
    repeat(int(lease, 16), lambda: client.get("unrelated"))


def observe(lease: str) -> None:
    client, gateway, lease_id = connect(), Gateway(), int(lease, 16)
    repeat(
        lease_id,
        lambda: (client.get_lease_info(lease_id), gateway.call("lease/timetolive", ID=lease_id)),
    )


def wait(key: str) -> None:
    """Try the lock again and again, and keep a lease of its own alive meanwhile."""
    client = connect()
    lease = client.lease(TTL_S)
    # `get` would make an int of the holder's lease ID, and a look at that moment would rightly list
    # this process as a candidate.
    repeat(lease.id, lambda: (client.get_response(key), lease.refresh()))


def write(key: str) -> None:
    """Raise etcd's revision, as the other programs of a cluster do."""
    gateway = Gateway()
    repeat(0, lambda: gateway.put(key))


def proxy() -> None:
    """Forward TCP connections to etcd, as a program that lockdoctor does not know."""
    listener = socket.create_server(("127.0.0.1", 0))

    def copy(source: socket.socket, target: socket.socket) -> None:
        passed: list[bytes] = []
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                passed[:] = [*passed[-7:], data]
                target.sendall(data)

    def accept() -> None:
        while True:
            ends = listener.accept()[0], socket.create_connection((URL.hostname, URL.port or 0))
            for pair in (ends, ends[::-1]):
                threading.Thread(target=copy, args=pair, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    repeat(0, lambda: None, endpoint=f"http://127.0.0.1:{listener.getsockname()[1]}")


globals()[sys.argv[2].replace("-", "_")](*sys.argv[3:])
