"""What a scan says about a lock while it is quarantined."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.renewals import Quarantined
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.factories.remediation import ORDERS, RemediationFixture, run_remediation_scenario
from tests.support.scan.scans import REQUEST, scanned


@pytest.mark.parametrize("waiters", [0, 2])
def test_quarantined_lock_is_held_with_the_time_that_is_left(waiters):
    async def scenario(fixture: RemediationFixture) -> None:
        for _ in range(1 + waiters):
            fixture.leak()
        await fixture.treat(await fixture.plan(action=Action.QUARANTINE, quarantine_s=60))
        await fixture.clock.sleep(15.0)
        request = replace(REQUEST, scans_sessions=False)
        report = await scan(request, ScanEnvironment(fixture.cluster, fixture.clock))
        (lock,) = report.recognized_locks

        assert (lock.lock.name, len(lock.lock.waiters)) == (ORDERS, waiters)
        assert (lock.verdict.kind, report.findings) == (VerdictKind.EXPIRING, ())
        assert lock.verdict.evidence[0] == Quarantined(pytest.approx(45.0, abs=1.5))
        assert report.watched_s < 1

    run_remediation_scenario(scenario)


def test_key_on_an_ordinary_lease_that_it_does_not_name_is_no_lock():
    report = scanned(lambda cluster: cluster.put(b"/l/a/694d7aef9c2b3a01", b"", cluster.grant(60)))

    assert [lock.lock.kind for lock in report.all_locks] == [Kind.UNKNOWN]
