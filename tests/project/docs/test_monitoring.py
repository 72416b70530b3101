"""The alert rules and the dashboard query only metrics that lockdoctor exports."""

from __future__ import annotations

import io
import itertools
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from lockdoctor.analysis.live_events import ScanHealth
from lockdoctor.check.health import AnyCheckResult
from lockdoctor.check.prometheus import write_prometheus
from lockdoctor.model.verdict import HARMLESS_VERDICTS, VerdictKind
from lockdoctor.serve.metrics import Exporter
from tests.project.docs.alerts import MATCHER, RULES, Sample, fires, rules, samples
from tests.project.docs.operating import dashboard
from tests.project.docs.pages import Page
from tests.support.factories.checks import FAILED, a_check_result, a_healthy_lock, a_leak
from tests.support.factories.live_states import a_live_state, every_event
from tests.support.factories.reports import a_lock_report, a_report, a_session
from tests.support.paths import ROOT

SCRAPE_LABELS = frozenset({"instance", "job"})
"""Labels that Prometheus adds."""

PROMQL_KEYWORDS = frozenset(
    {
        "absent",
        "and",
        "by",
        "max",
        "min",
        "or",
        "sum",
        "time",
        "unless",
        "rate",
        "histogram_quantile",
    }
)
"""PromQL keywords and functions that the expressions use."""

SELECTOR = re.compile(r"([a-zA-Z_:][\w:]*)?\{([^}]*)\}")
LABEL_VALUES = re.compile(r"^label_values\((\w+), (\w+)\)$")
WORD = re.compile(r"[a-zA-Z_:][\w:]*")


def page(checked: AnyCheckResult) -> list[Sample]:
    out = io.StringIO()
    write_prometheus(checked, out, {"cluster": "production"})
    return samples(out.getvalue())


def served() -> list[Sample]:
    """Return the metrics of `lockdoctor serve` after one event of each kind."""
    exporter, live_state = Exporter(10), a_live_state(a_report(a_lock_report()), *every_event())
    exporter.counters.record("production", ScanHealth(), live_state)
    return samples(exporter.render({"production": live_state}, last_reload_succeeded=True).decode())


LEAK = page(a_check_result(a_leak(), a_healthy_lock(), sessions=(a_session(),)))
HEALTHY = page(a_check_result(a_healthy_lock(), sessions=(a_session(),)))
EXPORTED = [*LEAK, *served()]
LABELS = {sample.name: sample.labels.keys() | SCRAPE_LABELS for sample in EXPORTED}
VALUES = {
    (sample.name, label): {o.labels.get(label) for o in EXPORTED if o.name == sample.name}
    for sample in EXPORTED
    for label in sample.labels
}


def expressions() -> Iterator[str]:
    yield from (rule["expr"] for rule in rules())
    for panel in dashboard()["panels"]:
        yield from (target["expr"] for target in panel["targets"])
    for variable in dashboard()["templating"]["list"]:
        if variable["type"] == "query":
            ((metric, label),) = LABEL_VALUES.findall(variable["query"])
            yield f'{metric}{{{label}=~".*"}}'


def unknown(expression: str) -> list[str]:
    """List the metrics, labels and values in an expression that lockdoctor does not export."""
    problems = []
    for metric, matchers in SELECTOR.findall(expression):
        for label, how, value in MATCHER.findall(matchers):
            if label not in LABELS.get(metric, ()):
                problems.append(f"{metric} has no label {label}")
            elif how == "=" and value not in VALUES[metric, label]:
                problems.append(f"{metric} has no {label} {value}")
    bare = re.sub(r"\bby \([^)]*\)|\[\d+m\]", "", SELECTOR.sub(r"\1", expression))
    metrics = set(WORD.findall(bare)) - PROMQL_KEYWORDS
    problems += [f"no metric {metric}" for metric in sorted(metrics - LABELS.keys())]
    for names in re.findall(r"\bby \(([^)]*)\)", expression):
        known = set().union(*(LABELS[metric] for metric in metrics & LABELS.keys()))
        problems += [f"no label {name}" for name in names.split(", ") if name not in known]
    return problems


@pytest.mark.parametrize("expression", sorted({*expressions()}))
def test_expression_uses_only_exported_metrics_and_labels(expression: str) -> None:
    assert unknown(expression) == []


@pytest.mark.parametrize(
    ("expression", "problem"),
    [
        ("lockdoctor_down == 0", "no metric lockdoctor_down"),
        ('lockdoctor_up{prefix="/a"} > 0', "lockdoctor_up has no label prefix"),
        ('lockdoctor_findings{severity="bad"} > 0', "lockdoctor_findings has no severity bad"),
        ("sum by (lease) (lockdoctor_locks)", "no label lease"),
    ],
)
def test_unknown_metric_label_or_value_is_detected(expression: str, problem: str) -> None:
    assert unknown(expression) == [problem]


@pytest.mark.parametrize("rule", rules(), ids=lambda rule: str(rule["alert"]))
def test_rule_has_valid_fields_and_known_labels(rule: dict[str, Any]) -> None:
    assert rule.keys() <= {"alert", "expr", "for", "labels", "annotations"}
    assert re.fullmatch(r"[A-Z]\w+", rule["alert"])
    assert re.fullmatch(r"\d+[smh]", rule.get("for", "0s"))
    assert rule["labels"]["severity"] in {"warning", "critical"}
    assert rule["annotations"]["summary"]
    used = set(re.findall(r"\$labels\.(\w+)", json.dumps(rule["annotations"])))
    metrics = WORD.findall(SELECTOR.sub(r"\1", rule["expr"]))
    assert used <= set().union(*(LABELS.get(metric, set()) for metric in metrics))


@pytest.mark.parametrize("rule", rules(), ids=lambda rule: str(rule["alert"]))
def test_runbook_anchor_exists_for_every_verdict(rule: dict[str, Any]) -> None:
    address, _, heading = rule["annotations"]["runbook_url"].partition("#")
    anchors = Page(ROOT / address.removeprefix("https://example.org/lockdoctor/")).anchors()
    findings = [kind.value for kind in VerdictKind if kind not in HARMLESS_VERDICTS]

    for verdict in findings:
        assert heading.replace("{{ $labels.verdict }}", verdict) in anchors


@pytest.mark.parametrize(
    ("alert", "found", "fired"),
    [
        ("EtcdLockFindingCritical", LEAK, True),
        ("EtcdLockFindingCritical", HEALTHY, False),
        ("EtcdLockFindingWarning", HEALTHY, False),
        ("EtcdLockCheckUnknown", page(FAILED), True),
        ("EtcdLockCheckUnknown", LEAK, False),
        ("EtcdLockCheckUnknown", HEALTHY, False),
        ("EtcdLockCheckSlow", HEALTHY, False),
    ],
)
def test_rule_fires_only_on_matching_metrics(alert: str, found: list[Sample], fired: bool) -> None:  # noqa: FBT001  # a case
    (expression,) = (rule["expr"] for rule in rules() if rule["alert"] == alert)

    assert fires(expression, found) is fired


def test_promtool_accepts_the_rules() -> None:
    promtool = shutil.which("promtool")
    if promtool is None:
        missing = "no promtool in PATH; on Debian: apt-get install prometheus"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(missing)
    result = subprocess.run(
        [promtool, "check", "rules", str(RULES)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr


def test_dashboard_panels_are_unique_and_do_not_overlap() -> None:
    panels = dashboard()["panels"]
    taken = [
        (column, row)
        for panel in panels
        for column in range(panel["gridPos"]["x"], panel["gridPos"]["x"] + panel["gridPos"]["w"])
        for row in range(panel["gridPos"]["y"], panel["gridPos"]["y"] + panel["gridPos"]["h"])
    ]

    assert len({panel["id"] for panel in panels}) == len(panels)
    assert len(set(taken)) == len(taken)
    assert max(column for column, _ in taken) < 24
    assert all(panel["title"] and panel["description"] for panel in panels)
    assert {panel["type"] for panel in panels} <= {"stat", "table", "timeseries"}


def test_dashboard_uses_exactly_the_variables_it_defines() -> None:
    document = dashboard()
    variables = {variable["name"] for variable in document["templating"]["list"]}
    used = set(re.findall(r"\$\{?(\w+)", json.dumps(document))) - {"__all"}
    places = itertools.chain(
        document["panels"], *(panel["targets"] for panel in document["panels"])
    )

    assert used == variables
    assert {place["datasource"]["uid"] for place in places} == {"${datasource}"}


def test_legends_use_only_labels_kept_by_aggregation() -> None:
    for panel in dashboard()["panels"]:
        for target in panel["targets"]:
            used = set(re.findall(r"\{\{(\w+)\}\}", target["legendFormat"]))
            kept = re.findall(r"by \(([^)]*)\)", target["expr"])
            assert used <= ({*kept[0].split(", ")} if kept else {"instance"}), target
