"""A session leak always has a step, and none of them ends a session of another process."""

import re
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import SessionState
from lockdoctor.output.messages.next_steps import next_steps
from tests.golden.approved import incidents
from tests.golden.approved.incidents import sampled, take
from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.factories.processes import a_process, goroutine_counts
from tests.support.fakes.host import FakeHost

BLAME = "Waiters on /jobs/orders give up"


def leak_beside(other_locks):
    def play(cluster):
        incidents.per_request_leak(cluster)
        for name in other_locks:
            take(cluster, name)

    return sampled(play)


def commands(report):
    return [step.command for step in next_steps(report)]


@pytest.mark.parametrize("other_locks", [[], [b"/my-lock-b", b"/my-lock/a/b", b"/my-lock/c"]])
def test_unknown_process_is_searched_for_once_whatever_else_is_reported(other_locks):
    steps = commands(leak_beside(other_locks))

    assert steps.count("lockdoctor scan /my-lock/ --local") == 1
    assert not any("--sessions" in step for step in steps)


def test_one_step_names_each_process_that_dropped_three_sessions(incident, monkeypatch):
    host = FakeHost(monkeypatch)
    for pid, session_count in {401: 2, 402: 3, 403: 5}.items():
        leases = [incident.cluster.session(15) for _ in range(session_count)]
        host.keep_alive(pid, leases, SessionState.DROPPED)

    screen = incident.run("scan /jobs/ --local")

    assert revoke_steps(screen) == [
        "lockdoctor revoke --prefix /jobs/ --sessions --pid 403 --pid 402"
    ]
    assert re.findall(r"Holder: +(\w+)", screen) == ["app403", "app402"]


@pytest.mark.parametrize("is_leak_here", [True, False])
def test_pool_of_another_service_gets_no_step_and_is_no_holder(incident, monkeypatch, is_leak_here):
    cluster, host = incident.cluster, FakeHost(monkeypatch)
    host.keep_alive(500, [cluster.session(15) for _ in range(4)])

    def drop(lease):
        host.keep_alive(409, [lease] * is_leak_here, SessionState.DROPPED)

    leak_requests(incident, 20, drop)

    first = incident.run("scan /jobs/")
    follow_up = incident.run("scan /jobs/ --local")

    assert "session leak" in first
    assert "Holder: app500" not in unwrapped(follow_up)
    assert revoke_steps(follow_up)[1:] == is_leak_here * [
        "lockdoctor revoke --prefix /jobs/ --sessions --pid 409"
    ]


@pytest.mark.parametrize(("session_count", "has_step"), [(9, False), (10, True)])
def test_note_on_keyless_leases_has_a_step_beside_other_findings(incident, session_count, has_step):
    incident.lock("/jobs/orders")
    for _ in range(session_count):
        incident.cluster.session(15)

    screen = unwrapped(incident.run("scan /jobs/"))

    assert ("keyless leases" in screen) is has_step
    assert ("lockdoctor scan /jobs/ --local" in screen) is has_step


def test_process_that_only_a_dump_names_is_searched_for_its_pid():
    report = leak_beside([])
    leases = frozenset(report.session_verdicts[0].leases)
    dump = a_process(counts=goroutine_counts(argument_values=leases))

    assert "lockdoctor scan /my-lock/ --local" in commands(replace(report, processes=(dump,)))


def leak_requests(incident, seconds, on_lease=lambda _: None):
    """Leak /jobs/orders, and the session of one request each second."""
    cluster = incident.cluster
    incident.lock("/jobs/orders")

    def request():
        lease = incident.lock("/jobs/orders")
        on_lease(lease)
        cluster.at(cluster.now + 5, partial(incident.unlock, "/jobs/orders", lease))

    for second in range(1, seconds):
        cluster.at(cluster.now + second, request)


def test_sessions_keep_their_step_after_the_lock_is_freed_and_it_is_not_blamed(incident):
    leak_requests(incident, seconds=20)
    before = incident.run("scan /jobs/")
    incident.cluster.clock.advance(20)
    incident.run("revoke /jobs/orders", typed="/jobs/orders\n")

    after = incident.run("scan /jobs/")

    assert BLAME in unwrapped(before)
    assert "session leak" in after
    assert "lockdoctor scan /jobs/ --local" in after
    assert BLAME not in unwrapped(after)


def test_mail_with_many_findings_has_a_step_for_the_sessions(incident):
    for name in "abcdef":
        incident.lock(f"/jobs/{name}")
        incident.lock(f"/jobs/{name}")
    for _ in range(50):
        incident.cluster.session(15)
    incident.run("check /jobs/ --changes --max-hold 1m")
    incident.cluster.clock.advance(300)

    mail = incident.run("check /jobs/ --changes --max-hold 1m")

    assert "Find the process" in mail.partition("session leak")[2]
