"""Loads the Prometheus alert rules and evaluates simple ones against metrics."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.project.docs.pages import OPERATING

RULES = OPERATING / "prometheus-rules.yaml"
MATCHER = re.compile(r'(\w+)(=~|!~|!=|=)"([^"]*)"')
COMPARISON = re.compile(r"(\w+)(?:\{(.*)\})? (>|==) (\d+)")


@dataclass(frozen=True)
class Sample:
    """One sample in the Prometheus text format."""

    name: str
    labels: dict[str, str]
    value: float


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


def fires(expression: str, metrics: list[Sample]) -> bool:
    """Return whether any `or`-joined comparison holds for any sample."""
    return any(_holds(part, metrics) for part in expression.split(" or "))


def _holds(comparison: str, metrics: list[Sample]) -> bool:
    match = COMPARISON.fullmatch(comparison)
    assert match, comparison
    metric, matchers, operator, limit = match.groups()
    wanted = {label: value for label, _, value in MATCHER.findall(matchers or "")}
    return any(
        sample.value > float(limit) if operator == ">" else sample.value == float(limit)
        for sample in metrics
        if sample.name == metric and wanted.items() <= sample.labels.items()
    )
