"""A failure that concerns the whole run is reported once, and as early as it is known."""

import pytest

from lockdoctor.etcd.writer import EtcdWriter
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
