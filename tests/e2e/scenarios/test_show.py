"""`lockdoctor show` on a lock that a Go client has leaked."""

import json
import re
from pathlib import Path

import pytest

from tests.support.commands.scan import run_in_process
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient

pytestmark = [pytest.mark.etcd, pytest.mark.go]

TTL_S = 3


def run_show(etcd: EtcdServer, *args: str) -> tuple[int, str, str]:
    result = run_in_process(["show", "--endpoints", etcd.endpoint, "--no-history", *args])
    return result["status"], result["stdout"], result["stderr"]


def test_leaked_lock_is_shown_by_name_by_lease_and_as_html(
    etcd: EtcdServer, go: GoClient, prefix: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LINES", "40")  # with these long commands, 24 leave no room for the chart
    name = prefix.decode() + "orders"
    html = tmp_path / "orders.html"
    with go.start("leak", name, ttl=TTL_S) as leak:
        lease = leak.wait_for("locked")[0]["lease"]
        status, out, _ = run_show(etcd, name, "--max-hold=1s", "--window=4s", f"--html={html}")
        by_lease, document, _ = run_show(etcd, lease, "--window=0", "--format=json")

    assert status == 1
    assert re.match(rf"Lock: +{name} .*\nStatus: +leaked: ", out)
    assert re.search(rf"Lease: +{lease.lstrip('0')} +TTL ", out)
    assert "█" in out
    assert "leaked" in html.read_text().replace("has leaked", "")
    assert by_lease == 0
    (lock,) = json.loads(document)["locks"]
    assert lock["name"] == name


def test_unknown_lock_name_exits_3_with_one_line(etcd: EtcdServer, prefix: bytes) -> None:
    status, out, err = run_show(etcd, prefix.decode() + "nothing")

    assert (status, out) == (3, "")
    assert err.count("\n") == 1
    assert "Check the name and the cluster." in err
