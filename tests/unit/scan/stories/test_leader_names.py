"""No printed step deposes what its name calls a leader, unless it is over a limit."""

import re
from pathlib import Path
from uuid import UUID

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

PLAIN = ["/supervisor/leader_lock", "/lock/leader", "/app/MasterLock", "/election/a/lock"]
MUTEX, PYTHON_ETCD3 = "/controller/leader", "/locks//controller/master_lock"
UUID1 = UUID("c232ab00-9414-11ec-b3c8-9f6bdeced846").bytes


def hold(incident, name):
    """Hold a name in the layout that the constants above give it."""
    if name == MUTEX:
        return incident.lock(name), incident.lock(name)
    value = UUID1 if name == PYTHON_ETCD3 else b"web-1"
    return incident.cluster.put(name.encode(), value, incident.cluster.session(15))


def commands_of(screen):
    return re.findall(r":\s+lockdoctor (\w+ \S+)", screen)


@pytest.mark.parametrize("name", PLAIN)
@pytest.mark.parametrize("line", ["scan --all-keys", "scan {}", "show {}", "scan {} --details"])
def test_plain_key_is_of_unknown_kind_and_is_never_made_a_lock(incident, name, line):
    hold(incident, name)

    screen = unwrapped(incident.run(line.format(name)))

    assert incident.status != 1
    assert name in screen
    assert ("--kind lock" in screen, revoke_steps(screen)) == (False, [])


@pytest.mark.parametrize("name", [MUTEX, PYTHON_ETCD3])
@pytest.mark.parametrize("line", ["scan /", "show {}", "scan / --details"])
def test_lock_keeps_its_status_and_is_only_declared(incident, name, line):
    hold(incident, name)

    screen = incident.run(line.format(name))

    assert (incident.status, revoke_steps(screen), "orphaned" in screen) == (1, [], False)
    assert commands_of(screen)[-1].rstrip("/") == f"init {name}"


def test_mail_gives_no_step_that_frees_it(incident):
    hold(incident, MUTEX)

    mails = ""
    for _ in range(4):
        mails += incident.run("check / --changes")
        incident.cluster.clock.advance(300)

    assert (commands_of(mails)[-1], revoke_steps(mails)) == (f"init {MUTEX}/", [])


@pytest.mark.parametrize("name", [PLAIN[0], MUTEX, PYTHON_ETCD3])
def test_hold_over_a_limit_is_freed_by_the_printed_step(incident, name):
    hold(incident, name)
    before = set(incident.cluster.key_names)

    (step,) = revoke_steps(incident.run("scan / --max-hold 5s"))
    incident.run(step, f"{name}\n")

    assert len(before - set(incident.cluster.key_names)) == 1


def test_limit_of_another_lock_does_not_make_it_a_lock(incident):
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/lock/job"\nmax_hold = "5s"\n')
    hold(incident, "/lock/leader")

    assert incident.json("scan /lock/")["findings"] == []


@pytest.mark.parametrize("is_same_session", [False, True])
def test_leak_beside_it_is_freed_alone(incident, is_same_session):
    leader, _ = hold(incident, MUTEX)
    before = set(incident.cluster.key_names)
    incident.lock("/controller/job", leader if is_same_session else None)

    (step,) = revoke_steps(incident.run("scan /controller/"))
    incident.run(step, "/controller/job\n")

    assert set(incident.cluster.key_names) == before


def test_two_leaders_do_not_crowd_out_the_step_that_frees_a_leak(incident):
    for name in (MUTEX, MUTEX, "/controller/master", "/controller/master", "/controller/job"):
        incident.lock(name)

    before = keys_of(incident)

    (step,) = revoke_steps(incident.run("scan /controller/"))
    incident.run(f"{step} --yes")
    incident.run(step, "/controller/job\n\n\n")

    assert [key.rpartition("/")[0] for key in before - keys_of(incident)] == ["/controller/job"]


def test_suggestion_of_revoke_asks_about_it_last_and_alone(incident):
    incident.lock(MUTEX)
    before = set(incident.cluster.key_names)
    incident.lock("/controller/job")

    (step,) = revoke_steps(incident.run("revoke --prefix /controller/ --yes"))
    screen = incident.run(step, "/controller/job\n\n")

    assert "named like a leader" in screen.partition("[2/2]")[2]
    assert set(incident.cluster.key_names) == before


@pytest.mark.parametrize(("target", "is_freed"), [("--prefix /controller/", False), (MUTEX, True)])
def test_script_that_selects_suspects_gets_it_only_by_name(incident, target, is_freed):
    incident.lock(MUTEX)

    incident.run(f"revoke {target} --verdict suspect --yes")

    assert (not incident.cluster.key_names) is is_freed


@pytest.mark.parametrize("name", ["/locks/master-data-sync", "/master/locks/order-42"])
def test_master_as_a_topic_hides_no_finding_but_withholds_the_step(incident, name):
    hold(incident, name)

    screen = incident.run("scan /")

    assert (incident.status, revoke_steps(screen)) == (1, [])
    assert "by design" not in unwrapped(screen)


@pytest.mark.parametrize("name", ["/l/locks/master-data-sync", "/l/mylock"])
@pytest.mark.parametrize("flags", ["--verdict suspect", "--max-hold 5s"])
@pytest.mark.parametrize("is_beside_leak", [False, True])
def test_script_deletes_no_lock_by_name(incident, name, flags, is_beside_leak):
    lease = incident.lock("/l/job") if is_beside_leak else incident.cluster.session(15)
    incident.cluster.put(name.encode(), b"web-1", lease)

    incident.run(f"revoke --prefix /l/ {flags} --yes")

    assert name.encode() in incident.cluster.key_names
