"""A leak that blocks other locks stays CRITICAL, or each return to CRITICAL would page again."""

import re
from pathlib import Path

import pytest

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.scan.continuous_scan import RUN_DURATION_S
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.support.fakes.cluster import START
from tests.support.scan.continuous_scans import observed

LEAK, ORDER, JOB = "/shop/wallet", "/shop/order", "/shop/export"
CONFIG = '[[prefix]]\nprefix = "/shop/"\nmax_wait = "2m"\n'
CRON_S = 60


@pytest.fixture
def check(incident, monkeypatch):
    """A function that runs some checks, and returns the severities of the leak's own finding."""
    incident.run("list /other/")  # with an empty history, the first check would be UNKNOWN
    Path("c.toml").write_text(CONFIG)
    monkeypatch.setenv("LOCKDOCTOR_CONFIG", "c.toml")

    def run(times):
        severities = []
        for _ in range(times):
            incident.cluster.clock.advance(CRON_S)
            page = incident.run("check -o prometheus")
            for series in re.findall(r"lockdoctor_lock_finding\{.*", page):
                if f'lock="{LEAK}"' in series and 'verdict="blocked-queue"' in series:
                    severities += re.findall(r'severity="(\w+)"', series)
        return severities

    return run


def block_an_order(incident):
    """Let a worker wait for the leak while it holds a lock. Return both of their sessions."""
    leaker, worker = incident.lock(LEAK), incident.lock(ORDER)
    incident.lock(LEAK, worker)
    return leaker, worker


@pytest.mark.parametrize("awaited", [JOB, ORDER], ids=["another job", "the waiter's job"])
@pytest.mark.parametrize("is_order_wanted", [True, False])
def test_leak_stays_critical_while_its_session_queues_now_and_then(
    incident, check, awaited, is_order_wanted
):
    leaker, _ = block_an_order(incident)
    incident.lock(JOB)
    customer = incident.lock(ORDER)
    assert check(4)[-1] == "critical"
    if not is_order_wanted:
        incident.unlock(ORDER, customer)

    severities = []
    for _ in range(2):
        incident.lock(awaited, leaker)
        severities += check(3)
        incident.unlock(awaited, leaker)
        severities += check(1)

    assert severities == ["critical"] * 8


def test_leak_is_a_warning_again_once_that_waiter_has_left(incident, check):
    _, worker = block_an_order(incident)
    incident.lock(ORDER)
    incident.lock(LEAK)
    assert check(4)[-1] == "critical"

    incident.unlock(LEAK, worker)

    assert check(2) == ["warning"] * 2


def test_next_hold_that_blocks_the_same_waiter_starts_as_a_warning(incident, check):
    leaker = incident.lock(LEAK)
    incident.lock(LEAK)  # the next holder
    worker = incident.lock(ORDER)
    incident.lock(LEAK, worker)
    customer = incident.lock(ORDER)
    assert check(4)[-1] == "critical"

    incident.unlock(ORDER, customer)
    incident.unlock(LEAK, leaker)

    assert check(4) == ["warning"] * 4


def test_lock_in_the_middle_of_a_chain_stays_a_warning(incident, check):
    leaker, _ = block_an_order(incident)
    incident.lock(ORDER)
    incident.lock(JOB)
    incident.lock(JOB, leaker)

    assert set(check(5)) == {"warning"}


def test_serve_keeps_the_leak_critical_within_a_run_and_in_the_next():
    def queue(cluster, name, lease):
        cluster.put(b"%s/%x" % (name.encode(), lease), b"", lease)

    def setup(cluster):
        leaker, worker, customer, exporter = (cluster.session(15) for _ in range(4))
        holds = (LEAK, leaker), (ORDER, worker), (JOB, exporter)
        for name, lease in (*holds, (LEAK, worker), (ORDER, customer)):
            queue(cluster, name, lease)
        cluster.at(START + 180, lambda: queue(cluster, JOB, leaker))

    request = ScanRequest(
        prefixes=(b"/shop/",),
        policy=Policy(overrides=Limits(max_wait_s=120.0), is_alerting=True),
        window_s=0.0,
        scans_sessions=False,
        mode=ScanMode.SERVE,
    )

    states = observed(setup, RUN_DURATION_S + 60, request=request)

    severities = {
        verdict.severity
        for state in states
        for verdict, lock in (state.report.located_findings if state.report else ())
        if lock.lock.name == LEAK.encode() and verdict.kind is VerdictKind.BLOCKED_QUEUE
    }
    assert severities == {Severity.CRITICAL}
