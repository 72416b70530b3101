"""`revoke --sessions` on a real etcd: its watch of all keys, and a role that may not open it."""

import base64
import json
import subprocess
import threading
import urllib.request
from contextlib import contextmanager, suppress

import pytest

from tests.support.commands.incident import unwrapped
from tests.support.commands.scan import run_in_process
from tests.support.etcd.servers import EtcdServer

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

IDLE, BUSY, TTL_S = 0x694DA2B1945DBC01, 0x694DA2B1945DBC02, 30
SCRIPT = ("revoke", "-p", "/l/", "--sessions", "--force", "--yes", "--no-history")


@pytest.fixture
def server(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        for lease in (IDLE, BUSY):
            call(started, "lease/grant", ID=lease, TTL=TTL_S)
        yield started


def call(server, method, **fields):
    """Send a request through etcd's JSON gateway."""
    address, body = server.endpoint.removeprefix("http://"), json.dumps(fields).encode()
    with urllib.request.urlopen(f"http://{address}/v3/{method}", body, timeout=30) as response:
        return json.load(response)


@contextmanager
def repeating(action):
    stop = threading.Event()

    def repeat():
        while not stop.wait(0.5):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def revoke(server, tmp_path, *flags):
    journal = f"--journal={tmp_path / 'journal'}"
    return unwrapped(
        run_in_process([*SCRIPT, f"--endpoints={server.endpoint}", journal, *flags])["stdout"]
    )


def test_session_that_briefly_locks_under_another_prefix_is_spared(server, tmp_path):
    key = base64.b64encode(b"/m/job/%x" % BUSY).decode()

    def work():
        for lease in (IDLE, BUSY):
            call(server, "lease/keepalive", ID=lease)
        call(server, "kv/put", key=key, lease=BUSY)
        call(server, "kv/deleterange", key=key)

    with repeating(work):
        screen = revoke(server, tmp_path)

    assert call(server, "lease/leases")["leases"] == [{"ID": str(BUSY)}], screen
    assert "Not read" not in screen


def test_script_with_a_role_for_one_prefix_still_revokes_and_says_what_it_missed(
    server, etcdctl, tmp_path
):
    def run(line):
        command = [str(etcdctl), f"--endpoints={server.endpoint}", *line.split()]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    for line in (
        f"lease revoke {BUSY:x}",
        *("user add root:secret", "role add root", "user grant-role root root"),
        *("user add freer:writes", "role add freer", "user grant-role freer freer"),
        "role grant-permission freer readwrite --prefix /l/",
        "auth enable",
    ):
        run(line)

    def work():
        # The lease is gone once the script has revoked it.
        with suppress(subprocess.CalledProcessError):
            run(f"--user=root:secret lease keep-alive --once {IDLE:x}")

    with repeating(work):
        screen = revoke(server, tmp_path, "--user=freer:writes")

    assert "may look idle: this etcd user may not read all keys" in screen
    assert run("--user=root:secret lease list").strip() == "found 0 leases", screen
