"""`lockdoctor guard` with a real etcd behind a slow link."""

import json
import sys
import time
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

BYTES_PER_S = 2_000_000

SUITE = """
import sys
import lockdoctor.etcd.protos
import etcd3
host, port = sys.argv[1].split(":")
client = etcd3.client(host=host, port=int(port))
for number in range(120):
    client.put(f"/suite/data/{number}", b"x" * 100_000)
session = client.lease(300)
client.put(f"/suite/orders/{session.id:x}", "", lease=session)
client.delete_prefix("/suite/")
if sys.argv[2] == "closed":
    session.revoke()
client.put("/elsewhere", "")
"""
"""Writes 12 MB, locks, and deletes all its keys. Leaves its session open unless "closed"."""


@pytest.mark.parametrize(
    ("session", "status", "kinds"), [("open", 1, ["session"]), ("closed", 0, [])]
)
def test_suite_that_writes_megabytes_fails_only_if_it_leaves_its_session_open(
    etcd_binary: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    session: str,
    status: int,
    kinds: list[str],
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with EtcdServer(tmp_path, binary=etcd_binary) as server, Relay(server.address) as relay:
        relay.on_answer = lambda chunk: time.sleep(len(chunk) / BYTES_PER_S)
        flags = [
            "--endpoints",
            relay.address,
            "--prefix",
            "/suite/",
            "--window",
            "2s",
            "-o",
            "json",
        ]
        suite = [sys.executable, "-c", SUITE, server.address, session]

        assert main(["guard", *flags, "--", *suite]) == status

    document = json.loads(capfd.readouterr().out)
    assert [leftover["kind"] for leftover in document["leftovers"]] == kinds
    assert document["has_written"] is True
