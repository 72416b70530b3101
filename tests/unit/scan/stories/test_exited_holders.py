"""What a report says about a holder that an earlier run found, once its process may be gone."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.output.messages.clients import HOLDER
from lockdoctor.output.messages.finding_steps import finding_steps, stopped_holder_steps
from lockdoctor.output.messages.findings import finding_text
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.run_notes import describe_keepalive
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.show import show_parts
from tests.support.output.screen import holder_lines
from tests.support.scan.incidents import (
    AT_ONCE_S,
    LIMITED,
    LIST,
    LOCAL,
    LOCK,
    SCAN,
    SHOW,
    LeakIncident,
    Search,
    revoke,
    session_leaks,
    status,
)
from tests.support.scan.scans import leak
from tests.support.scan.scenario import CHECK

COMMANDS = {
    "show": SHOW,
    "list": LIST,
    "scan --max-hold": LIMITED,
    "revoke": revoke(target=["/l/job"]),
    "check": CHECK,
}


@pytest.fixture
def incident(tmp_path):
    """A leak whose holder a scan has found."""
    incident = LeakIncident(tmp_path)
    incident.run(LOCAL, sources=[Search()])
    return incident


def holders(report):
    return [line.text for line in holder_lines(report) if line.label == HOLDER]


def has_exited(report):
    return report.all_locks[0].holder_trace.has_client_exited


class Viewer:
    """A terminal that keeps the Holder lines of each interim report."""

    def __init__(self):
        self.shown = []

    def update(self, progress):
        pass

    def show(self, report, _):
        self.shown.append((report.ended_at, holders(report)))


@pytest.mark.parametrize("after_s", [0.5, 25.0], ids=["at once", "overdue"])
@pytest.mark.parametrize("name", COMMANDS)
def test_exit_is_reported_at_once_with_the_time_that_the_lease_has_left(incident, name, after_s):
    incident.kill_here()
    incident.is_running = True
    incident.lock()  # the restarted process waits
    report = incident.run(COMMANDS[name], after_s)

    assert (has_exited(report), report.reused) == (True, None)
    assert status(report) not in {"suspect", "leaked", "unknown"}
    assert report.watched_s < AT_ONCE_S
    (line,) = holders(report)
    assert line.startswith("orders (pid 4711) has exited. The lease expires in ")
    left_s = int(line.split()[-1].removesuffix("s.").replace("1m", "60"))
    incident.clock.advance(left_s - 2.5)
    assert incident.lease_id in incident.cluster.lease_ids
    incident.clock.advance(3.0)
    assert incident.lease_id not in incident.cluster.lease_ids


def test_search_after_the_exit_adds_no_guess(incident):
    incident.kill_here()
    report = incident.run(SHOW, sources=[Search(finds=lambda: False)])

    assert ["has exited" in line for line in holders(report)] == [True]


@pytest.mark.parametrize("name", COMMANDS)
def test_lease_that_a_restarted_process_resumed_is_not_taken_for_ending(incident, name):
    incident.kill_here()
    incident.cluster.renew_every(incident.lease_id, 20.0)

    assert not has_exited(incident.run(COMMANDS[name], 45.0))


def test_exit_is_found_hours_after_the_holder_was(tmp_path, history_place):
    incident = LeakIncident(tmp_path)
    incident.history = history_place
    incident.run(LOCAL, sources=[Search()])
    incident.clock.advance(3 * 3600.0)
    incident.kill_here()
    first, second = incident.run(SHOW, 30.0), incident.run(SHOW)  # a keepalive is overdue

    assert has_exited(first)
    assert first.watched_s < AT_ONCE_S
    seen = first.seen_holders[incident.lease_id]
    assert second.seen_holders[incident.lease_id].exited_at == pytest.approx(
        seen.exited_at, abs=1e-3
    )


def test_waiter_of_the_same_process_has_exited_too_when_it_gets_the_lock(incident):
    incident.lock()
    incident.run(LOCAL, sources=[Search()])
    incident.kill_here()
    incident.cluster.revoke(incident.lease_id)
    report = incident.run(SHOW)

    assert [line.partition(".")[0] for line in holders(report)] == ["its process has exited"]
    assert report.watched_s < AT_ONCE_S


def test_holder_that_cannot_be_checked_was_only_last_seen(incident):
    incident.kill()
    report = incident.run(SHOW, sources=[Search(finds=lambda: False)])

    assert not has_exited(report)
    assert ["as of" in line for line in holders(report)] == [True]
    assert describe_keepalive(report.all_locks[0], report).startswith("its lease was kept alive")


def test_keepalive_that_the_run_saw_is_in_the_present_tense(incident):
    report = incident.run(SCAN)

    assert describe_keepalive(report.all_locks[0], report) == "its lease is being kept alive"


@pytest.mark.parametrize("name", COMMANDS)
def test_keepalive_after_the_exit_withdraws_it(incident, name):
    incident.exited.add(4711)  # another process has taken the lease over
    incident.run(COMMANDS[name])
    report = incident.run(COMMANDS[name], 25.0)

    assert (has_exited(report), report.seen_holders) == (False, {})
    assert status(report) in {"suspect", "leaked"}


def test_new_etcd_leader_does_not_withdraw_the_exit(incident):
    incident.kill_here()
    incident.run(SHOW)
    incident.clock.advance(10.0)
    incident.cluster.change_leader()

    assert has_exited(incident.run(SHOW))


def test_process_that_took_the_lease_over_replaces_the_one_that_exited(incident):
    incident.exited.add(4711)
    found, later = incident.run(SHOW, 0.5, sources=[Search(pid=5000)]), incident.run(SHOW, 0.5)

    assert (status(found), status(later)) == ("suspect", "suspect")
    assert ["pid 5000" in line for line in holders(found) + holders(later)] == [True, True]


class SearchDuringHandover(Search):
    """A --local that finds every lease in two processes."""

    async def search(self, leases, cluster, _members):
        old, new = [await Search(pid).search(leases, cluster) for pid in (4711, 5000)]
        return replace(old, local=(*old.local, *new.local))


@pytest.mark.parametrize("pids", [{4711}, {5000}, {4711, 5000}])
def test_holder_has_exited_only_if_every_process_with_its_lease_has(incident, pids):
    incident.run(LOCAL, sources=[SearchDuringHandover()])
    incident.exited |= pids

    assert has_exited(incident.run(LIMITED, 0.5)) is (len(pids) == 2)


def release(incident):
    incident.cluster.delete(LOCK + b"/%x" % incident.lease_id)


ENDINGS = {
    "expired": LeakIncident.kill,
    "exited and expired": LeakIncident.kill_here,
    "released": release,
    "locked again": lambda it: (
        release(it),
        it.cluster.put(LOCK + b"/%x" % it.lease_id, lease_id=it.lease_id),
    ),
    "next holder": lambda it: (leak(it.cluster, LOCK), it.cluster.revoke(it.lease_id)),
}


@pytest.mark.parametrize("name", ENDINGS)
def test_holder_is_dropped_when_its_hold_ends_during_the_run(incident, name):
    incident.later(4.0, lambda: ENDINGS[name](incident))
    report = incident.run(replace(SCAN, window_s=90.0))

    assert (holders(report), report.seen_holders) == ([], {})


@pytest.mark.parametrize("busy", [b"/l/a", b"/l/z"])
@pytest.mark.parametrize("name", ["show", "revoke"])
def test_holder_is_remembered_after_its_session_has_released_another_lock(tmp_path, busy, name):
    incident = LeakIncident(tmp_path)
    key = b"%s/%x" % (busy, incident.lease_id)
    incident.cluster.put(key, b"", incident.lease_id)
    incident.run(LOCAL, sources=[Search()])
    incident.cluster.delete(key)

    report = incident.run(COMMANDS[name])

    assert report.seen_holders[incident.lease_id].process == "orders (pid 4711)"


def test_holder_that_is_killed_during_the_scan_leaves_the_live_screen(tmp_path):
    incident, viewer = LeakIncident(tmp_path), Viewer()
    killed_at = incident.cluster.now + 13.0
    incident.cluster.at(killed_at, incident.kill_here)
    search = Search(finds=lambda: incident.is_running)
    report = incident.run(replace(LOCAL, window_s=30.0), sources=[search], progress=viewer)

    before = [lines for at, lines in viewer.shown if at < killed_at]
    after = [lines for at, lines in viewer.shown if at > killed_at] + [holders(report)]
    assert before[-1][0] == "orders (pid 4711, user app)"
    assert {tuple("has exited" in line for line in lines) for lines in after} == {(True,)}


def test_sessions_of_a_process_that_exited_are_no_leak(tmp_path):
    incident = LeakIncident(tmp_path)
    incident.leak_per_request()
    assert session_leaks(incident.run(LOCAL, sources=[Search()]))
    incident.kill_here()
    report = incident.run(LIMITED, 1.0)

    assert session_leaks(report) == []
    assert report.watched_s < AT_ONCE_S


def test_lease_that_still_exists_is_not_said_to_have_expired(incident):
    incident.kill_here()
    report = incident.run(SHOW)
    # etcd can be late, and a new leader resets the TTL after the only sample.
    (line,) = holders(replace(report, watched_s=report.watched_s + 120.0))

    assert line == "orders (pid 4711) has exited. The lease is due to expire."


def test_only_show_recalls_the_holder_of_a_healthy_lock(incident):
    assert "as of" in holders(incident.run(SCAN))[0]
    as_election = Policy(overrides=Limits(kind=Kind.ELECTION))
    scanned, shown = (incident.run(replace(it, policy=as_election)) for it in (SCAN, SHOW))

    assert (status(scanned), holders(scanned)) == ("leader", [])
    assert "as of" in "".join(render_lines(show_parts(shown, 200), width=200, color=False))


def test_stopped_holder_takes_no_step_from_the_finding_on_another_lock(incident):
    incident.kill_here()
    leak(incident.cluster, b"/l/other", ttl_s=9)
    report = incident.run(replace(SCAN, window_s=15.0))
    (finding,) = report.key_findings

    assert stopped_holder_steps(report)
    assert [step for step in next_steps(report) if step.command] == finding_steps(finding, report)


def test_stopped_holder_that_blocked_others_earlier_has_no_made_up_waiters(tmp_path):
    incident = LeakIncident(tmp_path)
    incident.cluster.revoke(incident.lease_id)
    holder, waiter = leak(incident.cluster, LOCK, ttl_s=600), leak(incident.cluster, LOCK)
    incident.run(LIST)
    incident.cluster.revoke(waiter)
    incident.cluster.compact()
    incident.cluster.stop_renewing(holder)
    report = incident.run(SCAN, 450.0)
    (finding,) = report.key_findings

    assert finding_text(finding, report).endswith("It has blocked waiters earlier in this hold.")
