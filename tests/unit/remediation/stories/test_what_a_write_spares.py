"""The facts that decide what a write may delete, each beside its nearest case."""

from functools import partial
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of

A, B, JOB = "/shop/a", "/shop/b", "/shop/job"


def form_deadlock(incident, names=(A, B), ttl_s=15):
    """Let two sessions each hold one lock, and wait for the other. Return the first session."""
    first, second = (incident.lock(name, incident.cluster.session(ttl_s)) for name in names)
    incident.lock(names[1], first), incident.lock(names[0], second)
    return first


@pytest.mark.parametrize("has_job", [True, False])
def test_hold_that_the_scan_could_not_classify_keeps_its_session_from_being_offered(
    incident, has_job
):
    # No keepalive is due within the window, so the job is neither flagged nor known to be healthy.
    session = form_deadlock(incident, ttl_s=300)
    if has_job:
        incident.lock(JOB, session)

    incident.run(f"revoke {A} -p /shop/ --window 5s", "deadlock\n\n")

    assert (f"{A}/{session:x}" in keys_of(incident)) is has_job


def test_every_answer_counts_when_leaks_stand_beside_two_deadlocks(incident):
    form_deadlock(incident), form_deadlock(incident, ("/shop/c", "/shop/d"))
    leaks = {incident.lock(JOB), incident.lock("/shop/leader")}  # asked first, and last

    incident.run("revoke -p /shop/ --max-hold 1s", f"{JOB}\ndeadlock\ndeadlock\n/shop/leader\n")

    assert (len(incident.cluster.lease_ids), leaks & incident.cluster.lease_ids) == (2, set())


def test_session_that_needs_a_question_for_each_lock_keeps_no_later_leak_from_the_plan(incident):
    cluster = incident.cluster
    session, other = incident.lock(A), incident.lock("/other/b")
    incident.lock(B, session), incident.lock(JOB)
    for name, waiter in ((A, other), ("/other/b", session)):
        for delay_s in range(1, 60, 2):
            cluster.at(cluster.now + delay_s, lambda n=name, w=waiter: incident.job(n, w))

    incident.run("revoke -p /shop/ --how release --max-hold 1s", "2\nq\n")

    assert {key.rpartition("/")[0] for key in keys_of(incident)} == {A, "/other/b"}


def test_expiring_lease_is_left_alone_and_hides_no_later_session(incident):
    expiring, _ = incident.cluster.grant(3600), incident.cluster.session(15)

    incident.run("revoke --sessions -p /shop/ --force --window 20s --yes")

    assert incident.cluster.lease_ids == {expiring}


def test_role_for_exactly_one_key_frees_that_lock(incident):
    incident.cluster.put(JOB.encode(), b"worker-1", incident.cluster.session(15))
    incident.cluster.denied_prefixes.add(f"{JOB}/".encode())

    incident.run(f"revoke -p {JOB} --kind lock --max-hold 1s --yes")

    assert keys_of(incident) == set()


@pytest.mark.parametrize(
    ("key", "config", "is_offered"),
    [
        (b"/services/web", "", True),
        (b"/shop/api.rpc/%d", "", True),  # go-zero's registration: any replica has one
        (b"/service/main/leader", "", False),  # Patroni's
        (b"/app/primary", '[[lock]]\nname = "/app/primary"\nkind = "election"\n', False),
        (b"/app/primary", '[[lock]]\nname = "/app/primary"\nkind = "registration"\n', True),
    ],
)
def test_session_is_offered_with_a_registration_but_not_with_a_leadership(
    incident, key, config, is_offered
):
    Path("lockdoctor.toml").write_text(config)
    session = form_deadlock(incident)
    incident.cluster.put(key % session if b"%" in key else key, b"192.0.2.7:80", session)

    incident.run(f"revoke {A} --max-hold 1s", "deadlock\n\n")

    assert (session not in incident.cluster.lease_ids) is is_offered


@pytest.mark.parametrize(
    ("key", "is_revoked"), [(b"/vt/ks/locks/%d", True), (b"/shop/a/%x", False)]
)
def test_only_a_client_with_a_lease_for_each_hold_loses_it_after_a_compaction(
    incident, key, is_revoked
):
    lease = incident.cluster.grant(15, 0x694D77AA9E38260F)
    incident.cluster.renew_every(lease, 5)
    incident.cluster.put(key % lease, b"", lease)
    incident.cluster.put(b"/other", b"a later write"), incident.cluster.compact()

    incident.run(f"revoke --lock-key {(key % lease).decode()} --max-hold 1s --yes")

    assert (keys_of(incident), lease not in incident.cluster.lease_ids) == ({"/other"}, is_revoked)


@pytest.mark.parametrize("has_limit", [True, False])
def test_overwritten_key_is_refused_only_if_its_age_is_the_evidence(incident, has_limit):
    cluster = incident.cluster
    for value in (b"worker-1", b"worker-2"):
        cluster.put(JOB.encode(), value, cluster.session(15))

    incident.run(f"revoke {JOB} --kind lock {'--max-hold 1s' if has_limit else ''}", f"{JOB}\n")

    assert (JOB in keys_of(incident)) is has_limit


def test_session_with_a_job_that_the_scan_found_healthy_is_offered(incident):
    cluster, session = incident.cluster, form_deadlock(incident)
    window_ends_at = cluster.now + 20

    def run_next_job():
        if cluster.now < window_ends_at:  # a new job after the plan would refuse the write
            incident.unlock(JOB, session), incident.lock(JOB, session)
            cluster.at(cluster.now + 2.3, run_next_job)

    run_next_job()
    screen = incident.run(f"revoke {A} -p /shop/ --window 20s", "deadlock\n\n")

    assert f"job/{session:x} (holds its lock)" in screen
    assert session not in cluster.lease_ids


@pytest.mark.parametrize("has_short_holds", [True, False])
def test_single_key_counts_as_a_job_if_the_scan_saw_short_holds_of_similar_keys(
    incident, has_short_holds
):
    cluster, session = incident.cluster, form_deadlock(incident)
    cluster.put(b"/shop/task/carol", b"worker", session)

    def run_short_job(key):
        cluster.put(key, b"worker", cluster.grant(15))
        cluster.at(cluster.now + 0.3, lambda: cluster.delete(key))

    keys = [b"/shop/task/alice", b"/shop/task/bob"] * 4 if has_short_holds else []
    for after_s, key in enumerate(keys, start=2):
        cluster.at(cluster.now + after_s, partial(run_short_job, key))

    incident.run(f"revoke {A} -p /shop/ --window 20s", "deadlock\n\n")

    assert (session in cluster.lease_ids) is has_short_holds


@pytest.mark.parametrize(("max_hold", "is_offered"), [("1h", True), ("1s", False)])
def test_older_job_keeps_its_session_from_being_offered_only_over_its_limit(
    incident, max_hold, is_offered
):
    Path("lockdoctor.toml").write_text(f'[[prefix]]\nprefix = "/jobs/"\nmax_hold = "{max_hold}"\n')
    session = form_deadlock(incident)
    incident.run("scan /jobs/")  # so that the history shows when the job began
    incident.lock("/jobs/export", session)

    incident.run(f"revoke {A} -p /shop/ -p /jobs/ --window 20s", "deadlock\n\n")

    assert (session not in incident.cluster.lease_ids) is is_offered


@pytest.mark.parametrize("is_denied", [True, False])
def test_key_in_a_queue_that_may_not_be_read_counts_as_a_job(incident, is_denied):
    session = form_deadlock(incident)
    incident.lock("/other/job"), incident.lock("/other/job", session)
    if is_denied:
        incident.cluster.denied_prefixes.add(b"/other/job/")

    screen = incident.run("revoke -p /shop/ --max-hold 1s", "\n\n")

    assert screen.count("type leak to delete only its key") == is_denied
    assert screen.count("deadlock or leak") == 2 - is_denied
