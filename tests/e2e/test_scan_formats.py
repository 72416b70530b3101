"""The JSON, CSV and HTML output of `lockdoctor scan` against a real etcd."""

import csv
import json
import os
import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from jsonschema import Draft202012Validator, FormatChecker

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.commands.demo.scenarios import run_workloads
from lockdoctor.output.json.schemas import schema_text
from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer

pytestmark = [pytest.mark.etcd, pytest.mark.slow]


def test_real_scan_produces_valid_json_csv_and_html(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    # A first scan imports its modules. On a busy machine that outlasts the crashed client's lease.
    scan(etcd.endpoint, prefix, "--window", "0")
    with (
        run_workloads(etcd.address, prefix) as service,
        closing(LockClient(etcd.address)) as client,
    ):
        service.serve_requests()
        crashed = client.open_session(12)
        Mutex(crashed, prefix + b"backup").enqueue()
        crashed.orphan()
        client.open_session(12)  # it stays without a key
        client.etcd.put(prefix + b"stuck", b"")  # no lease and no value: a lock under --kind lock
        scanned = scan(etcd.endpoint, prefix)
        args = ("--kind", "lock", "--window", "0", "--no-history", "-o", "csv", "--html", "x.html")
        listed = subprocess.run(
            [sys.executable, "-m", "lockdoctor", "scan", prefix, *args],
            env={**os.environ, "ETCDCTL_ENDPOINTS": etcd.endpoint},
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )

    schema = json.loads(schema_text("report"))
    Draft202012Validator(schema, format_checker=FormatChecker()).validate(scanned.document)
    assert scanned.status == 1, scanned.stderr
    assert {"expiring", "undetermined", "healthy", "suspected-leak"} <= {*scanned.verdicts.values()}
    assert scanned.document["sessions"]

    names = {line["lock"] for line in csv.DictReader(listed.stdout.splitlines(), strict=True)}
    html = (tmp_path / "x.html").read_text()
    assert prefix.decode() in names, listed.stderr
    # The HTML report is read in another shell, where ETCDCTL_ENDPOINTS is not set.
    command = f"--lock-key {prefix.decode()}stuck --endpoints {etcd.endpoint}"
    assert command in re.sub("<[^>]*>", "", html)
