"""A waiter acquires the lock that `revoke` freed. It may release it, or be abandoned."""

import asyncio
import signal
from functools import partial

import pytest

from lockdoctor.errors import ClusterError
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.remediation import verify
from lockdoctor.remediation.verify import HANDOVER_WATCH_S
from tests.support.commands.incident import revoke_steps, unwrapped

KEPT = "acquired the lock and still holds it after 5s."
ENDED = "acquired the lock and no longer holds it."
ABANDONED = "abandoned waiter"


class Revoke:
    """Runs `revoke` at a prompt, with events that are timed from its first write."""

    def __init__(self, incident):
        self.incident = incident
        self.events = []
        self.wrote_at = None

    def after(self, seconds, action):
        self.events.append((seconds, action))

    def run(self, flags="/l/job", typed="/l/job\n"):
        cluster, delete = self.incident.cluster, EtcdWriter.delete

        async def delete_and_schedule(keys):
            if self.wrote_at is None:
                self.wrote_at = cluster.clock.now()
                for seconds, action in self.events:
                    cluster.at(self.wrote_at + seconds, action)
            return await delete(keys)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(EtcdWriter, "delete", staticmethod(delete_and_schedule))
            return unwrapped(self.incident.run(f"revoke {flags}", typed))

    @property
    def waited_s(self):
        return self.incident.cluster.clock.now() - self.wrote_at


@pytest.fixture
def revoke(incident):
    incident.lock("/l/job")
    return Revoke(incident)


def test_waiter_that_keeps_the_lock_is_reported_and_left_alone(incident, revoke):
    waiter = incident.lock("/l/job")

    screen = revoke.run()

    assert f"The next waiter, lease {waiter:x}, {KEPT}" in screen
    assert (screen.count("acquired the lock"), screen.count(ABANDONED)) == (1, 1)
    assert (incident.status, incident.cluster.lease_ids, revoke_steps(screen)) == (0, {waiter}, [])
    assert revoke.waited_s == pytest.approx(HANDOVER_WATCH_S, abs=0.1)


@pytest.mark.parametrize("hold_s", [0.2, 4.7])
def test_watch_ends_when_the_waiter_releases_the_lock(incident, revoke, hold_s):
    revoke.after(hold_s, partial(incident.unlock, "/l/job", incident.lock("/l/job")))

    screen = revoke.run()

    assert f"{ENDED} The lock is free." in screen
    assert ABANDONED not in screen
    assert revoke.waited_s < hold_s + 0.6


def test_new_hold_of_the_same_session_is_not_the_waiters_hold(incident, revoke):
    waiter = incident.lock("/l/job")
    revoke.after(1.1, partial(incident.unlock, "/l/job", waiter))
    revoke.after(1.2, partial(incident.lock, "/l/job", waiter))

    assert f"{ENDED} The lock has a new holder." in revoke.run()


def test_waiter_that_joined_after_the_plan_is_watched(incident, revoke):
    incident.run("revoke /l/job --verdict suspect --plan plan.json")
    incident.lock("/l/job")

    assert KEPT in revoke.run("--from-plan plan.json")


def test_lock_without_a_waiter_is_not_watched(revoke):
    assert "The lock is free." in revoke.run()
    assert revoke.waited_s < 0.1


@pytest.mark.parametrize("typed", [None, ""], ids=["pipe", "terminal"])
def test_script_does_not_wait(incident, revoke, typed):
    waiter = incident.lock("/l/job")

    screen = revoke.run("/l/job --verdict blocking --yes", typed)

    assert f"Lease {waiter:x} acquired the lock." in screen
    assert revoke.waited_s < 0.1


def test_verify_replaces_the_watch(incident, revoke):
    incident.lock("/l/job")

    assert "The next waiter" not in revoke.run("/l/job --verify 2s")
    assert revoke.waited_s == pytest.approx(2, abs=0.1)


def test_several_locks_share_one_watch_and_one_caution(incident, revoke):
    names = ["/l/job", "/l/mail", "/l/sync"]
    for name in names[1:]:
        incident.lock(name)
    job, mail, sync = map(incident.lock, names)
    revoke.after(2, partial(incident.unlock, "/l/mail", mail))

    screen = revoke.run("-p /l/ --verdict blocking", "3\n")

    assert f"/l/job: The next waiter, lease {job:x}, {KEPT}" in screen
    assert f"/l/mail: The next waiter, lease {mail:x}, {ENDED}" in screen
    assert f"/l/sync: The next waiter, lease {sync:x}, {KEPT}" in screen
    assert screen.count(ABANDONED) == 1
    assert revoke.waited_s < HANDOVER_WATCH_S + 1


def test_etcd_that_fails_during_the_watch_changes_no_exit_status(incident, revoke):
    incident.lock("/l/job")
    revoke.after(2.2, partial(setattr, incident.cluster, "unreachable", ClusterError("Gone")))

    screen = revoke.run()

    assert "still held it after 2s. Stopped watching: Gone." in screen
    assert incident.status == 0


def test_etcd_that_hangs_does_not_prolong_the_watch(incident, revoke, monkeypatch):
    waiter = incident.lock("/l/job")
    monkeypatch.setattr(verify, "read_queue", lambda *_: asyncio.Event().wait())
    monkeypatch.setattr(verify, "HANDOVER_WATCH_S", 0.01)
    monkeypatch.setattr(verify, "VERIFY_INTERVAL_S", 0.01)

    screen = revoke.run()

    assert f"lease {waiter:x}, acquired the lock. Stopped watching" in screen
    assert incident.status == 0


def test_ctrl_c_ends_the_watch_but_not_the_report(incident, revoke):
    incident.lock("/l/job")
    revoke.after(1.2, partial(signal.raise_signal, signal.SIGINT))

    screen = revoke.run()

    assert "Stopped watching" in screen
    assert "Check the result" in screen
    assert revoke.waited_s < HANDOVER_WATCH_S - 1


def list_was_waiting(incident):
    """Scan, and return `was_waiting` from the evidence that the lock was force-released."""
    (finding, *_) = incident.json("scan /l/ --max-hold 5s")["findings"]
    return [fact["was_waiting"] for fact in finding["evidence"] if fact["kind"] == "freed-before"]


def test_later_report_says_that_each_holder_from_the_old_queue_was_waiting(incident, revoke):
    waiters = [incident.lock("/l/job") for _ in range(2)]

    for _ in waiters:
        revoke.run()

        assert list_was_waiting(incident) == [True]
        assert ABANDONED in unwrapped(incident.run("scan /l/"))


@pytest.mark.parametrize("waits_first", [False, True])
def test_holder_that_came_after_the_revoke_was_not_waiting(incident, revoke, waits_first):
    waiter = incident.lock("/l/job")
    revoke.run()
    incident.lock("/l/job")
    if waits_first:
        incident.run("scan /l/")
    incident.unlock("/l/job", waiter)

    assert list_was_waiting(incident) == [False]
    assert ABANDONED not in unwrapped(incident.run("scan /l/"))
