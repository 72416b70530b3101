"""Exports each tenant under a refreshed lock of python-etcd3. service.py describes the protocol."""

import os
import sys
import threading
import time

import etcd3

HOST, PORT = sys.argv[1].split(":")
TTL_S = 20
USER, PASSWORD = os.environ.get("ETCD_USER"), os.environ.get("ETCD_PASSWORD")
etcd = etcd3.client(host=HOST, port=int(PORT), user=USER, password=PASSWORD)
etcd.call_credentials = None  # gRPC refuses these without TLS, and the metadata has the token too


def refresh(lock, finished):
    while not finished.wait(TTL_S / 3):
        lock.refresh()


def export(tenant, items):
    lock = etcd.lock(f"export-{tenant}", ttl=TTL_S)
    if not lock.acquire(timeout=5):
        return "busy"
    finished = threading.Event()
    threading.Thread(target=refresh, args=(lock, finished), daemon=True).start()
    if not items:
        return "empty"  # the bug: the lock is not released
    time.sleep(items / 10)
    finished.set()
    lock.release()
    return "done"


for line in sys.stdin:
    name, count = line.split()
    print(export(name, int(count)), flush=True)  # noqa: T201
