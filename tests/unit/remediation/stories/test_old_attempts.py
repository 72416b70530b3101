"""For whom attempts from before the scan count as a cycle, and what that changes."""

import pytest

from tests.support.commands.incident import keys_of, unwrapped
from tests.support.commands.races import while_answering
from tests.support.fakes.key_writer import FakeKeyWriter

JOB, MAIL = "/l/job", "/m/mail"
KEY_THEN_LEASE, LEASE_ALONE = ["delete", "revoke"], ["revoke"]


@pytest.mark.parametrize(
    ("flags", "typed", "in_cycle", "otherwise"),
    [
        (f"{JOB} --yes", None, ["delete"], ["delete"]),
        ("-p /l/ --how release --yes", None, ["delete"], ["delete"]),
        ("-p /l/ --how revoke --yes", None, KEY_THEN_LEASE, KEY_THEN_LEASE),
        # A person is asked "leak or deadlock", so the lock's name is no answer.
        (JOB, f"{JOB}\n\n", [], ["delete"]),
        ("-p /l/ --whole-prefix --how release --yes", None, [], ["delete"]),
        # After a separate delete, a refused revoke would leave both jobs running.
        (f"{JOB} --how revoke --yes", None, LEASE_ALONE, KEY_THEN_LEASE),
        ("{lease:x} --yes", None, LEASE_ALONE, KEY_THEN_LEASE),
    ],
)
@pytest.mark.parametrize("is_cycle", [True, False])
def test_old_attempts_count_unless_they_would_refuse_a_script_its_leak(
    incident, monkeypatch, is_cycle, flags, typed, in_cycle, otherwise
):
    lease = incident.lock(JOB, incident.cluster.grant(6, 0x694D77AA9E38260F))
    incident.cluster.renew_every(lease, 2)
    other = incident.lock(MAIL)
    incident.job(JOB, other)
    incident.job(MAIL if is_cycle else "/m/free", lease)
    steps, write = [], FakeKeyWriter._write
    monkeypatch.setattr(
        FakeKeyWriter,
        "_write",
        lambda it, step, *args: (steps.append(step), write(it, step, *args))[1],
    )

    incident.run(f"revoke {flags.format(lease=lease)} --max-hold 1s", typed)

    assert steps == (in_cycle if is_cycle else otherwise)
    assert f"{MAIL}/{other:x}" in keys_of(incident)


@pytest.mark.parametrize(("flags", "typed"), [("--yes", None), ("", f"{JOB}\n\n")])
@pytest.mark.parametrize("is_during_hold", [True, False])
def test_attempt_on_an_unscanned_lock_counts_from_the_first_revision_of_its_hold(
    incident, flags, typed, is_during_hold
):
    holder, other = incident.lock(JOB), incident.cluster.session(15)
    if is_during_hold:
        incident.lock(MAIL, other), incident.job(MAIL, holder)
    else:
        incident.lock(MAIL, holder), incident.lock(MAIL, other), incident.unlock(MAIL, holder)
    # The other session is neither the first waiter nor the last.
    incident.lock(JOB), incident.lock(JOB, other), incident.lock(JOB)

    incident.run(f"revoke {JOB} --max-hold 1s {flags}", typed)

    assert (f"{JOB}/{holder:x}" in keys_of(incident)) is is_during_hold


@pytest.mark.parametrize("is_hidden", [True, False])
def test_hidden_waiter_still_counts_after_the_search_has_followed_another(incident, is_hidden):
    holder, hidden, other = incident.lock(JOB), incident.lock(JOB), incident.lock(JOB)
    incident.lock(MAIL, other), incident.lock(MAIL)
    incident.cluster.unlisted_leases |= {holder, hidden} if is_hidden else {holder}

    incident.run("revoke -p /l/ --max-hold 1s --how release --yes")

    assert (f"{JOB}/{holder:x}" in keys_of(incident)) is is_hidden


@pytest.mark.parametrize("is_closed", [True, False])
def test_search_follows_a_ring_through_two_unscanned_locks(incident, is_closed):
    holder, second, third = (incident.lock(name) for name in (JOB, MAIL, "/m/stock"))
    incident.lock(JOB, second), incident.lock(MAIL, third)
    incident.job("/m/stock" if is_closed else "/m/free", holder)

    incident.run(f"revoke {JOB} --max-hold 1s --yes")

    assert (f"{JOB}/{holder:x}" in keys_of(incident)) is is_closed


def test_revoke_of_two_holds_is_refused_once_the_cycle_of_either_has_ended(incident):
    session = incident.lock(JOB)
    incident.lock("/l/report", session)
    for name, other_name in ((JOB, MAIL), ("/l/report", "/m/stock")):
        other = incident.lock(name, incident.lock(other_name))
        incident.job(other_name, session)

    with while_answering(lambda: incident.cluster.revoke(other)):
        screen = incident.run(f"revoke {JOB} /l/report --max-hold 1s --how revoke", f"{JOB}\n")

    assert session in incident.cluster.lease_ids
    assert "The hold on /m/stock has ended" in unwrapped(screen)
