"""Checks keep naming the lock whose waiters leak sessions after etcd compacts the evidence."""

from functools import partial

import pytest

from tests.support.commands.incident import open_incident

LOCK = "/my-lock"
CHECK = f"check {LOCK}/ --changes"
CRON_S, REQUEST_EVERY_S, TIMEOUT_S = 121, 10, 2
CHECKS_UNTIL_WARNING = 4


class Handler:
    """A request handler that leaks its session, after waiting in vain if it has a lock."""

    def __init__(self, incident, lock=None):
        self._incident, self._lock = incident, lock
        self._sessions, self._is_running = [], True
        self._request(incident.cluster.now)

    def _request(self, at):
        cluster = self._incident.cluster
        if not self._is_running:
            return
        self._sessions.append(session := cluster.session(60))
        if self._lock:
            self._incident.lock(self._lock, session)
            cluster.at(at + TIMEOUT_S, partial(self._incident.unlock, self._lock, session))
        cluster.at(at + REQUEST_EVERY_S, partial(self._request, at + REQUEST_EVERY_S))

    def stop(self):
        self._is_running = False
        for session in self._sessions:
            self._incident.cluster.revoke(session)


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        incident.run(CHECK)
        yield incident


def run_checks(incident, times, line=CHECK, *, compacts):
    """Run some checks from cron, and return what they printed."""
    printed = ""
    for _ in range(times):
        incident.cluster.clock.advance(CRON_S)
        if compacts:
            incident.cluster.compact()
        printed += incident.run(line)
    return printed


def find_cause(mails, severity):
    """Return the line under the headline of the session leak's mail with this severity."""
    lines = mails.splitlines()
    (at,) = (
        at for at, line in enumerate(lines) if line.startswith(severity) and "session leak" in line
    )
    return lines[at + 1]


@pytest.mark.parametrize("is_freed", [False, True], ids=["still held", "freed"])
def test_critical_mail_names_the_lock_that_the_first_mail_named(incident, is_freed):
    holder = incident.lock(LOCK)
    Handler(incident, LOCK)
    first = run_checks(incident, CHECKS_UNTIL_WARNING, compacts=False)
    if is_freed:
        incident.cluster.revoke(holder)

    later = run_checks(incident, 2, compacts=True)

    assert LOCK in find_cause(first, "WARNING")
    assert LOCK in find_cause(later, "CRITICAL")


def test_lock_is_not_blamed_for_another_leak_once_its_service_has_stopped(incident):
    incident.lock(LOCK)
    handler = Handler(incident, LOCK)
    Handler(incident)
    run_checks(incident, CHECKS_UNTIL_WARNING, compacts=False)
    assert f"gave up on {LOCK}" in run_checks(incident, 1, f"check {LOCK}/", compacts=True)

    handler.stop()
    later = run_checks(incident, 5, f"check {LOCK}/", compacts=True)

    assert "session leak" in later
    assert f"gave up on {LOCK}" not in later


def test_history_does_not_list_the_session_leak_as_a_finding_on_the_lock(incident):
    incident.lock(LOCK)
    Handler(incident, LOCK)
    run_checks(incident, CHECKS_UNTIL_WARNING, compacts=False)

    export = incident.run("history export").splitlines()

    (leak,) = (line for line in export if "leaked-session" in line)
    assert LOCK not in leak
    assert "leaked-session" not in incident.run(f"history show {LOCK} --format json")
    assert incident.status == 0
