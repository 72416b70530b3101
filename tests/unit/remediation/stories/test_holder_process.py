"""What a plan says about the holder's process."""

import pytest

from lockdoctor.core.evidence.process_data import LocalProcess, SeenReplies
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.local.local_source import LocalProcesses
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.remediation.cautions import list_doubts, list_holders
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.planner import plan_revocation
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.commands.incident import unwrapped
from tests.support.factories.remediation import MAX_HOLD_S, PREFIX, run_remediation_scenario


@pytest.mark.parametrize(
    ("positions", "warning"),
    [((0, 1, 2, 3), "the next 3 waiters,"), ((0, 1, 3), "the next waiter,"), ((0, 2, 3), None)],
)
def test_plan_warns_if_the_next_waiters_are_in_the_holders_process(positions, warning):
    async def scenario(fixture):
        queue = [fixture.leak() for _ in range(4)]
        policy = Policy(overrides=Limits(max_hold_s=MAX_HOLD_S))
        request = ScanRequest(
            prefixes=(PREFIX,), policy=policy, window_s=30.0, scans_sessions=False
        )
        report = await scan(request, ScanEnvironment(fixture.cluster, fixture.clock))
        leases = frozenset(queue[position] for position in positions)
        process = LocalProcess(pid=7, program="orders", user="app", leases=leases)
        report = add_local_evidence(report, ProcessData(local=(process,)))

        plan = await plan_revocation(fixture.context, report, Selection())

        (holder,) = list_holders(plan.targets)
        warnings = [line for line in list_doubts(plan.targets) if "the next" in line]
        assert "pid 7" in holder
        assert [warning in line for line in warnings] == ([True] if warning else [])

    run_remediation_scenario(scenario)


def start_java_processes(monkeypatch, leases_by_pid):
    """Let --local find processes that only their keepalive replies can identify."""

    def find(awaited=()):
        return tuple(
            LocalProcess(
                pid=pid,
                program="java",
                user="app",
                replies=SeenReplies(new=frozenset(leases).intersection(awaited)),
            )
            for pid, leases in leases_by_pid.items()
        )

    class Further:
        async def mark_goroutines(self, _found, _mutexes):
            pass

        async def read_go_clients(self, found, _mutexes):
            return found

        async def find_candidates(self, found, _leases):
            return found

        async def watch_replies(self, _found, awaited):
            return ProcessData(local=find(awaited.ttls))

    async def search(*_):
        return ProcessData(local=find(), further_search=Further())

    monkeypatch.setattr(LocalProcesses, "search", search)


@pytest.mark.parametrize("is_follow_up", [False, True])
@pytest.mark.parametrize("is_same", [True, False])
def test_report_and_plan_name_a_next_waiter_that_only_replies_show(
    incident, monkeypatch, is_same, is_follow_up
):
    holder, waiter = incident.lock("/l/job"), incident.lock("/l/job")
    start_java_processes(
        monkeypatch, {7: [holder, waiter]} if is_same else {7: [holder], 8: [waiter]}
    )
    if is_follow_up:
        incident.run("scan /l/")

    report = unwrapped(incident.run("scan /l/ --local"))
    plan = unwrapped(incident.run("revoke /l/job --dry-run"))

    assert ("java (pid 7" in report, "java (pid 7" in plan) == (True, True)
    assert ("the next waiter" in report, "the next waiter" in plan) == (is_same, is_same)
