"""A key with a lock's name but no lease is named, and is a finding once it is known as a lock."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.plain_keys import MAX_LOCK_NAMES
from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.scan.scenario import Scenario

JOB, RANGE = "/my-lock/job1", "/lock/ranges/r1"


def check(incident, line="check /"):
    incident.cluster.clock.advance(300)
    return incident.run(line)


def lose_lease(incident, key, value=b"worker-1"):
    incident.cluster.put(key.encode(), value, incident.cluster.session(15))
    check(incident)
    incident.cluster.put(key.encode(), value)


def verdicts(incident):
    return [finding["verdict"] for finding in incident.json("scan /")["findings"]]


@pytest.mark.parametrize("data_keys", [0, 30])
@pytest.mark.parametrize("line", ["scan --all-keys", "scan /lock/", "check /", "check / --changes"])
def test_key_that_never_had_a_lease_is_named_but_not_accused(incident, line, data_keys):
    for number in range(data_keys):
        incident.cluster.put(b"/lock-data/%d" % number, b"x")
    for key in (RANGE, "/lock/ranges/r2"):
        incident.cluster.put(key.encode(), b"locked")

    output = incident.run(line)

    assert (f"{RANGE} (and 1 more)" in unwrapped(output), incident.status) == (True, 0)


@pytest.mark.slow
def test_much_data_with_such_names_is_counted_in_part_and_hides_no_other_directory(incident):
    for number in range(MAX_LOCK_NAMES + 5):
        incident.cluster.put(b"/data/lock/%d" % number, b"x")
    lose_lease(incident, JOB)

    output = check(incident)

    assert (f"{JOB} never expires" in output, "+ more)" in output) == (True, True)


def test_cron_names_it_once_even_after_its_note_on_leased_keys(incident):
    incident.cluster.put(b"/services/a", b"x", incident.cluster.session(15))
    check(incident, "check / --changes")
    incident.cluster.put(RANGE.encode(), b"locked")

    mails = [check(incident, "check / --changes") for _ in range(3)]

    assert [RANGE in mail for mail in mails] == [True, False, False]


@pytest.mark.parametrize("is_recreated", [False, True])
def test_lock_that_loses_its_lease_warns_until_it_is_freed(incident, is_recreated):
    incident.cluster.put(JOB.encode(), b"worker-1", incident.cluster.session(15))
    check(incident)
    if is_recreated:
        incident.cluster.delete(JOB.encode())
    incident.cluster.put(JOB.encode(), b"worker-1")

    for _ in range(3):
        assert ("never expires" in check(incident), incident.status) == (True, 1)
    (step,) = revoke_steps(incident.run("scan /"))
    incident.run(step, f"{JOB}\n")
    check(incident)

    assert (incident.cluster.key_names, incident.status) == (set(), 0)


def test_reported_lock_is_not_resolved_by_losing_its_lease(incident):
    line = "check / --changes --max-hold 1m"
    incident.cluster.put(JOB.encode(), b"worker-1", incident.cluster.session(15))
    assert "leaked" in "".join(check(incident, line) for _ in range(2))
    incident.cluster.put(JOB.encode(), b"worker-1")

    mails = "".join(check(incident, line) for _ in range(4))

    assert ("RESOLVED" in mails, "no longer" in mails, incident.status) == (False, False, 1)


@pytest.mark.parametrize(
    ("key", "value", "config", "is_lock"),
    [
        ("/jobs/orders/{lease:x}", b"", "", True),
        ("/jobs/nightly", b"x", '[[lock]]\nname = "/jobs/nightly"\nkind = "lock"', True),
        ("/jobs/nightly", b"x", "", False),
        ("/lock/leader", b"x", "", False),
        (JOB, b"x", f'[[lock]]\nname = "{JOB}"\nkind = "ignore"', False),
    ],
)
def test_only_a_key_that_was_a_lock_is_accused(incident, key, value, config, is_lock):
    Path("lockdoctor.toml").write_text(config)
    lease = incident.cluster.grant(3600, 0x694D7AEF9C2B3A01)
    name = key.format(lease=lease).encode()
    incident.cluster.put(name, value, lease)
    check(incident)
    incident.cluster.put(name, value)

    assert verdicts(incident) == ["eternal-lock"] * is_lock


@pytest.mark.parametrize(
    ("table", "is_lock"),
    [
        (f'[[lock]]\nname = "{RANGE}"\nkind = "lock"', True),
        (f'[[lock]]\nname = "{RANGE}"\nmax_hold = "5m"', True),
        ('[[lock]]\npattern = "/lock/ranges/*"\nkind = "lock"', True),
        ('[[lock]]\npattern = "/lock/ranges/*"\nmax_hold = "5m"', False),
        ('[[prefix]]\nprefix = "/lock/"\nkind = "lock"', False),
        ('[[lock]]\nname = "/lock/other"\nkind = "lock"', False),
    ],
)
def test_only_a_lock_table_makes_it_a_lock(incident, table, is_lock):
    Path("lockdoctor.toml").write_text(table)
    incident.cluster.put(RANGE.encode(), b"locked")

    assert verdicts(incident) == ["eternal-lock"] * is_lock


def test_data_that_a_mutex_guards_is_neither_named_nor_accused(incident):
    Path("lockdoctor.toml").write_text(f'[[lock]]\nname = "{RANGE}"\nkind = "lock"')
    incident.cluster.put(RANGE.encode(), b"state")
    incident.lock(RANGE)

    report = incident.json("scan /")

    assert "eternal-lock" not in [finding["verdict"] for finding in report["findings"]]
    assert "no lease" not in " ".join(report["notes"])


@pytest.mark.parametrize(
    "flags",
    [
        "--prefix / --verdict no-lease",
        "--prefix /my-lock/ --verdict no-lease --kind lock",
        "--prefix /my-lock/ --whole-prefix",
        f"{JOB} --force",
        f"--lock-key {JOB} --verdict no-lease",
    ],
)
def test_no_script_starts_to_delete_it(incident, flags):
    Path("lockdoctor.toml").write_text(f'[[lock]]\nname = "{JOB}"\nkind = "lock"')
    lose_lease(incident, JOB)

    incident.run(f"revoke {flags} --yes")

    assert incident.cluster.key_names == {JOB.encode()}


@pytest.mark.parametrize("has_history", [False, True])
def test_continuous_scan_remembers_the_lease(tmp_path, has_history):
    scenario, key = Scenario(tmp_path), b"/l/my-lock"
    scenario.cluster.put(key, b"worker-1", scenario.cluster.session(60))
    scenario.later(100, lambda: scenario.cluster.put(key, b"worker-1"))

    *_, last = scenario.serve(1000, has_history=has_history)

    assert [verdict.kind.value for verdict in last.findings] == ["eternal-lock"]
