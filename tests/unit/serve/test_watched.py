"""The clusters of a server beside those of its history."""

from __future__ import annotations

from lockdoctor.model.verdict import Severity
from lockdoctor.serve.render import watched_fleet
from tests.support.factories.live_states import a_picture
from tests.support.factories.report_examples import everything
from tests.support.factories.stored import a_cluster, a_stored_finding


def test_a_watched_cluster_is_as_its_last_report() -> None:
    """The history adds since when a finding lasts, and the days before."""
    report = everything()
    leak = next(each for each in report.located_findings if each.lock)
    assert leak.lock
    old = a_stored_finding(verdict=leak.verdict.kind.value, lock_name=leak.lock.lock.name)
    gone = a_stored_finding(lock_name=b"/gone")
    own = a_cluster(cluster_id=report.cluster.cluster_id, findings=(old, gone), trend=(3, None, 0))
    other = a_cluster(cluster_id=1, severity=Severity.OK, findings=())

    first, second = watched_fleet({"prod": a_picture(report)}, (other, own))

    found = {(each.verdict, each.lock_name): each.since_at for each in first.findings}
    assert (first.name, first.severity, second) == ("prod", report.severity, other)
    assert len(first.findings) == len(report.findings)
    assert found[old.verdict, old.lock_name] == old.since_at
    assert first.trend == (3, None, len(report.findings))
    assert set(found.values()) == {old.since_at, report.ended_at}


def test_a_server_without_a_history_shows_its_own_clusters() -> None:
    """All findings are new to it."""
    (only,) = watched_fleet({"prod": a_picture(everything())}, ())

    assert {each.since_at for each in only.findings} == {only.checked_at}
    assert only.trend[:-1] == (None,) * 13
