"""Notifications sent to a real Alertmanager."""

import json
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.commands.check.notify.delivery import parse_destination
from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.runtime.clock import SystemClock
from tests.support.factories.checks import a_check_result
from tests.support.factories.notifications import LINK, PROGRAM, Recipient, many_findings
from tests.support.programs import installed


@pytest.fixture
def alertmanager(tmp_path: Path) -> Iterator[str]:
    """The address of an Alertmanager whose only receiver discards alerts."""
    program = installed("prometheus-alertmanager", "prometheus-alertmanager")
    (tmp_path / "alertmanager.yml").write_text("{route: {receiver: a}, receivers: [{name: a}]}")
    host = f"127.0.0.1:{reserve_port()}"
    flags = ["--config.file=alertmanager.yml", "--storage.path=data", "--cluster.listen-address="]
    with subprocess.Popen(
        [program, *flags, f"--web.listen-address={host}"], cwd=tmp_path, stderr=subprocess.PIPE
    ) as process:
        try:
            assert process.stderr is not None
            assert any(b"Listening on" in line for line in process.stderr)
            yield host
        finally:
            process.kill()


def alerts(host: str) -> Any:
    with urllib.request.urlopen(f"http://{host}/api/v2/alerts") as answer:
        return json.load(answer)


@pytest.mark.parametrize(("ahead_s", "lasted_s"), [(0, 60), (30, 300), (30, 1)])
def test_alertmanager_gets_one_alert_per_finding_and_resolves_them(
    alertmanager: str, ahead_s: int, lasted_s: int
) -> None:
    to, at = parse_destination(f"alertmanager+http://{alertmanager}"), SystemClock().now() + ahead_s
    recipient = Recipient(PROGRAM)

    to.send(recipient.receive(many_findings(), at - lasted_s), time.monotonic() + 10)
    firing = alerts(alertmanager)
    to.send(recipient.receive(a_check_result(), at), time.monotonic() + 10)

    assert [alert["labels"]["severity"] for alert in firing].count("critical") == 1
    assert len(firing) == 12
    assert {alert["generatorURL"] for alert in firing} == {LINK}
    assert alerts(alertmanager) == []
