"""The search for a cycle before a write says yes, no, or that it could not look."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import FailedSample, NoSampleReason
from lockdoctor.remediation import cycles
from tests.support.commands.incident import keys_of, unwrapped

JOB, MAIL = "/l/job", "/m/mail"
LIMIT = "--max-hold 1s"
COULD_NOT_LOOK = "Could not check for a cycle of waits"


def keep_trying(incident, name, session, every_s=2):
    """Call TryLock at intervals. Its key is gone before any read can see it."""
    cluster = incident.cluster
    incident.job(name, session)
    cluster.at(cluster.now + every_s, lambda: keep_trying(incident, name, session, every_s))


def compact(incident):
    """Drop the history, which could prove that a session has had only one hold."""
    incident.cluster.put(b"/other", b"a later write")
    incident.cluster.compact()


def is_held(incident, holder):
    return f"{JOB}/{holder:x}" in keys_of(incident)


@pytest.mark.parametrize("is_cycle", [False, True])
@pytest.mark.parametrize(("waiters", "hold_locks"), [(1000, False), (150, True)])
def test_script_follows_every_waiter(incident, waiters, hold_locks, is_cycle):
    holder = incident.lock(JOB)
    for number in range(waiters):
        session = incident.lock(JOB, incident.cluster.session(600))
        if hold_locks:
            incident.lock(f"/m/order-{number}", session)
    keep_trying(incident, JOB, incident.lock(MAIL))
    if is_cycle:
        keep_trying(incident, MAIL, holder)
    compact(incident)

    incident.run(f"revoke {JOB} {LIMIT} --yes")

    assert (is_held(incident, holder), incident.status) == (is_cycle, is_cycle)


@pytest.mark.parametrize("is_cycle", [False, True])
def test_script_watches_for_retries_although_no_keepalive_is_due(incident, is_cycle):
    holder, other = (incident.lock(name, incident.cluster.session(300)) for name in (JOB, MAIL))
    keep_trying(incident, JOB, other, every_s=20)
    if is_cycle:
        keep_trying(incident, MAIL, holder, every_s=20)
    compact(incident)

    incident.run(f"revoke {JOB} --force --yes")

    assert (is_held(incident, holder), incident.status) == (is_cycle, is_cycle)


@pytest.mark.parametrize("flags", ["--window 5s", "--how release"])
def test_window_or_how_cuts_the_watch_for_retries_short(incident, flags):
    holder = incident.lock(JOB, incident.cluster.session(300))
    compact(incident)

    incident.run(f"revoke {JOB} --force {flags} --yes")

    assert (is_held(incident, holder), incident.took_s < 15) == (False, True)


@pytest.mark.parametrize(("pause_s", "is_refused"), [(25, True), (3600, False)])
def test_old_attempts_refuse_a_script_only_if_they_are_repeated(incident, pause_s, is_refused):
    holder, other = (incident.lock(name, incident.cluster.session(6)) for name in (JOB, MAIL))
    keep_trying(incident, JOB, other, pause_s)
    keep_trying(incident, MAIL, holder, pause_s)

    incident.run(f"revoke {JOB} {LIMIT} --yes")

    assert is_held(incident, holder) is is_refused


def test_script_does_not_wait_for_retries_that_would_form_no_cycle(incident):
    holder = incident.lock(JOB, incident.cluster.session(6))
    incident.job("/m/sync", holder)
    incident.job(JOB, incident.lock(MAIL))

    incident.run(f"revoke {JOB} {LIMIT} --yes")

    assert (is_held(incident, holder), incident.took_s < 20) == (False, True)


def hide_deadlock(incident, *, lists_keys):
    """Deadlock two sessions through a lock that the role may not read. Return JOB's holder."""
    holder, other = incident.lock(JOB), incident.lock(MAIL)
    incident.lock(MAIL, holder), incident.lock(JOB, other)
    incident.cluster.denied_prefixes |= {b"/m/mail/", b"/m/mail/%x" % holder}
    incident.cluster.attached_keys_denied = not lists_keys
    return holder


@pytest.mark.parametrize("lists_keys", [False, True], ids=["etcd 3.5", "etcd 3.4"])
@pytest.mark.parametrize(
    ("flags", "is_refused"),
    [
        (f"{JOB} --force", True),
        ("-p /l/ --how release", True),
        ("-p /l/ --how release --force", True),
        (f"{JOB} --how release", False),
    ],
)
def test_script_needs_the_name_and_how_if_the_role_may_hide_a_cycle(
    incident, lists_keys, flags, is_refused
):
    holder = hide_deadlock(incident, lists_keys=lists_keys)

    screen = unwrapped(incident.run(f"revoke {flags} {LIMIT} --yes"))

    assert (is_held(incident, holder), COULD_NOT_LOOK in screen) == (is_refused, is_refused)


def test_treat_says_that_the_role_may_hide_a_cycle_and_frees_nothing(incident):
    Path("lockdoctor.toml").write_text(
        '[[prefix]]\nprefix = "/l/"\nkind = "lock"\nmax_hold = "45s"\n'
        'treat = "release"\ntreat_min_held = "45s"\n'
    )
    holder = hide_deadlock(incident, lists_keys=False)
    for _ in range(4):
        incident.run("check")
        incident.cluster.clock.advance(50)

    screen = unwrapped(incident.run("check --treat"))

    assert (is_held(incident, holder), COULD_NOT_LOOK in screen) == (True, True)


@pytest.mark.parametrize("flags", ["", "--how release", "--force --how release", "--dry-run"])
def test_person_is_told_that_the_role_may_hide_a_cycle(incident, flags):
    holder = hide_deadlock(incident, lists_keys=False)

    screen = unwrapped(incident.run(f"revoke {JOB} {flags}", "\n"))

    assert f"{COULD_NOT_LOOK}: this etcd user may not read its waiters' keys." in screen
    assert is_held(incident, holder)


@pytest.mark.parametrize("reads_own_key", [False, True])
def test_person_is_told_that_a_listed_queue_may_not_be_read(incident, reads_own_key):
    holder = hide_deadlock(incident, lists_keys=True)
    if reads_own_key:
        incident.cluster.denied_prefixes.remove(b"/m/mail/%x" % holder)

    screen = unwrapped(incident.run(f"revoke {JOB}", "\n"))

    assert (COULD_NOT_LOOK in screen, "Press Enter" in screen) == (True, True)


@pytest.mark.parametrize(("flags", "is_refused"), [("", True), ("--how release", False)])
def test_script_needs_the_name_and_how_if_the_search_times_out(
    incident, monkeypatch, flags, is_refused
):
    monkeypatch.setattr(cycles, "TIMEOUT_S", 0.0)
    holder = incident.lock(JOB)
    incident.lock(JOB, incident.lock(MAIL))
    compact(incident)

    screen = unwrapped(incident.run(f"revoke {JOB} {LIMIT} {flags} --yes"))

    assert (is_held(incident, holder), "keys timed out" in screen) == (is_refused, is_refused)


def test_script_is_refused_if_the_lookup_of_a_waiter_fails(incident, monkeypatch):
    holder, waiter = incident.lock(JOB), incident.lock(JOB)
    compact(incident)
    read = incident.cluster._read

    def fail_for_waiter(lease_id, *times, with_keys):
        if lease_id == waiter and with_keys:
            return FailedSample(lease_id=lease_id, reason=NoSampleReason.TIMED_OUT)
        return read(lease_id, *times, with_keys=with_keys)

    monkeypatch.setattr(incident.cluster, "_read", fail_for_waiter)
    screen = unwrapped(incident.run(f"revoke {JOB} {LIMIT} --yes"))

    assert (is_held(incident, holder), COULD_NOT_LOOK in screen) == (True, True)
