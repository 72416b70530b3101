"""Writes each tenant's report under a lock of python-etcd3. service.py describes the protocol."""

import sys
import time

import etcd3

HOST, PORT = sys.argv[1].split(":")
TTL_S = int(sys.argv[2])
etcd = etcd3.client(host=HOST, port=int(PORT))


def write_report(tenant, items):
    lock = etcd.lock(f"report-{tenant}", ttl=TTL_S)
    if not lock.acquire(timeout=5):
        return "busy"
    if not items:
        return "empty"  # the bug: the lock is not released
    time.sleep(items / 10)
    lock.release()
    return "done"


for line in sys.stdin:
    name, count = line.split()
    print(write_report(name, int(count)), flush=True)  # noqa: T201
