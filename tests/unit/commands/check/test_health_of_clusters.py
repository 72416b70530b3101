"""The combined status of a check of several clusters."""

from lockdoctor.commands.check.health import ClusterChecks, Health
from tests.support.factories.checks import FAILED, a_check_result, a_healthy_lock, some_clusters


def test_worst_cluster_sets_overall_status() -> None:
    """CRITICAL outranks UNKNOWN, as it does within a single check."""
    checks = some_clusters()

    assert checks.health is Health.CRITICAL
    assert [name for name, _ in checks.worst_first] == ["fra1", "lon|1", "ams1"]
    without_critical = ClusterChecks(
        by_name={"ams1": a_check_result(a_healthy_lock()), "a": FAILED}, took_s=1
    )
    assert without_critical.health is Health.UNKNOWN


def test_problem_after_healthy_checks_makes_status_unknown() -> None:
    checks = ClusterChecks(by_name={"ams1": a_check_result(a_healthy_lock())}, took_s=1)

    assert checks.health is Health.OK
    assert checks.with_problem("Cannot write a.prom: x").health is Health.UNKNOWN
