"""One `scan --source` finds a forgotten release behind a helper, and its fix ends the leak."""

import contextlib
import json
import re
import shutil
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES, apply_fix, build
from tests.support.lock_clients import LockClientProcess
from tests.support.processes.clients import NO_WINDOW, screen

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("go"), reason="needs Go"),
]

WAREHOUSE = SOURCES / "warehouse"
STOCK = "internal/stock/stock.go"
LOCK = "/shop/locks/stock/sku-42"
OK = "<nil>"


@pytest.fixture
def private_etcd(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        yield started


@contextlib.contextmanager
def serving(source, etcd, root="/shop"):
    command = [str(build("warehouse", source)), etcd.endpoint, root]
    with LockClientProcess(command, read=json.loads) as process:
        yield process.wait_for("started")[0]["address"]


def request(address, path):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{address}/{path}", timeout=60) as response:
        return response.read().decode()


def line_of(text):
    lines = (WAREHOUSE / STOCK).read_text().splitlines()
    return next(number for number, line in enumerate(lines, 1) if text in line)


def test_source_alone_names_the_line_and_its_fix_ends_the_leak(private_etcd, tmp_path, monkeypatch):
    source, endpoint = shutil.copytree(WAREHOUSE, tmp_path / "warehouse"), private_etcd.endpoint
    monkeypatch.chdir(source)
    with serving(source, private_etcd) as address:
        assert request(address, "reserve/sku-42/11") == "sold out"
        assert "deadline exceeded" in request(address, "restock/sku-42/1")
        scanned = screen(endpoint, "scan", "/shop/", "--source", ".")
        shown = screen(endpoint, "show", LOCK, NO_WINDOW, "--source", ".")

    for text in (scanned, shown):
        assert (
            f"Code: {STOCK}:{line_of('// Reserve')} Reserve can return at line"
            f" {line_of('return errSoldOut')} without Release {STOCK}:"
        ) in text
        assert (
            "Restock release is deferred; a hang keeps the lock Fix: if it leaked in Reserve, "
            in text
        )
    apply_fix(source / STOCK, re.search("Fix: (.*?) restart", scanned)[1])

    with serving(source, private_etcd, "/fixed") as address, ThreadPoolExecutor() as pool:
        assert request(address, "reserve/sku-42/11") == "sold out"
        paths = ["reserve/sku-42/1", "restock/sku-42/1"] * 3
        assert list(pool.map(request, [address] * 6, paths)) == [OK] * 6  # and none overlapped
        assert scan(endpoint, b"/fixed/", NO_WINDOW).document["locks"] == []


@pytest.mark.parametrize("godebug", ["", "tracebackancestors=1"])
def test_profile_confirms_the_caller_outside_the_helper(godebug, private_etcd, monkeypatch):
    monkeypatch.setenv("GODEBUG", godebug)
    monkeypatch.chdir(WAREHOUSE)
    with serving(WAREHOUSE, private_etcd) as address:
        assert request(address, "reserve/sku-42/11") == "sold out"
        flags = (NO_WINDOW, f"--pprof={address}", "--source=.")
        text = screen(private_etcd.endpoint, "scan", "/shop/", *flags)

    assert (
        f"Code: {STOCK}:{line_of('// Reserve')} Reserve has returned without calling Release"
        f" (see line {line_of('return errSoldOut')})"
    ) in text
