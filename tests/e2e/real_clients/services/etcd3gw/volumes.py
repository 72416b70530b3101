"""Resizes each tenant's volume under a lock of etcd3gw. service.py describes the protocol."""

import sys
import time

from etcd3gw.client import Etcd3Client

HOST, PORT = sys.argv[1].split(":")
TTL_S = int(sys.argv[2])
client = Etcd3Client(host=HOST, port=int(PORT))


def resize(tenant, items):
    lock = client.lock(f"volume-{tenant}", ttl=TTL_S)
    if not lock.acquire():
        return "busy"
    if not items:
        return "empty"  # the bug: the lock is not released
    time.sleep(items / 10)
    lock.release()
    return "done"


for line in sys.stdin:
    name, count = line.split()
    print(resize(name, int(count)), flush=True)  # noqa: T201
