"""Merging the clusters that `serve` monitors with those stored in the history."""

from lockdoctor.commands.serve.render import merge_fleet
from lockdoctor.core.model.verdict import Severity
from tests.support.factories.live_states import a_live_state
from tests.support.factories.report_examples import everything
from tests.support.factories.stored import a_cluster, a_stored_finding


def test_monitored_cluster_uses_last_report_with_ages_and_trend_from_history() -> None:
    report = everything()
    leak = next(finding for finding in report.located_findings if finding.lock)
    assert leak.lock
    old = a_stored_finding(verdict=leak.verdict.kind.value, lock_name=leak.lock.lock.name)
    gone = a_stored_finding(lock_name=b"/gone")
    own = a_cluster(cluster_id=report.cluster.cluster_id, findings=(old, gone), trend=(3, None, 0))
    other = a_cluster(cluster_id=1, severity=Severity.OK, findings=())

    first, second = merge_fleet({"prod": a_live_state(report)}, (other, own))

    since_by_finding = {
        (finding.verdict, finding.lock_name): finding.since_at for finding in first.findings
    }
    assert (first.name, first.severity, second) == ("prod", report.severity, other)
    assert len(first.findings) == len(report.findings)
    assert since_by_finding[old.verdict, old.lock_name] == old.since_at
    assert first.trend == (3, None, len(report.findings))
    assert set(since_by_finding.values()) == {old.since_at, report.ended_at}


def test_all_findings_are_new_without_history() -> None:
    (only,) = merge_fleet({"prod": a_live_state(everything())}, ())

    assert {finding.since_at for finding in only.findings} == {only.checked_at}
    assert only.trend[:-1] == (None,) * 13
