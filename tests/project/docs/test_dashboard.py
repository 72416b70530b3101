"""The dashboard queries and alert rules, in a real Prometheus that scrapes `serve`."""

import json
import os
import re
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.project.docs.alerts import RULES
from tests.project.docs.operating import dashboard
from tests.support.factories.checks import a_healthy_lock, a_leak
from tests.support.factories.live_states import every_event
from tests.support.factories.reports import a_report
from tests.support.serve.site import RunningSite

START_S = 60.0

CHECK_ONLY_PANELS = {"Check duration"}
"""Panels on metrics that only `check --textfile` writes."""


class Prometheus:
    """A running Prometheus."""

    def __init__(self, address: str) -> None:
        self._address = address

    def get(self, path: str, **query: str) -> Any:
        """Return the `data` field of an API response."""
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        with urllib.request.urlopen(url, timeout=20) as answer:  # our own server
            return json.load(answer)["data"]

    def values(self, expression: str) -> list[float]:
        """Evaluate an expression with every dashboard variable set to match all."""
        every = re.sub(r"\$\w+", ".*", expression)
        return [float(series["value"][1]) for series in self.get("query", query=every)["result"]]


@pytest.fixture(scope="module")
def site() -> Iterator[RunningSite]:
    """A cluster with findings, one without, and one that was never reached."""
    with RunningSite(["worst", "well", "dead"]) as started:
        started.show(a_report(a_leak(), a_healthy_lock()), *every_event(), cluster="worst")
        started.show(a_report(), cluster="well")
        yield started


@pytest.fixture(scope="module")
def prometheus(site: RunningSite, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """A Prometheus that has scraped the server twice, so that counters have a rate."""
    program = shutil.which("prometheus")
    if program is None:
        missing = "no prometheus in PATH; on Debian: apt-get install prometheus"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(missing)
    directory = tmp_path_factory.mktemp("prometheus")
    target = site.url.removeprefix("http://")
    (directory / "prometheus.yml").write_text(
        f"global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{RULES}]\n"
        f"scrape_configs: [{{job_name: lockdoctor, static_configs: [{{targets: ['{target}']}}]}}]\n"
    )
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    log = directory / "log"
    with log.open("w") as out:
        process = subprocess.Popen(
            [program, *flags, f"--web.listen-address={address}"],
            cwd=directory,
            stdout=out,
            stderr=out,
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
        except urllib.error.HTTPError as error:  # still starting
            error.close()
        except OSError:  # not listening yet
            pass
        time.sleep(0.2)
    pytest.fail(log.read_text())


@pytest.mark.parametrize("panel", dashboard()["panels"], ids=lambda panel: str(panel["title"]))
def test_panel_queries_return_data(panel: dict[str, Any], prometheus: Prometheus) -> None:
    results = [prometheus.values(target["expr"]) for target in panel["targets"]]

    assert any(results) or panel["title"] in CHECK_ONLY_PANELS, panel["targets"]


def test_status_panel_ranks_critical_above_unknown(prometheus: Prometheus) -> None:
    """UNKNOWN (3) on one cluster must not hide CRITICAL (2) on another."""
    (panel,) = (candidate for candidate in dashboard()["panels"] if candidate["title"] == "Status")

    assert sorted(prometheus.values("lockdoctor_status")) == [0, 2, 3]
    assert prometheus.values(panel["targets"][0]["expr"]) == [2]


def test_rules_evaluate_and_the_critical_alert_fires(prometheus: Prometheus) -> None:
    (group,) = prometheus.get("rules")["groups"]
    states = {rule["name"]: rule["state"] for rule in group["rules"]}

    assert {rule["health"] for rule in group["rules"]} == {"ok"}
    assert states["EtcdLockFindingCritical"] == "firing"
    assert states["EtcdLockCheckUnknown"] == "pending"


def test_one_critical_alert_names_the_leaked_lock(prometheus: Prometheus) -> None:
    alerts = prometheus.get("alerts")["alerts"]
    (alert,) = (alert for alert in alerts if alert["labels"]["severity"] == "critical")

    assert alert["labels"]["lock"] == "/my-lock/orders"
    assert (
        alert["annotations"]["summary"]
        == "/my-lock/orders: leaked-lock in etcd worst, blocking other clients"
    )


def test_critical_rule_of_earlier_releases_still_matches(prometheus: Prometheus) -> None:
    assert prometheus.values('lockdoctor_findings{severity="critical"} > 0') == [1]
