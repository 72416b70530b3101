"""`revoke --sessions` spares a session that it sees in use, and says when it could not look."""

from functools import partial
from pathlib import Path

import pytest

from lockdoctor.scan.leases.lease_use_watch import MAX_WATCHED_BYTES
from tests.support.commands.incident import unwrapped

SCRIPT = "revoke --sessions --force --yes"
NOT_READ = "Not read: writes outside the prefixes, so a session that locks there may look idle:"


def open_session(incident, *, locks=None, after_s=2):
    """Open a session that is keyless in every sample, and may briefly hold a lock."""
    cluster = incident.cluster
    lease = cluster.session(15)
    if locks:
        cluster.at(cluster.now + after_s, partial(incident.job, locks, lease))
    return lease


@pytest.mark.parametrize("selection", ["", "-p /l/", "--all-keys"])
@pytest.mark.parametrize("name", ["/l/job", "/m/job", "no-slash"])
def test_session_that_locks_under_any_prefix_is_spared(incident, selection, name):
    open_session(incident)
    used = open_session(incident, locks=name)

    screen = unwrapped(incident.run(f"{SCRIPT} {selection}"))

    assert incident.cluster.lease_ids == {used}
    assert "Left 1 lease that had a key just now." in screen
    assert "Not read" not in screen


def test_replicas_that_lock_under_the_prefix_are_not_offered_beside_a_leak(incident):
    replicas = {open_session(incident, locks="/l/job") for _ in range(3)}
    leak_size = 55
    for _ in range(leak_size):
        open_session(incident)

    screen = incident.run("revoke -p /l/ --sessions", f"{leak_size}\n3\n")

    assert incident.cluster.lease_ids == replicas
    assert screen.count("Press Enter") == 1


def test_new_session_that_had_a_key_elsewhere_is_still_selected(incident):
    cluster = incident.cluster
    open_session(incident)
    cluster.at(cluster.now + 2, lambda: incident.job("/m/job", cluster.session(3)))

    screen = incident.run(f"{SCRIPT} -p /l/ --window 20s")

    assert (cluster.lease_ids, "2 targets: 2 done." in screen) == (set(), True)


def test_session_in_use_can_still_be_named(incident):
    used = open_session(incident, locks="/m/job")

    incident.run(f"{SCRIPT} -p /l/ {used:016x}")

    assert incident.cluster.lease_ids == set()


def test_role_for_one_prefix_falls_back_on_its_watch_and_says_so(incident):
    incident.cluster.denied_prefixes = {b""}
    open_session(incident)
    used = open_session(incident, locks="/l/job")

    screen = unwrapped(incident.run(f"{SCRIPT} -p /l/"))

    assert (incident.status, incident.cluster.lease_ids) == (0, {used})
    assert f"{NOT_READ} this etcd user may not read all keys" in screen


def test_login_through_a_proxy_opens_no_watch_and_says_so(incident):
    incident.cluster.is_grpc_proxy = incident.cluster.has_login = True
    open_session(incident)

    screen = unwrapped(incident.run(SCRIPT))

    assert f"{NOT_READ} a watch with a login through grpc-proxy" in screen
    assert incident.cluster.lease_ids == set()


def test_window_of_zero_opens_no_watch_and_says_so(incident):
    open_session(incident)

    assert f"{NOT_READ} --window 0" in unwrapped(incident.run(f"{SCRIPT} --window 0"))


@pytest.mark.parametrize(("written_mb", "is_stopped"), [(19, False), (20, True)])
@pytest.mark.parametrize(
    ("command", "is_prompt"),
    [(SCRIPT, False), ("revoke --sessions --yes", False), ("revoke --sessions", True)],
)
def test_no_idle_session_is_selected_once_the_watch_has_stopped(
    incident, written_mb, is_stopped, command, is_prompt
):
    Path("lockdoctor.toml").write_text('max_idle_session = "1s"\n')
    cluster = incident.cluster
    for _ in range(written_mb):
        write = partial(cluster.put, b"/data", bytes(MAX_WATCHED_BYTES // 20))
        cluster.at(cluster.now + 3, write)
    idle, used = open_session(incident), open_session(incident, locks="/m/job", after_s=4)

    screen = unwrapped(incident.run(f"{command} -p /l/", f"{idle:x}\n2\n" if is_prompt else None))

    assert cluster.lease_ids == ({idle, used} if is_stopped else {used})
    assert (f"{NOT_READ} the watch of all keys stopped at 20 MB" in screen) is is_stopped
    assert ("Left 2 leases that may have had a key" in screen) is is_stopped


def test_abandoned_sessions_are_selected_although_the_watch_has_stopped(incident):
    cluster, idle, holder = incident.cluster, open_session(incident), incident.lock("/l/job")
    cluster.at(cluster.now + 2, partial(cluster.put, b"/data", bytes(MAX_WATCHED_BYTES)))

    def give_up():
        lease = incident.lock("/l/job", cluster.session(3))
        cluster.at(cluster.now + 1, partial(incident.unlock, "/l/job", lease))

    for second in range(2, 6):
        cluster.at(cluster.now + second, give_up)
    incident.run(f"{SCRIPT} -p /l/ --window 20s")

    assert cluster.lease_ids == {idle, holder}


def test_watch_that_falls_behind_says_so_and_spares_the_session(incident, monkeypatch):
    cluster, events = incident.cluster, incident.cluster._events
    monkeypatch.setattr(
        cluster, "_events", lambda prefix, position: events(prefix, position) if prefix else ()
    )
    used = open_session(incident, locks="/m/job")

    assert f"{NOT_READ} the watch fell behind" in unwrapped(incident.run(f"{SCRIPT} -p /l/"))
    assert cluster.lease_ids == {used}


@pytest.mark.parametrize("selection", ["-p /l/", "--all-keys"])
def test_session_is_spared_if_a_compaction_hides_its_key_from_the_watch(incident, selection):
    cluster, used = incident.cluster, open_session(incident)

    def lock_and_compact():
        incident.job("/m/job", used)
        cluster.put(b"/other", b"a later write")
        cluster.compact()

    cluster.at(cluster.now + 2, lock_and_compact)
    incident.run(f"{SCRIPT} {selection}")

    assert cluster.lease_ids == {used}
