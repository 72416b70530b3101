"""Which queues `revoke` reads after its scan, and how those reads change what it deletes."""

from pathlib import Path

import pytest

from lockdoctor.etcd.writer import EtcdWriter
from tests.support.commands.incident import keys_of

JOB, STOCK, MAIL = "/l/job", "/l/stock", "/m/mail"


def form_deadlock(incident):
    """Let the holders of JOB and STOCK wait for each other. Return the session that holds JOB."""
    first, second = incident.lock(JOB), incident.lock(STOCK)
    incident.lock(STOCK, first), incident.lock(JOB, second)
    return first


def answer_deadlock(incident):
    """Ask to revoke JOB's session, which works only if the question offers that."""
    incident.run(f"revoke {JOB} --max-hold 1s", "deadlock\n\n")


def after_first_read(monkeypatch, name, happens):
    """Run `happens` once the planner has read this key. The scan is over by then."""
    read, pending = EtcdWriter.key, [happens]

    async def read_and_happen(_, key, *args):
        found = await read(key, *args)
        if key == name.encode() and pending:
            pending.pop()()
        return found

    monkeypatch.setattr(EtcdWriter, "key", read_and_happen)


def test_role_for_exactly_one_queue_frees_that_lock(incident):
    incident.lock(JOB)
    incident.cluster.denied_prefixes.add(JOB.encode())  # it would also cover /l/jobs

    incident.run(f"revoke -p {JOB}/ --max-hold 1s --yes")

    assert (keys_of(incident), incident.status) == (set(), 0)


@pytest.mark.parametrize(("denied", "is_revoked"), [(MAIL, True), (f"{MAIL}/", False)])
def test_role_for_exactly_one_queue_tells_a_wait_from_a_job(incident, denied, is_revoked):
    session = form_deadlock(incident)
    incident.lock(MAIL), incident.lock(MAIL, session)
    incident.cluster.denied_prefixes.add(denied.encode())

    answer_deadlock(incident)

    assert (session not in incident.cluster.lease_ids) is is_revoked


def test_role_for_exactly_one_key_tells_a_registration_from_a_job(incident):
    session = form_deadlock(incident)
    incident.cluster.put(b"/services/web", b"192.0.2.7:80", session)
    incident.cluster.denied_prefixes.add(b"/services/web")  # the key is readable, but no range

    answer_deadlock(incident)

    assert session not in incident.cluster.lease_ids


@pytest.mark.parametrize("is_waiter", [True, False])
def test_configured_recipe_tells_a_wait_from_a_job(incident, is_waiter):
    Path("lockdoctor.toml").write_text(
        '[[recipe]]\nname = "jobs"\nmatch = "/jobs/{lock}/by-{lease:hex}"\nkind = "lock"\n'
        'holder = "lowest-create-revision"\nwaiters = true\n'
    )
    session, other = form_deadlock(incident), incident.cluster.session(15)
    for lease in (other, session) if is_waiter else (session, other):
        incident.cluster.put(b"/jobs/export/by-%x" % lease, b"", lease)

    answer_deadlock(incident)

    assert (session not in incident.cluster.lease_ids) is is_waiter


@pytest.mark.parametrize("has_left", [True, False])
def test_key_that_leaves_its_queue_while_it_is_read_is_not_a_job(incident, monkeypatch, has_left):
    session = form_deadlock(incident)
    incident.lock(MAIL, session)
    if has_left:
        after_first_read(monkeypatch, f"{MAIL}/{session:x}", lambda: incident.unlock(MAIL, session))

    answer_deadlock(incident)

    assert (session not in incident.cluster.lease_ids) is has_left


@pytest.mark.parametrize(("tried", "is_freed"), [(MAIL, False), (f"{MAIL}-eu", True)])
def test_attempt_on_a_lock_with_a_longer_name_closes_no_cycle(incident, tried, is_freed):
    holder = incident.lock(JOB)
    incident.lock(JOB, incident.lock(MAIL))
    incident.job(tried, holder)

    incident.run(f"revoke {JOB} --max-hold 1s --yes")

    assert (f"{JOB}/{holder:x}" not in keys_of(incident)) is is_freed


@pytest.mark.parametrize("is_declared", [True, False])
def test_declared_registration_is_not_taken_for_an_unreadable_mutex(incident, is_declared):
    recipe = '[[recipe]]\nname = "agents"\nmatch = "/agents/{lease:hex}"\nkind = "registration"\n'
    Path("lockdoctor.toml").write_text(recipe if is_declared else "")
    holder, waiter = incident.lock(JOB), incident.lock(JOB)
    incident.lock("/agents", holder), incident.lock("/agents", waiter)
    incident.cluster.denied_prefixes.add(b"/agents/")

    incident.run("revoke -p /l/ --max-hold 1s --how release --yes")

    assert (f"{JOB}/{holder:x}" not in keys_of(incident)) is is_declared


@pytest.mark.parametrize("is_closed", [True, False])
def test_search_follows_an_unlisted_session_through_its_scanned_lock(incident, is_closed):
    holder, unlisted, third = (incident.lock(name) for name in (JOB, STOCK, MAIL))
    incident.lock(JOB, unlisted), incident.lock(STOCK, third)
    incident.job(MAIL if is_closed else "/m/free", holder)
    incident.cluster.unlisted_leases.add(unlisted)

    incident.run(f"revoke {JOB} -p /l/ --max-hold 1s --yes")

    assert (f"{JOB}/{holder:x}" in keys_of(incident)) is is_closed


@pytest.mark.parametrize("is_closed", [True, False])
def test_prompt_counts_an_old_attempt_on_another_scanned_lock(incident, is_closed):
    holder = incident.lock(JOB)
    incident.lock(JOB, incident.lock(STOCK))
    incident.job(STOCK if is_closed else "/l/free", holder)

    # In a cycle, the question is "leak or deadlock", so the lock's name is no answer.
    incident.run(f"revoke {JOB} -p /l/ --max-hold 1s", f"{JOB}\n\n")

    assert (f"{JOB}/{holder:x}" in keys_of(incident)) is is_closed


@pytest.mark.parametrize("is_closed", [True, False])
def test_script_counts_an_attempt_on_a_scanned_lock_after_the_scan(
    incident, monkeypatch, is_closed
):
    holder = incident.lock(JOB)
    incident.lock(JOB, incident.lock(STOCK))
    key, tried = f"{JOB}/{holder:x}", STOCK if is_closed else "/l/free"
    after_first_read(monkeypatch, key, lambda: incident.job(tried, holder))

    incident.run(f"revoke {JOB} -p /l/ --max-hold 1s --yes")

    assert (key in keys_of(incident)) is is_closed
