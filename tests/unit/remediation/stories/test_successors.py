"""What a write spares beside its target: the successor, and keys that are no lock."""

from pathlib import Path

import pytest


@pytest.mark.parametrize(
    "flags",
    [
        "/l/job",
        "/l/job --force --yes --window 30s",
        "/l/job --verdict blocking --verdict suspect --yes",
        "-p /l/",
        "-p /l/ --whole-prefix --yes --window 30s",
    ],
)
def test_successor_of_a_crashed_holder_is_left_alone(incident, flags):
    crashed, *healthy = (incident.lock("/l/job") for _ in range(3))
    incident.cluster.stop_renewing(crashed)
    incident.cluster.clock.advance(13.0)

    screen = incident.run(f"revoke {flags}", "/l/job\n")

    assert incident.cluster.lease_ids == set(healthy)
    assert ("The hold ended while" in screen) == flags.startswith("/l/job")
    assert incident.status == 0


# A command reads the keys after 1.002s, and without a lease to sample it reads them again at once.
@pytest.mark.parametrize(("has_registration", "after_s"), [(False, 1.0025), (True, 2.0)])
@pytest.mark.parametrize("flags", ["", "--verdict suspect --yes"])
def test_first_lock_that_is_acquired_after_the_start_is_left_alone(
    incident, flags, has_registration, after_s
):
    cluster, jobs = incident.cluster, []
    if has_registration:
        lease = cluster.session(10)
        cluster.put(b"/l/api.rpc/%d" % lease, b"192.0.2.7:80", lease)
    cluster.at(cluster.now + after_s, lambda: jobs.append(incident.lock("/l/job")))

    screen = incident.run(f"revoke -p /l/ {flags}", "/l/job\n")

    assert jobs[0] in cluster.lease_ids
    assert "Nothing to revoke" in screen


def test_whole_prefix_says_that_it_skipped_a_successor(incident):
    cluster, holder, successor = incident.cluster, incident.lock("/l/job"), incident.lock("/l/job")
    cluster.at(cluster.now + 2, lambda: cluster.revoke(holder))

    screen = incident.run("revoke -p /l/ --whole-prefix --max-hold 1h --yes --window 20s")

    assert cluster.lease_ids == {successor}
    assert "acquired the lock while this command ran" in " ".join(screen.split())


def test_named_waiter_that_acquires_the_lock_is_left_alone(incident):
    cluster, holder, waiter = incident.cluster, incident.lock("/l/job"), incident.lock("/l/job")
    cluster.at(cluster.now + 2, lambda: cluster.revoke(holder))

    incident.run(f"revoke {waiter:016x} --force --yes --window 30s")

    assert (incident.status, cluster.lease_ids) == (1, {waiter})


def test_force_by_name_with_how_waits_for_no_proof(incident):
    crashed, *healthy = (incident.lock("/l/job") for _ in range(3))
    incident.cluster.stop_renewing(crashed)

    incident.run("revoke /l/job --force --how revoke --yes")

    assert incident.took_s < 5  # one keepalive period
    assert incident.cluster.lease_ids == set(healthy)


def test_force_deletes_no_key_outside_the_prefix(incident):
    incident.cluster.put(b"/services/shop", b"up", incident.lock("/l/job"))

    incident.run("revoke /l/job --force --yes")

    assert (incident.status, len(incident.cluster.key_names)) == (1, 2)


@pytest.mark.parametrize("is_guarded", [True, False])
def test_treat_never_deletes_a_key_that_a_lock_of_its_name_protects(incident, is_guarded):
    rule = (
        'prefix = "/l/"\nkind = "lock"\nmax_hold = "1m"\ntreat = "release"\ntreat_min_held = "1m"'
    )
    Path("lockdoctor.toml").write_text(f"[[prefix]]\n{rule}\n")
    incident.cluster.put(b"/l/state", b"data", incident.cluster.session(15))
    for _ in range(6):
        job = incident.lock("/l/state" if is_guarded else "/l/other")
        incident.run("check --treat")
        incident.cluster.revoke(job)
        incident.cluster.clock.advance(300.0)

    assert (b"/l/state" in incident.cluster.key_names) == is_guarded


def hand_made_queue(cluster):
    keys = [b"/locks/job/%d23e4567-e89b-12d3-a456-426614174000" % number for number in range(3)]
    return [cluster.put(key, b"worker", cluster.session(15)) for key in keys]


def test_prompt_spares_possible_waiters_whatever_selects_them(incident):
    holder, *waiters = hand_made_queue(incident.cluster)

    incident.run("revoke -p /locks/ --kind lock --verdict suspect", f"3\n{holder.key.decode()}\n")

    assert incident.cluster.key_names == {key.key for key in waiters}


def test_time_spent_waiting_makes_no_successor_a_target_and_gives_no_all_clear(incident):
    cluster = incident.cluster
    holder, successor, _ = hand_made_queue(cluster)
    incident.run("scan /locks/")
    cluster.clock.advance(700.0)
    cluster.at(cluster.clock.now() + 2, lambda: cluster.revoke(holder.lease_id))

    screen = incident.run(
        "revoke -p /locks/ --kind lock --max-hold 5m --window 20s", f"{successor.key.decode()}\n"
    )

    assert len(cluster.key_names) == 2
    assert "Left alone: 1 lock" in screen  # the third key; the successor is within its limit
