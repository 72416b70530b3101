"""A real Go service leaks in each request. The live page's steps, in a browser, clean up."""

import json
import re
import shlex
import time
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest

from lockdoctor.etcd.local_server import reserve_port
from tests.support.browser import Browser
from tests.support.commands.incident import revoke_steps
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES, build
from tests.support.lock_clients import LockClientProcess, eventually
from tests.support.processes.go_reader import NEEDS_GO_ON_AMD64
from tests.support.terminal import ForegroundProcess, program

pytestmark = [*NEEDS_GO_ON_AMD64, pytest.mark.slow]

LOCK = "/shop/orders"
CONFIG = '[[prefix]]\nprefix = "/shop/"\nmax_hold = "15s"\n'
CONFIRMATION = re.compile(rb"type (.+) to confirm: $")


def get(address, path):
    """Return the status of a request; None if the server does not listen yet."""
    with suppress(ConnectionError), closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request("GET", path)
        with connection.getresponse() as response:
            response.read()
            return response.status


def follow(command):
    """Run a step, confirm what it asks, and return all that it printed."""
    screen = b""
    with ForegroundProcess([*PROGRAM, *shlex.split(command)[1:]], columns=200) as step:
        while step.process.poll() is None:
            screen += (new := step.read_for(0.3))
            if new and (asked := CONFIRMATION.search(screen.rpartition(b"\n")[2])):
                step.type(asked[1].replace(b"the lock name", LOCK.encode()) + b"\n")
        screen += step.read_for(0.3)
    return re.sub(r"\x1b\[[\d;?]*\w", "", screen.decode()).replace("\r", "")


def test_steps_lead_to_the_fix_of_the_code_and_to_a_clean_page(etcd_binary, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "lockdoctor.toml").write_text(CONFIG)
    story, address = str(build("story")), f"127.0.0.1:{reserve_port()}"
    with (
        EtcdServer(tmp_path / "etcd", binary=etcd_binary) as etcd,
        LockClientProcess([story, etcd.endpoint, LOCK], read=json.loads) as shop,
        ForegroundProcess([*PROGRAM, "serve", f"--endpoints={etcd.address}", "--listen", address]),
        Browser(program("chromium"), tmp_path / "profile") as browser,
    ):

        def read_page():
            time.sleep(0.5)
            return browser.js("document.title + ' ' + document.querySelector('main').innerText")

        shop_address = shop.wait_for("pprof")[0]["address"]
        eventually(lambda: get(address, "/-/ready") == 200, within_s=60)
        browser.open(f"http://{address}/")
        for _ in range(20):
            get(shop_address, "/order")
        for _ in range(2):  # a real service collects at least every two minutes
            get(shop_address, "/debug/pprof/heap?gc=1")
        eventually(lambda: "1 leak and a session leak" in read_page(), within_s=60)
        page = read_page()
        commands = browser.js("[...document.querySelectorAll('pre')].map((it) => it.textContent)")

        (search,) = (command for command in commands if "--local" in command)
        found = follow(f"{search} --source {SOURCES / 'story'}")
        for step in revoke_steps(found):
            follow(step)
        eventually(lambda: re.search(r"leaked-session\s.*resolved", read_page()), within_s=60)
        last_page = read_page()

    assert "close every session" in page
    assert "(orders.go:18) needs a fix: add `defer session.Close()`" in found
    assert "No findings" in last_page
