"""Loads the Prometheus alert rules, and evaluates them with promtool."""

import json
import re
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.project.docs.operating import find_example
from tests.support.terminal import program

RULES = find_example("prometheus-rules.yaml")
MATCHER = re.compile(r'(\w+)(=~|!~|!=|=)"([^"]*)"')


@dataclass(frozen=True)
class Sample:
    """One sample in the Prometheus text format."""

    name: str
    labels: dict[str, str]
    value: float
    minutes: int = 32
    """For how long it has that value."""
    then: str = "stale"
    """What follows, in promtool's notation."""


def samples(page: str) -> list[Sample]:
    """Parse metrics in the Prometheus text format."""
    return [
        Sample(sample.name, dict(sample.labels), sample.value)
        for family in text_string_to_metric_families(page)
        for sample in family.samples
    ]


def rules() -> list[dict[str, Any]]:
    """Return all alert rules."""
    (group,) = yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
    alert_rules: list[dict[str, Any]] = group["rules"]
    return alert_rules


def assert_firing(metrics: list[Sample], *alerts: tuple[str, str], after: str = "31m") -> None:
    """Assert that exactly these (alert, lock) pairs fire, once each, while the metrics persist."""
    query = 'count by (alertname, lock) (ALERTS{alertstate="firing"})'
    expected = [
        {"labels": _selector({"alertname": alert, "lock": lock}), "value": 1}
        for alert, lock in alerts
    ]
    check = {"expr": query, "eval_time": after, "exp_samples": expected}
    run_promtool(metrics, {"promql_expr_test": [check]})


def run_promtool(metrics: list[Sample], checks: dict[str, Any]) -> None:
    """Run one test of `promtool test rules`. By default, metrics stay the same for 31 minutes."""
    series = [
        {
            "series": sample.name + _selector({"instance": "ops-1:9100", **sample.labels}),
            "values": f"{sample.value:f} " * sample.minutes + sample.then,
        }
        for sample in metrics
    ]
    test = {"interval": "1m", "input_series": series, **checks}
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "test.yaml"
        file.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))
        done = subprocess.run(
            [program("promtool"), "test", "rules", str(file)],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
    assert done.returncode == 0, done.stdout + done.stderr


def _selector(labels: dict[str, str]) -> str:
    pairs = (f"{name}={json.dumps(value)}" for name, value in labels.items() if value)
    return f"{{{', '.join(pairs)}}}"
