"""The one status of several clusters."""

from __future__ import annotations

from lockdoctor.check.health import ClusterChecks, Health
from tests.support.factories.checks import FAILED, a_checkup, a_healthy_lock, some_clusters


def test_the_worst_cluster_decides() -> None:
    """A proven CRITICAL comes before an UNKNOWN, as within one check."""
    checks = some_clusters()

    assert checks.health is Health.CRITICAL
    assert [name for name, _ in checks.worst_first] == ["fra1", "lon|1", "ams1"]
    without = ClusterChecks(by_name={"ams1": a_checkup(a_healthy_lock()), "a": FAILED}, took_s=1)
    assert without.health is Health.UNKNOWN


def test_a_problem_after_the_checks_is_unknown() -> None:
    """Such as a textfile that could not be written."""
    checks = ClusterChecks(by_name={"ams1": a_checkup(a_healthy_lock())}, took_s=1)

    assert checks.health is Health.OK
    assert checks.with_problem("Cannot write a.prom: x").health is Health.UNKNOWN
