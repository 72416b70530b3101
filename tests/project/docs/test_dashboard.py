"""The dashboard's queries and the alert rules, in a real Prometheus that reads `serve`."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.project.docs.alerts import RULES
from tests.project.docs.test_monitoring import dashboard
from tests.support.factories.checks import a_healthy_lock, a_leak
from tests.support.factories.live_states import every_event
from tests.support.factories.reports import a_report
from tests.support.serve.site import RunningSite

START_S = 60.0

OF_CHECKS = {"Check duration"}
"""Panels on metrics that only `check --textfile` writes."""


class Prometheus:
    """A running Prometheus."""

    def __init__(self, address: str) -> None:
        self._address = address

    def get(self, path: str, **query: str) -> Any:
        """Return the data of an answer of its API."""
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        with urllib.request.urlopen(url, timeout=20) as answer:  # our own server
            return json.load(answer)["data"]

    def values(self, expression: str) -> list[float]:
        """Return the values of an expression now, for all instances, clusters and prefixes."""
        every = re.sub(r"\$\w+", ".*", expression)
        return [float(each["value"][1]) for each in self.get("query", query=every)["result"]]


@pytest.fixture(scope="module")
def site() -> Iterator[RunningSite]:
    """A cluster with findings, one without, and one that was never reached."""
    with RunningSite(["worst", "well", "dead"]) as started:
        started.show(a_report(a_leak(), a_healthy_lock()), *every_event(), cluster="worst")
        started.show(a_report(), cluster="well")
        yield started


@pytest.fixture(scope="module")
def prometheus(site: RunningSite, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """It has read the server at least twice, so that counters have a rate."""
    program = shutil.which("prometheus")
    if program is None:
        missing = "no prometheus in PATH; on Debian: apt-get install prometheus"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(missing)
    folder = tmp_path_factory.mktemp("prometheus")
    target = site.url.removeprefix("http://")
    (folder / "prometheus.yml").write_text(
        f"global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{RULES}]\n"
        f"scrape_configs: [{{job_name: lockdoctor, static_configs: [{{targets: ['{target}']}}]}}]\n"
    )
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    words = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    log = folder / "log"
    with log.open("w") as out:
        process = subprocess.Popen(
            [program, *words, f"--web.listen-address={address}"], cwd=folder, stdout=out, stderr=out
        )
    try:
        started = Prometheus(address)
        _wait(started, process, log)
        yield started
    finally:
        process.terminate()
        process.wait(START_S)


def _wait(prometheus: Prometheus, process: subprocess.Popen[bytes], log: Path) -> None:
    until = time.monotonic() + START_S
    while process.poll() is None and time.monotonic() < until:
        try:
            if prometheus.values("count_over_time(lockdoctor_up[1m]) >= 2"):
                return
        except OSError:  # it does not listen yet, or still reads its files
            pass
        time.sleep(0.2)
    pytest.fail(log.read_text())


@pytest.mark.parametrize("panel", dashboard()["panels"], ids=lambda panel: str(panel["title"]))
def test_a_panel_has_values(panel: dict[str, Any], prometheus: Prometheus) -> None:
    """Each query is valid, and finds what the server writes."""
    found = [prometheus.values(target["expr"]) for target in panel["targets"]]

    assert any(found) or panel["title"] in OF_CHECKS, panel["targets"]


def test_the_status_is_the_worst_by_its_meaning(prometheus: Prometheus) -> None:
    """A cluster that cannot be read hides no CRITICAL of another: 3 is UNKNOWN, 2 CRITICAL."""
    (panel,) = (each for each in dashboard()["panels"] if each["title"] == "Status")

    assert sorted(prometheus.values("lockdoctor_status")) == [0, 2, 3]
    assert prometheus.values(panel["targets"][0]["expr"]) == [2]


def test_the_rules_are_evaluated(prometheus: Prometheus) -> None:
    """Without an error, and the CRITICAL one fires."""
    (group,) = prometheus.get("rules")["groups"]
    states = {rule["name"]: rule["state"] for rule in group["rules"]}

    assert {rule["health"] for rule in group["rules"]} == {"ok"}
    assert states["EtcdLockFindingCritical"] == "firing"
    assert states["EtcdLockCheckUnknown"] == "pending"
