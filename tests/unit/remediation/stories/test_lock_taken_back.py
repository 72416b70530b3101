"""What `revoke` reports if the old holder writes its key again right after the delete."""

import pytest

from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.commands.races import after_first_write

LOCK = "/shop/a"
RELEASE = f"revoke {LOCK} --max-hold 1s --how release"
TAKEN_BACK = f"The old holder has {LOCK} back"


@pytest.mark.parametrize(("flags", "typed"), [("--yes", None), ("", f"{LOCK}\n")])
def test_old_holder_that_locks_again_is_reported_as_a_failure(incident, flags, typed):
    session = incident.lock(LOCK)

    with after_first_write(incident, 0, lambda: incident.lock(LOCK, session)):
        screen = incident.run(f"{RELEASE} {flags}", typed)

    assert TAKEN_BACK in unwrapped(screen)
    assert "acquired" not in screen
    assert revoke_steps(screen) == [], "the lease is not keyless, so no step ends it as such"
    assert incident.status == 1


@pytest.mark.parametrize("is_same_lease", [True, False])
def test_single_key_is_taken_back_only_on_its_old_lease(incident, is_same_lease):
    cluster, key = incident.cluster, LOCK.encode()
    session = cluster.session(15)
    cluster.put(key, b"worker-1", session)
    writer = session if is_same_lease else cluster.session(15)

    with after_first_write(incident, 0, lambda: cluster.put(key, b"worker-1", writer)):
        treatment = incident.json(f"{RELEASE} --kind lock --yes")["treatment"]

    assert (TAKEN_BACK in treatment["targets"][0]["text"]) is is_same_lease
    assert (treatment["all_done"], incident.status) == ((False, 1) if is_same_lease else (True, 0))


def test_old_holder_that_queues_behind_a_waiter_does_not_have_the_lock(incident):
    session, waiter = incident.lock(LOCK), incident.lock(LOCK)

    with after_first_write(incident, 0, lambda: incident.lock(LOCK, session)):
        screen = incident.run(f"{RELEASE} --yes")

    assert f"Lease {waiter:x} acquired the lock" in screen
    assert (TAKEN_BACK in unwrapped(screen), incident.status) == (False, 0)


def test_key_without_a_lease_may_have_been_written_by_any_client(incident):
    incident.cluster.put(LOCK.encode(), b"worker-1")

    with after_first_write(incident, 0, lambda: incident.cluster.put(LOCK.encode(), b"worker-2")):
        screen = incident.run(f"{RELEASE} --kind lock --force --yes")

    assert (TAKEN_BACK in unwrapped(screen), incident.status) == (False, 0)
