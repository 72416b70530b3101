"""Which holders get a grace period after a wait, in checks of a fake cluster with one history."""

from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select_candidates
from tests.support.scan.incidents import LOCAL, LOCK, SHOW, LeakIncident, Search
from tests.support.scan.scenario import CHECK

LIMIT_S = 120.0
POLICY = Policy(is_alerting=True, overrides=Limits(max_hold_s=LIMIT_S))
WRITERS = replace(CHECK, policy=POLICY, prefixes=(b"/etcd-lock/",))
MUTEX = b"/etcd-lock/job"
READERS = b"/go-etcd-lock-rw/readers/L2V0Y2QtbG9jay9qb2I"
INTENTS = READERS.replace(b"readers", b"writer-intents")
ATTEMPT_S, COOLDOWN_S = 30.0, 1.0
"""The defaults of go-etcd-lock, whose waiters delete their key after each attempt."""


def queue(scenario, name, lease):
    return scenario.cluster.put(b"%s/%x" % (name, lease), lease_id=lease)


def find_lock(report, name):
    (lock,) = (lock for lock in report.all_locks if lock.lock.name == name)
    return lock


def selected_by_script(report):
    return {found.lease_id for found in select_candidates(report, Selection()).candidates}


def retry_as_writer(scenario, attempts):
    """Wait as go-etcd-lock does, on one session with one intent key, and keep the last attempt."""
    lease = scenario.lock(INTENTS).lease_id
    key = queue(scenario, MUTEX, lease)
    for number in range(1, attempts):
        retry_s = number * (ATTEMPT_S + COOLDOWN_S)
        scenario.later(retry_s - COOLDOWN_S, partial(scenario.cluster.delete, key.key))
        scenario.later(retry_s, partial(queue, scenario, MUTEX, lease))
    return lease


def test_writer_gets_one_period_after_its_reader_while_other_writers_retry(scenario):
    reader = scenario.lock(READERS)
    writer = retry_as_writer(scenario, attempts=1)
    retry_as_writer(scenario, attempts=20)
    scenario.check(WRITERS, 5.0)
    scenario.check(WRITERS, 2 * LIMIT_S)
    scenario.cluster.revoke(reader.lease_id)

    reports = [scenario.check(WRITERS, after_s) for after_s in (10.0, LIMIT_S - 10, 15.0)]

    verdicts = {find_lock(report, MUTEX).verdict.kind for report in reports}
    assert verdicts == {VerdictKind.LEAKED_LOCK}
    assert list(map(selected_by_script, reports)) == [set(), set(), {writer}]


def test_writer_that_retried_behind_a_leak_has_one_limit_and_no_period(scenario):
    leak = retry_as_writer(scenario, attempts=1)
    writer = retry_as_writer(scenario, attempts=5)
    scenario.check(WRITERS, 5.0)
    assert selected_by_script(scenario.check(WRITERS, LIMIT_S + 10)) == {leak}
    scenario.cluster.revoke(leak)

    reports = [scenario.check(WRITERS, after_s) for after_s in (10.0, LIMIT_S - 30, 35.0)]

    assert not any(find_lock(report, MUTEX).is_in_grace_period for report in reports)
    assert list(map(selected_by_script, reports)) == [set(), set(), {writer}]


@pytest.mark.parametrize("has_exited", [True, False])
def test_period_of_a_holder_without_keepalives_ends_if_its_process_exits(tmp_path, has_exited):
    incident = LeakIncident(tmp_path)
    leak = incident.lock(b"/l/stock")
    waiter = queue(incident, b"/l/stock", incident.lease_id)
    incident.run(LOCAL, sources=[Search()])
    incident.cluster.delete(waiter.key)
    incident.cluster.revoke(leak.lease_id)
    (incident.kill_here if has_exited else incident.kill)()

    lock = find_lock(incident.run(replace(SHOW, window_s=10.0), 35.0), LOCK)

    assert lock.is_not_kept_alive
    assert (lock.has_holder_exited, lock.is_in_grace_period) == (has_exited, not has_exited)
