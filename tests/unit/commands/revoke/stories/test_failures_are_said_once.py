"""A failure that concerns the whole run is reported once, and as early as it is known."""

import pytest

from lockdoctor.core.locks.actions import Result
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.remediation.history_update import ReleaseRecorder
from tests.support.commands.incident import keys_of, unwrapped
from tests.support.commands.races import while_answering


@pytest.mark.parametrize("writable", [(), (b"/l/b",)])
def test_login_that_may_delete_no_target_is_told_before_the_first_question(
    incident, monkeypatch, writable
):
    async def may_delete(_, key):
        return key.startswith(writable)

    incident.lock("/l/a"), incident.lock("/l/b")
    monkeypatch.setattr(EtcdWriter, "may_delete", may_delete)

    screen = incident.run("revoke -p /l/", "\n/l/b\n")

    expected = (0, True, 1) if writable else (3, False, 2)
    assert (incident.status, "Press Enter" in screen, len(keys_of(incident))) == expected


@pytest.mark.parametrize("flags", ["--dry-run", "--yes"])
def test_only_a_prompt_checks_write_access(incident, monkeypatch, flags):
    incident.lock("/l/a")
    monkeypatch.delattr(EtcdWriter, "may_delete")

    incident.run(f"revoke -p /l/ --max-hold 1s {flags}", "")

    assert incident.status == 0


@pytest.mark.parametrize("is_denied", [False, True])
@pytest.mark.parametrize("flags", ["--sessions", "--sessions --yes", ""])
def test_sessions_fails_if_the_role_may_not_list_leases(incident, flags, is_denied):
    incident.cluster.session(15)
    incident.cluster.put(b"/l/config", b"x")
    incident.cluster.lease_list_denied = is_denied

    screen = incident.run(f"revoke -p /l/ {flags}", "")

    fails = is_denied and bool(flags)
    assert (incident.status, "Nothing to revoke" in screen) == (3 if fails else 0, not fails)


def test_election_refuses_every_remaining_target_in_one_line(incident):
    for _ in range(30):
        incident.cluster.session(15)

    with while_answering(incident.cluster.change_leader):
        screen = unwrapped(incident.run("revoke --sessions --force", "30\n"))

    assert screen.count("elected a new leader") == 1
    assert "30 keyless leases: Refused" in screen
    assert (incident.status, len(incident.cluster.lease_ids)) == (1, 30)


@pytest.mark.parametrize("cause", ["elected a new leader", "Already gone", "was attached"])
def test_change_during_the_writes_gets_one_line_for_all_remaining_targets(
    incident, monkeypatch, cause
):
    cluster = incident.cluster
    for _ in range(30):
        cluster.session(15)
    record = ReleaseRecorder.add

    def change_after_the_fifth_revoke(recorder, result):
        record(recorder, result)
        if result.result is not Result.DONE or len(cluster.lease_ids) != 25:
            return
        if cause == "elected a new leader":
            cluster.change_leader()
        for lease in cluster.lease_ids:
            if cause == "Already gone":
                cluster.revoke(lease)
            elif cause == "was attached":
                incident.lock("/l/a", lease)

    monkeypatch.setattr(ReleaseRecorder, "add", change_after_the_fifth_revoke)

    screen = unwrapped(incident.run("revoke --sessions --force", "30\n"))

    assert (screen.count(cause), screen.count("25 keyless leases: ")) == (1, 1)
    assert "Revoked 5 leases" in screen
    assert ("The same goes for the rest" in screen) is (cause == "was attached")


def test_refusals_with_different_causes_keep_their_own_lines(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")

    def change_both():
        incident.unlock("/l/a", first)
        incident.cluster.put(b"/l/b/%x" % second, b"busy", second)

    with while_answering(change_both):
        screen = unwrapped(incident.run("revoke -p /l/ --max-hold 1s", "2\n"))

    assert (screen.count("already been deleted"), screen.count("was modified")) == (1, 1)
