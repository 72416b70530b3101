"""A check whose history does not last, as in a container, is not OK over a leak."""

import pytest

from tests.support.commands.incident import open_incident

OK, WARNING, CRITICAL, UNKNOWN = range(4)
CRON_S = 300


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        yield incident


def block(incident, name="/jobs/export"):
    """Leak a lock, with one waiter behind it."""
    incident.lock(name)
    incident.lock(name)


def run_checks(incident, line, number):
    """Return the exit status and the output of each check. `{}` in the line is its number."""
    results = []
    for index in range(number):
        text = incident.run(line.format(index))
        results.append((incident.status, text))
        incident.cluster.clock.advance(CRON_S)
    return results


@pytest.mark.parametrize("flags", ["", "--changes"])
def test_every_check_with_a_new_history_is_unknown_and_says_to_keep_it(incident, flags):
    block(incident)

    results = run_checks(incident, f"check /jobs/ --max-hold 1m --history h{{}} {flags}", 3)

    assert [(status, "volume" in text) for status, text in results] == [(UNKNOWN, True)] * 3


def test_healthy_lock_is_ok_from_the_second_check_on(incident):
    incident.lock("/jobs/export")

    assert [status for status, _ in run_checks(incident, "check /jobs/", 3)] == [UNKNOWN, OK, OK]


@pytest.mark.parametrize(
    ("earlier", "flags", "status"),
    [
        ("list /other/", "", OK),
        ("list /other/", "--first-run-unknown", UNKNOWN),
        ("", "--no-history", OK),
        ("", "--kind election", OK),
        ("", "-w waiters=0", WARNING),
    ],
)
def test_first_check_keeps_its_status_unless_only_an_empty_history_makes_it_ok(
    incident, earlier, flags, status
):
    block(incident)
    if earlier:
        incident.run(earlier)

    text = incident.run(f"check /jobs/ {flags}")

    assert (incident.status, "volume" in text) == (status, False)


def test_first_check_without_a_lock_is_ok(incident):
    incident.cluster.put(b"/jobs/settings", b"1")

    incident.run("check /jobs/")

    assert incident.status == OK


@pytest.mark.parametrize("init", ["init /jobs/ --write", "init --write"])
def test_setup_with_init_mails_nothing_before_the_first_leak(incident, init):
    """These are the steps of docs/guides/monitoring.md, on a service that is at work."""
    holder = incident.lock("/jobs/export")
    line = incident.run(init).partition("* * * * ")[2].splitlines()[0]
    line = line[line.index("check ") :]

    healthy = run_checks(incident, line, 3)
    incident.cluster.revoke(holder)
    block(incident, "/jobs/import")
    leaked = run_checks(incident, line, 5)

    assert healthy == [(OK, "")] * 3
    assert [text.split()[0] for _, text in leaked if text] == ["WARNING"]
