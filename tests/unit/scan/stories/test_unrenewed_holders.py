"""A holder or a waiter that is not kept alive is reported as that, whatever comes after it."""

from functools import partial

import pytest

from lockdoctor.core.evidence.queue import HoldExpired, WaitersExpired
from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.model.verdict import VerdictKind, first_evidence
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.fakes.cluster import START
from tests.support.scan.scans import finding_kinds, leak, lock, scanned
from tests.support.scan.scenario import CHECK, MINUTE, SCAN, Scenario

NAME = b"/l/orders"


@pytest.mark.parametrize("ttl_s", [5, 30, 55])
def test_holder_that_expires_ahead_of_a_waiter_is_a_finding(ttl_s):
    leases = []

    def setup(cluster):
        leases.append(cluster.grant(ttl_s))
        lock(cluster, NAME, leases[0])
        leak(cluster)

    report = scanned(setup)
    expired = first_evidence(report.findings, HoldExpired)

    assert report.all_locks[0].verdict.kind is VerdictKind.LOST_LOCK
    assert (expired.lease, expired.blocked_s) == (leases[0], pytest.approx(ttl_s, abs=1))


def test_holder_that_expires_and_blocks_nobody_is_no_finding():
    assert finding_kinds(scanned(lambda cluster: lock(cluster, NAME, cluster.grant(5)))) == []


@pytest.mark.parametrize("first_ttl_s", [3, 11, 29, 50])
@pytest.mark.parametrize("every_s", [0, 4, 25])
def test_queue_that_moves_only_by_expiry_is_one_finding(first_ttl_s, every_s):
    def setup(cluster):
        for number in range(9):
            lock(cluster, NAME, cluster.grant(first_ttl_s + number * every_s))

    assert len(scanned(setup).findings) == 1


@pytest.mark.parametrize(
    ("ttl_s", "has_waiters", "expected"),
    [
        (900, True, [VerdictKind.BLOCKED_QUEUE, VerdictKind.LONG_TTL]),
        (900, False, [VerdictKind.LONG_TTL]),
        (600, True, [VerdictKind.BLOCKED_QUEUE]),
        (600, False, []),
    ],
)
def test_missing_keepalive_comes_before_the_long_ttl(tmp_path, ttl_s, has_waiters, expected):
    scenario = Scenario(tmp_path)
    scenario.cluster.stop_renewing(scenario.lock(ttl_s=ttl_s).lease_id)
    if has_waiters:
        scenario.every(10, scenario.time_out)
    report = scenario.run(SCAN, after_s=6 * MINUTE)

    assert finding_kinds(report) == expected
    for finding in report.findings:
        assert first_evidence([finding], NotRenewed).unrenewed_for_s >= 6 * MINUTE - 1


@pytest.mark.parametrize("after_s", [0, 3, 8])
@pytest.mark.parametrize("ttls_s", [[70], [180], [600], [50, 55, 60, 65, 70, 75], [50, 100, 150]])
def test_unrenewed_holder_is_blocking_whenever_the_scan_starts(ttls_s, after_s):
    def setup(cluster):
        for ttl_s in ttls_s:
            lock(cluster, NAME, cluster.grant(ttl_s))
        if len(ttls_s) == 1:
            leak(cluster)

    assert finding_kinds(scanned(setup, after_s=after_s)) == [VerdictKind.BLOCKED_QUEUE]


def test_serve_does_not_warn_at_once_about_a_restarted_holder(tmp_path):
    scenario = Scenario(tmp_path)
    scenario.cluster.stop_renewing(scenario.lock(ttl_s=600).lease_id)
    scenario.lock()

    assert not any(report.findings for report in scenario.serve(5 * MINUTE, CHECK)[::10])


@pytest.mark.parametrize("joins_after_s", [0, 7])
@pytest.mark.parametrize("expires", [True, False])
def test_waiter_whose_lease_runs_out_did_not_give_up(joins_after_s, expires):
    def wait(cluster):
        lease_id = cluster.grant(10) if expires else cluster.session(10)
        lock(cluster, NAME, lease_id)
        if not expires:  # its timeout happens to equal its TTL
            cluster.at(cluster.now + 10, partial(cluster.revoke, lease_id))

    def setup(cluster):
        leak(cluster)
        cluster.at(START + joins_after_s, partial(wait, cluster))

    (report,) = scanned(setup).all_locks

    assert report.gave_up_count == (0 if expires else 1)
    assert (WaitersExpired(1) in report.verdict.evidence) is expires


@pytest.mark.parametrize(
    ("age_s", "limit", "is_overdue", "will_warn"),
    [(2, "10m", False, True), (40, "10m", True, False), (40, "10s", True, True)],
)
def test_check_says_that_a_keepalive_is_overdue(incident, age_s, limit, is_overdue, will_warn):
    incident.lock("/l/a", incident.cluster.grant(60))
    incident.cluster.clock.advance(age_s)
    waiter = incident.cluster.session(15)
    for _ in range(3):
        incident.job("/l/a", waiter)

    text = incident.run(f"check /l/ --max-hold {limit}")

    assert ("gave up waiting" in text, incident.status) == (True, 3)  # the history is empty
    assert ("may be expiring" in text, "was due yet" in text) == (is_overdue, not is_overdue)
    assert ("warns in" in text) is will_warn


DAY_S, MAX_TTL_S = 86_400, 9_000_000_000


def wait_behind_dead_holder(incident, ttl_s=DAY_S, dead_for_s=0):
    incident.lock("/l/a", incident.cluster.grant(ttl_s))
    incident.cluster.clock.advance(dead_for_s)
    incident.lock("/l/a", incident.cluster.session(60))


@pytest.mark.parametrize("command", ["scan /l/", "show /l/a", "check /l/"])
@pytest.mark.parametrize(("ttl_s", "dead_for_s"), [(DAY_S, 0), (DAY_S, DAY_S / 2), (MAX_TTL_S, 0)])
def test_dead_holder_with_long_ttl_is_freed_only_by_a_person(incident, command, ttl_s, dead_for_s):
    wait_behind_dead_holder(incident, ttl_s, dead_for_s)
    if command.startswith("check"):
        incident.run(command)
        incident.cluster.clock.advance(11 * MINUTE)

    screen = incident.run(command)

    text = unwrapped(screen).lower()
    assert all(words in text for words in ("no keepalive", "expires", "if its process is gone"))
    assert "too slow" not in text
    (revoke,) = revoke_steps(screen)
    for script in (f"{revoke} --yes", "revoke -p /l/ --yes"):
        incident.run(script)
    assert len(keys_of(incident)) == 2
    incident.run(revoke, "/l/a\n")
    assert len(keys_of(incident)) == 1


def test_revoke_is_not_offered_for_a_long_ttl_that_blocks_no_waiter(incident):
    incident.lock("/l/a", incident.cluster.grant(DAY_S))
    incident.cluster.clock.advance(DAY_S / 2)

    assert not revoke_steps(incident.run("scan /l/"))


def test_revoke_is_not_offered_within_a_limit_while_no_keepalive_is_due(incident):
    wait_behind_dead_holder(incident)

    assert not revoke_steps(incident.run("scan /l/ --max-hold 1h"))
