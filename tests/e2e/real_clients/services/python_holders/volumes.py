"""
Holds, waits for or reads the locks of a Python library. Usage: ADDRESS LIBRARY ROLE NAME...

Once it does so, it prints the PID of the process that plays the role.
"""

import os
import sys
import threading
import time

import etcd3
from etcd3gw.client import Etcd3Client
from tooz import coordination

ADDRESS, LIBRARY, ROLE, *NAMES = sys.argv[1:]
HOST, PORT = ADDRESS.split(":")
TTL_S = 15
UNRENEWED_TTL_S = 600


def connect():
    """Return a client that has `lock(name, ttl)`, and a function that reads all keys."""
    if LIBRARY == "etcd3":
        client = etcd3.client(host=HOST, port=int(PORT))
        return client, lambda: [metadata.lease_id for _, metadata in client.get_prefix("/")]
    client = Etcd3Client(host=HOST, port=int(PORT))
    return client, lambda: [int(metadata["lease"]) for _, metadata in client.get_prefix("/")]


def refresh(lock):
    while True:
        time.sleep(TTL_S / 3)
        lock.refresh()
        lock.is_acquired()  # with etcd3gw, its response overwrites the keepalive reply


def hold(ttl_s):
    """Acquire the locks, and return them."""
    if LIBRARY == "tooz":
        url = f"etcd3+http://{ADDRESS}?lock_timeout={ttl_s}&timeout={ttl_s}"
        coordinator = coordination.get_coordinator(url, b"volume-service")
        coordinator.start(start_heart=True)
        locks = [coordinator.get_lock(name.encode()) for name in NAMES]
    else:
        client, _ = connect()
        locks = [client.lock(name, ttl=ttl_s) for name in NAMES]
    for lock in locks:
        assert lock.acquire()
        if LIBRARY != "tooz" and ttl_s == TTL_S:
            threading.Thread(target=refresh, args=(lock,), daemon=True).start()
    return locks


def wait():
    lock = connect()[0].lock(NAMES[0], ttl=TTL_S)
    threading.Thread(target=lock.acquire, args=(UNRENEWED_TTL_S,), daemon=True).start()


def read():
    client, read_keys = connect()
    return client, read_keys()


def hold_and_fork():
    """Leave the role to a child, which inherits the locks but not the threads that renew them."""
    locks = hold(TTL_S)
    if os.fork():
        threading.Event().wait()
    return locks


ROLES = {
    "hold": lambda: hold(TTL_S),
    "hold-unrenewed": lambda: hold(UNRENEWED_TTL_S),
    "wait": wait,
    "read": read,
    "fork": hold_and_fork,
}
kept = ROLES[ROLE]()
print(os.getpid(), flush=True)  # noqa: T201
threading.Event().wait()
