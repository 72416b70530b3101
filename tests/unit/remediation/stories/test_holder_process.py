"""What a plan says about the holder's process."""

import pytest

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.remediation.cautions import list_holders
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.planner import plan_revocation
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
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

        holder, *warnings = list_holders(plan.targets)
        assert "pid 7" in holder
        assert [warning in line for line in warnings] == ([True] if warning else [])

    run_remediation_scenario(scenario)
