"""Which keys `revoke` selects when a name, a lease or a queue could stand for several."""

import pytest

from tests.support.commands.incident import keys_of

JOB = "/l/job"
LEASE = 0x094D77AA9E38260F


@pytest.mark.parametrize(
    ("blocker", "is_kept"),
    [
        ("/l/mail/state", True),  # it may be data
        (f"/l/mail/eu/{LEASE:016x}", True),  # a padded lease ID only suggests a lock
        (f"/l/mail/eu/{LEASE:x}", False),
    ],
)
def test_lease_id_selects_a_key_that_blocks_a_mutex_only_if_it_is_a_lock_itself(
    incident, blocker, is_kept
):
    lease = incident.lock(JOB, incident.cluster.grant(15, LEASE))
    incident.cluster.renew_every(lease, 5)
    incident.cluster.put(blocker.encode(), b"", lease)
    waiter = f"/l/mail/{incident.lock('/l/mail'):x}"

    incident.run(f"revoke {lease:x} -p /l/ --max-hold 1s --how release --yes")

    assert keys_of(incident) == ({waiter, blocker} if is_kept else {waiter})


def test_lock_that_is_named_like_a_lease_id_is_freed_alone(incident):
    name, other = "694d77aa9e38260f", "694d-export"
    incident.lock(name)
    kept = f"{other}/{incident.lock(other):x}"

    incident.run(f"revoke {name} -p 694d --max-hold 1s --yes")

    assert keys_of(incident) == {kept}


@pytest.mark.parametrize(
    ("typed", "left"),
    [("/l/a\n\n", set()), ("\n/l/a/holders\n", {"/l/a", "/l/a/holders"})],
)
def test_companion_key_gets_no_question_of_its_own(incident, typed, left):
    session = incident.cluster.session(15)
    incident.cluster.put(b"/l/a", b"web-1:proc:12", session)
    incident.cluster.put(b"/l/a/holders", b"1", session)

    incident.run("revoke -p /l/ --kind lock", typed)

    assert keys_of(incident) == left
