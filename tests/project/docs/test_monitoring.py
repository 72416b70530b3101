"""The alert rules and the dashboard query only metrics that lockdoctor exports."""

import io
import itertools
import json
import re
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import AnyCheckResult
from lockdoctor.commands.check.prometheus import write_prometheus
from lockdoctor.commands.serve.metrics import Exporter, render_lag
from lockdoctor.core.analysis.live_events import ScanHealth
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.locks import Lock
from lockdoctor.core.model.verdict import HARMLESS_VERDICTS, Severity, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.remediation.plan.unattended import UnattendedResult
from tests.project.docs.alerts import MATCHER, Sample, assert_firing, rules, run_promtool, samples
from tests.project.docs.operating import dashboard
from tests.project.docs.pages import Page
from tests.support.factories.checks import FAILED, a_check_result, a_healthy_lock, a_leak
from tests.support.factories.live_states import a_live_state, every_event
from tests.support.factories.reports import (
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
)
from tests.support.paths import ROOT

SCRAPE_LABELS = frozenset({"instance", "job"})
"""Labels that Prometheus adds."""

PROMQL_KEYWORDS = frozenset(
    {
        "absent",
        "and",
        "by",
        "count_over_time",
        "max",
        "max_over_time",
        "min",
        "min_over_time",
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
    report = a_report(a_lock_report())
    report = replace(report, cluster=replace(report.cluster, alarms=()))
    exporter, live_state = Exporter(10), a_live_state(report, *every_event())
    exporter.counters.record("production", ScanHealth(), live_state)
    live_states = {"production": live_state}
    cached = exporter.render(live_states, last_reload_succeeded=True)
    return samples((cached + render_lag(live_states, live_state.at)).decode())


NOSPACE = ClusterAlarm(name="NOSPACE", member_id=1)
LEAK = page(a_check_result(a_leak(), a_healthy_lock(), sessions=(a_session(),)))
HEALTHY = page(a_check_result(a_healthy_lock(), sessions=(a_session(),)))
EXPORTED = [*LEAK, *served(), Sample("up", {}, 1)]  # Prometheus adds `up`
LABELS = {sample.name: sample.labels.keys() | SCRAPE_LABELS for sample in EXPORTED}
VALUES = {
    (sample.name, label): {o.labels.get(label) for o in EXPORTED if o.name == sample.name}
    for sample in EXPORTED
    for label in sample.labels
}


def test_every_metric_is_documented() -> None:
    treated = page(replace(a_check_result(), remediation=UnattendedResult()))
    leaking = checked_report(a_session_leak(Severity.WARNING, 5))
    names = {sample.name for sample in (*EXPORTED, *treated, *leaking)} - {"up"}
    metrics = {re.sub(r"_(bucket|count|sum)$", "", name) for name in names}

    text = Page(ROOT / "docs" / "reference" / "metrics.md").prose

    assert metrics - set(WORD.findall(text)) == set()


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
    bare = re.sub(
        r"\b(?:by|ignoring|on) \([^)]*\)|\[\d+[md]\]", "", SELECTOR.sub(r"\1", expression)
    )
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


CRITICAL, WARNING = "EtcdLockFindingCritical", "EtcdLockFindingWarning"


def a_suspect(name: bytes) -> LockReport:
    return a_lock_report(a_lock(name, holder=a_key(lock=name)))


def test_healthy_check_fires_nothing_and_failed_check_fires_unknown() -> None:
    assert_firing(HEALTHY)
    assert_firing(page(FAILED), ("EtcdLockCheckUnknown", ""))


def test_each_lock_has_its_own_alert_at_once() -> None:
    metrics = page(a_check_result(a_leak(), a_suspect(b"/my-lock/a"), a_suspect(b"/my-lock/b")))
    leak = (CRITICAL, "/my-lock/orders")

    assert_firing(metrics, leak, (WARNING, "/my-lock/a"), (WARNING, "/my-lock/b"), after="0m")


def a_target(job: str, instance: str, metrics: list[Sample], dies_at: int = 32) -> list[Sample]:
    """Return what Prometheus stores of a target that stops answering at some minute."""
    target = {"job": job, "instance": instance}
    scraped = (Sample(each.name, each.labels | target, each.value, dies_at) for each in metrics)
    return [*scraped, Sample("up", target, 1, dies_at, then="0+0x31")]


@pytest.mark.parametrize(
    ("job", "metrics", "dies_at", "fires"),
    [
        pytest.param("lockdoctor", LEAK, 10, True, id="serve dies with a finding open"),
        pytest.param("node", LEAK, 10, True, id="the exporter of a check's textfile dies"),
        pytest.param("ops-lockdoctor", [], 0, True, id="the chart's serve never starts"),
        pytest.param("lockdoctor", HEALTHY, 13, False, id="serve restarts"),
        pytest.param("node", [], 10, False, id="another exporter dies"),
    ],
)
def test_dead_target_alerts_beside_a_live_one(
    job: str, metrics: list[Sample], dies_at: int, *, fires: bool
) -> None:
    both = [*a_target(job, "a:9817", HEALTHY), *a_target(job, "b:9817", metrics, dies_at)]

    assert_firing(both, *([("EtcdLockTargetDown", "")] if fires else []), after="15m")


UNNAMED = [sample for sample in LEAK if sample.name != "lockdoctor_lock_finding"]
SUSPECT = page(a_check_result(a_suspect(b"/my-lock/a")))
UNKNOWN = ("EtcdLockCheckUnknown", "")


@pytest.mark.parametrize(
    ("metrics", "alert"),
    [
        pytest.param(LEAK, (CRITICAL, "/my-lock/orders"), id="leak"),
        pytest.param(SUSPECT, (WARNING, "/my-lock/a"), id="suspect"),
        pytest.param(UNNAMED, (CRITICAL, ""), id="finding without a lock"),
        pytest.param(
            [Sample("lockdoctor_etcd_alarm", {}, 1)], ("EtcdLockClusterAlarm", ""), id="alarm"
        ),
        pytest.param([Sample("lockdoctor_up", {}, 0)], UNKNOWN, id="etcd is down"),
        pytest.param([Sample("lockdoctor_status", {}, 3)], UNKNOWN, id="incomplete scan"),
    ],
)
def test_alert_outlasts_two_missed_scrapes_but_not_four(
    metrics: list[Sample], alert: tuple[str, str]
) -> None:
    target = a_target("lockdoctor", "a:9817", metrics, dies_at=11)

    assert_firing(target, alert, after="12m")
    assert_firing(target, after="14m")


def test_unknown_resolves_with_the_first_complete_scan() -> None:
    recovered = [
        Sample("lockdoctor_up", {}, 0, minutes=11, then="1"),
        Sample("lockdoctor_status", {}, 3, minutes=11, then="0"),
    ]

    assert_firing(recovered, UNKNOWN, after="10m")
    assert_firing(recovered, after="11m")


def test_lock_with_two_findings_has_one_alert() -> None:
    leak = a_leak()
    leak = replace(leak, verdicts=(*leak.verdicts, a_verdict(VerdictKind.LONG_TTL, lock=leak.lock)))
    result = a_check_result(leak)

    assert len(result.report.findings) == 2
    assert_firing(page(result), (CRITICAL, "/my-lock/orders"))


def test_session_leak_alerts_beside_a_named_lock() -> None:
    verdict = replace(a_verdict(VerdictKind.LEAKED_SESSION), lock=None, key=None)
    metrics = page(a_check_result(a_suspect(b"/my-lock/a"), session_verdicts=(verdict,)))

    assert_firing(metrics, (WARNING, "/my-lock/a"), (WARNING, ""))


def a_session_leak(severity: Severity, count: int, *locks: bytes) -> Report:
    leak = SessionLeak(count=count, before=0, over_s=60.0, rate_per_s=1.0, locks=locks)
    verdict = a_verdict(VerdictKind.SESSION_PILE_UP, severity=severity)
    return a_report(session_verdicts=(replace(verdict, lock=None, key=None, reason=leak),))


def checked_report(report: Report) -> list[Sample]:
    return page(replace(a_check_result(), report=replace(report, past_runs=1)))


def served_report(report: Report) -> list[Sample]:
    states = {"production": a_live_state(report)}
    return samples(Exporter(10).render(states, last_reload_succeeded=True).decode())


def assert_session_leak_alert(metrics: list[Sample], severity: Severity, remark: str) -> None:
    """Assert how the alert's summary ends, and that its labels name no lock."""
    labels = {"cluster": "production", "instance": "ops-1:9100", "verdict": "session-pile-up"}
    expected = {
        "exp_labels": {**labels, "severity": severity.name.lower()},
        "exp_annotations": {
            "summary": f"session-pile-up in etcd production: {remark}",
            "description": "Run `lockdoctor scan` on ops-1:9100 to see the holder and its"
            " waiters. Add the service's --config, and its --cluster if it has one.",
            "runbook_url": "https://example.org/lockdoctor/docs/verdicts.md#session-pile-up",
        },
    }
    alert = CRITICAL if severity is Severity.CRITICAL else WARNING
    check = {"alertname": alert, "eval_time": "11m", "exp_alerts": [expected]}
    run_promtool(metrics, {"alert_rule_test": [check]})


@pytest.mark.parametrize(
    ("export", "severity"), [(checked_report, Severity.CRITICAL), (served_report, Severity.WARNING)]
)
@pytest.mark.parametrize(
    ("locks", "remark"),
    [
        ((b"/my-lock", b"/other"), ", some left by waiters on /my-lock"),
        ((b"/@here",), ", some left by waiters on /?here"),
        ((), ""),
    ],
)
def test_session_leak_alert_has_the_count_and_the_lock_whose_waiters_leak(
    export: Any, severity: Severity, locks: tuple[bytes, ...], remark: str
) -> None:
    metrics = export(a_session_leak(severity, 2_000_000, *locks))

    assert_session_leak_alert(metrics, severity, f"2000000 keyless leases{remark}")


def test_session_leak_alert_quotes_one_count_just_after_its_lock_is_found() -> None:
    severity, name = Severity.CRITICAL, "lockdoctor_session_leak_leases"
    (before,) = (it for it in checked_report(a_session_leak(severity, 60)) if it.name == name)
    now = checked_report(a_session_leak(severity, 74, b"/my-lock"))
    metrics = [Sample(name, before.labels, before.value, minutes=11), *now]

    remark = "74 keyless leases, some left by waiters on /my-lock"
    assert_session_leak_alert(metrics, severity, remark)


def test_metrics_of_an_earlier_version_still_alert() -> None:
    assert_firing(UNNAMED, (CRITICAL, ""))


def test_etcd_alarm_and_failed_reload_alert() -> None:
    report = a_report()
    full = replace(report, cluster=replace(report.cluster, alarms=(NOSPACE,)))

    def scraped(report: Report, *, is_reloaded: bool) -> list[Sample]:
        states = {"production": a_live_state(report)}
        return samples(Exporter(10).render(states, last_reload_succeeded=is_reloaded).decode())

    assert_firing(scraped(report, is_reloaded=True))
    assert_firing(scraped(report, is_reloaded=False), ("EtcdLockReloadFailed", ""))
    assert_firing(scraped(full, is_reloaded=True), ("EtcdLockClusterAlarm", ""), after="0m")


@pytest.mark.parametrize(
    ("lock", "summary", "command"),
    [
        ("/my-lock/a", "/my-lock/a: leaked-lock in etcd production", "show /my-lock/a"),
        ("/x;id @here", "/x;id ?here: leaked-lock in etcd production", "scan"),
        ("--help", "--help: leaked-lock in etcd production", "scan"),
        ("", "1 x leaked-lock in etcd production under /my-lock/", "scan"),
    ],
)
@pytest.mark.parametrize(("alert", "severity"), [(CRITICAL, "critical"), (WARNING, "warning")])
def test_alert_names_the_lock_and_a_command_that_is_safe_to_paste(
    alert: str, severity: str, lock: str, summary: str, command: str
) -> None:
    labels = {"cluster": "production", "prefix": "/my-lock/", "verdict": "leaked-lock"}
    labels |= {"severity": severity, **({"lock": lock} if lock else {})}
    metric = "lockdoctor_lock_finding" if lock else "lockdoctor_findings"
    expected = {
        "exp_labels": {**labels, "instance": "ops-1:9100"},
        "exp_annotations": {
            "summary": summary,
            "description": f"Run `lockdoctor {command}` on ops-1:9100 to see the holder and its"
            " waiters. Add the service's --config, and its --cluster if it has one.",
            "runbook_url": "https://example.org/lockdoctor/docs/verdicts.md#leaked-lock",
        },
    }
    check = {"alertname": alert, "eval_time": "11m", "exp_alerts": [expected]}

    run_promtool([Sample(metric, labels, 1)], {"alert_rule_test": [check]})


def an_alert(sample: Sample, remark: str) -> dict[str, Any]:
    """Return the alert that promtool should find for a series of lockdoctor_lock_finding."""
    lock, verdict = sample.labels["lock"], sample.labels["verdict"]
    command = f"show {lock}" if re.fullmatch(r"[\w/-]+", lock) else "scan"
    return {
        "exp_labels": {"instance": "ops-1:9100", **sample.labels},
        "exp_annotations": {
            "summary": f"{lock}: {verdict} in etcd production{remark}",
            "description": f"Run `lockdoctor {command}` on ops-1:9100 to see the holder and its"
            " waiters. Add the service's --config, and its --cluster if it has one.",
            "runbook_url": f"https://example.org/lockdoctor/docs/verdicts.md#{verdict}",
        },
    }


def assert_remarks(metrics: list[Sample], remarks: list[str], after: str = "11m") -> None:
    """Assert how the summary of each lock's alert ends, in the order of the locks' names."""
    found = (one for one in metrics if one.name == "lockdoctor_lock_finding" and one.value == 1)
    worst = sorted(found, key=lambda sample: sample.labels["lock"])
    alert = CRITICAL if worst[0].labels["severity"] == "critical" else WARNING
    expected = [an_alert(*pair) for pair in zip(worst, remarks, strict=True)]
    check = {"alertname": alert, "eval_time": after, "exp_alerts": expected}
    run_promtool(metrics, {"alert_rule_test": [check]})


BLOCKS, NO_WAITERS = ", blocking other clients", ", no waiters seen"


def checked(*locks: LockReport) -> list[Sample]:
    return page(a_check_result(*locks))


def served_for(*locks: LockReport) -> list[Sample]:
    return served_report(a_report(*locks))


@pytest.mark.parametrize("severity", [Severity.WARNING, Severity.CRITICAL])
@pytest.mark.parametrize("export", [checked, served_for])
def test_alert_says_whether_its_lock_blocks_others(export: Any, severity: Severity) -> None:
    def stuck(lock: Lock, **fields: Any) -> LockReport:
        return replace(a_lock_report(lock, a_verdict(lock=lock, severity=severity)), **fields)

    metrics = export(
        stuck(a_lock(b"/my-lock/a", waiters=2)),
        stuck(a_lock(b"/my-lock/b")),
        stuck(a_lock(b"/my-lock/c"), gave_up_earlier=3),
        stuck(a_lock(b"/my-lock/d"), blocking_for_s=600.0),  # only an earlier run saw a waiter
        stuck(replace(a_lock(b"/my-lock/e"), has_queue=False)),  # its waiters write no key
        stuck(a_lock(b'/my-lock/f"} or \\ %s {{\xff\n\xc3\xa9', waiters=1)),
    )

    assert_remarks(metrics, [BLOCKS, NO_WAITERS, BLOCKS, BLOCKS, "", BLOCKS])


def test_alert_reads_only_the_gauge_with_all_of_its_labels() -> None:
    both = [
        Sample(sample.name, {**sample.labels, "dc": dc}, sample.value)
        for dc, lock in (("ams", a_lock(waiters=1)), ("fra", a_lock()))
        for sample in checked(a_lock_report(lock))
    ]

    assert_remarks(both, [BLOCKS, NO_WAITERS])


def test_alert_keeps_its_summary_while_its_exporter_restarts() -> None:
    assert_remarks(a_target("lockdoctor", "ops-1:9100", LEAK, dies_at=11), [BLOCKS], after="12m")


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
