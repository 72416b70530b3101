"""Checks keep naming the lock whose waiters leak sessions after etcd compacts the evidence."""

from functools import partial
from pathlib import Path

import pytest

from tests.support.commands.incident import open_incident

LOCK = "/my-lock"
CHECK = f"check {LOCK}/ --changes"
CRON_S, REQUEST_EVERY_S, TIMEOUT_S = 121, 10, 2
CHECKS_UNTIL_WARNING = 4


class Handler:
    """A request handler that leaks its session, after waiting in vain if it has a lock."""

    def __init__(self, incident, lock=None, every_s=REQUEST_EVERY_S):
        self._incident, self._lock, self._every_s = incident, lock, every_s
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
        cluster.at(at + self._every_s, partial(self._request, at + self._every_s))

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


def run_frequent_checks(incident, compacts_after_s):
    """Return the mails of five checks, 12s apart, with a compaction before each."""
    Path("often.toml").write_text(f'pile_up = 9\n[[prefix]]\nprefix = "{LOCK}/"\nmax_hold = "20s"')
    mails = []
    for _ in range(5):
        incident.cluster.clock.advance(compacts_after_s)
        incident.cluster.compact()
        incident.cluster.clock.advance(12 - compacts_after_s)
        mails.append(incident.run(f"{CHECK} --config often.toml"))
    return mails


@pytest.mark.parametrize(
    ("every_s", "compacts_after_s"), [(2, 0), (1, 12)], ids=["old revisions", "stored waiters"]
)
def test_every_mail_names_the_lock_if_each_check_follows_a_compaction(
    incident, every_s, compacts_after_s
):
    incident.lock(LOCK)
    Handler(incident, LOCK, every_s)

    mails = run_frequent_checks(incident, compacts_after_s)

    about_leak = [(number, mail) for number, mail in enumerate(mails) if "session leak" in mail]
    assert [number for number, _ in about_leak] == [2, 3]
    assert f"gave up on {LOCK}" in find_cause(mails[2], "WARNING")
    assert f"gave up on {LOCK}" in find_cause(mails[3], "CRITICAL")


def test_lock_is_not_named_if_its_waiters_close_their_sessions(incident):
    cluster = incident.cluster
    incident.lock(LOCK)
    Handler(incident, every_s=1)

    def wait_in_vain():
        cluster.at(cluster.now + TIMEOUT_S, partial(cluster.revoke, incident.lock(LOCK)))

    for second in range(1, 70):
        cluster.at(cluster.now + second, wait_in_vain)

    mails = run_frequent_checks(incident, 6)

    assert LOCK not in find_cause("".join(mails), "CRITICAL")
