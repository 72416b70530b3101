"""Mutex keys that end in a lease ID with leading zeros, as `etcdctl lease grant` prints it."""

from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, open_incident, revoke_steps

LEASE = 0x0D2A2C2CF5E8A8E1
KEY = f"/l/job/{LEASE:016x}"
LOCKS = '[[prefix]]\nprefix = "/l/"\nkind = "lock"\n'
ACCEPT = '[[accept]]\nlock = "/l/job"\nverdict = "leaked-lock"\nreason = "job"\n'


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as opened:
        yield opened


def queue(incident, lease=LEASE, key=None, value=b""):
    incident.cluster.renew_every(incident.cluster.grant(15, lease), 5)
    incident.cluster.put((key or f"/l/job/{lease:016x}").encode(), value, lease)


def test_holder_and_waiters_are_one_lock_that_the_printed_step_frees(incident):
    for lease in (LEASE, LEASE + 1, LEASE >> 8):
        queue(incident, lease)

    (lock,) = incident.json("scan /l/")["locks"]
    (step,) = revoke_steps(incident.run("scan /l/"))
    incident.run(step, typed="/l/job\n")

    assert (lock["name"], lock["verdict"]) == ("/l/job", "suspected-leak")
    assert keys_of(incident) == {f"/l/job/{lease:016x}" for lease in (LEASE + 1, LEASE >> 8)}


@pytest.mark.parametrize(("named", "value"), [(LEASE + 1, b""), (LEASE, b"worker-1")])
def test_key_with_another_id_or_a_value_stays_a_lock_of_its_own(incident, named, value):
    key = f"/locks/job/{named:016x}"
    queue(incident, key=key, value=value)

    assert [lock["name"] for lock in incident.json("scan /locks/")["locks"]] == [key]


@pytest.mark.parametrize(
    ("line", "deletes"),
    [
        ("revoke --prefix /l/ --max-hold 5s --yes", False),
        ("revoke --prefix /l/ --config job.toml --yes", False),
        ("revoke /l/job --max-hold 5s --yes", False),
        ("revoke /l/job --force --yes", False),
        (f"revoke {LEASE:016x} --force --yes", False),
        ("revoke --prefix /l/ --kind lock --max-hold 5s --yes", True),
        (f"revoke --lock-key {KEY} --kind lock --force --yes", True),
    ],
)
def test_script_deletes_it_only_if_the_key_itself_is_declared_a_lock(incident, line, deletes):
    """These are the results of 0.8.0, which did not know the layout."""
    Path("job.toml").write_text('[[lock]]\nname = "/l/job"\nkind = "lock"\nmax_hold = "5s"\n')
    queue(incident)

    incident.run(line)

    assert incident.status != 2
    assert keys_of(incident) == (set() if deletes else {KEY})


@pytest.mark.parametrize(
    "table",
    [
        '[[lock]]\npattern = "/l/job/*"\nmax_hold = "1h"',
        '[[lock]]\npattern = "/l/*/*"\nmax_hold = "1h"',
        '[[lock]]\npattern = "/l/job/*"\nkind = "registration"',
        f'[[lock]]\nname = "{KEY}"\nmax_hold = "1h"',
        f'[[prefix]]\nprefix = "{KEY}"\nkind = "lock"\nmax_hold = "1h"',
        f'[[accept]]\nlock = "{KEY}"\nverdict = "leaked-lock"\nuntil = 2999-01-01\nreason = "job"',
    ],
)
def test_setting_for_the_keys_keeps_them_apart_and_protects_them(incident, table):
    Path("job.toml").write_text(f'{LOCKS}max_hold = "5s"\n{table}\n')
    queue(incident)
    queue(incident, LEASE + 1)
    before = keys_of(incident)
    queue(incident, LEASE + 2, f"/l/a/b/c/{LEASE + 2:016x}")

    scan = incident.json("scan --config job.toml")
    incident.run("revoke --config job.toml --yes")

    assert keys_of(incident) == before
    assert {lock["name"] for lock in scan["locks"]} - before == {"/l/a/b/c"}


@pytest.mark.parametrize(
    ("settings", "flags", "deletes"),
    [
        ('[[lock]]\npattern = "/l/job/*"\nmax_hold = "5s"', "", True),
        ('[[lock]]\npattern = "/l/*"\nmax_hold = "5s"', "", False),
        ('max_hold = "1h"\n[[lock]]\npattern = "/l/*"\nmax_hold = "5s"', "", False),
        ('max_hold = "4s"\n[[lock]]\npattern = "/l/*"\nmax_hold = "5s"', "", True),
        ('[[lock]]\npattern = "/l/*"\nmax_hold = "5s"', f"{KEY} --kind lock --force", True),
    ],
)
def test_script_goes_by_no_shorter_limit_than_that_of_the_key(incident, settings, flags, deletes):
    Path("job.toml").write_text(f"{LOCKS}{settings}\n")
    queue(incident)

    incident.run(f"revoke {flags} --config job.toml --yes")

    assert incident.status != 2
    assert keys_of(incident) == (set() if deletes else {KEY})


def test_only_a_person_frees_it_for_blocking_its_waiters(incident):
    """0.8.0 saw no queue here, so this script deleted nothing."""
    queue(incident)
    queue(incident, LEASE + 1)

    incident.run("revoke --prefix /l/ --kind lock --verdict blocking --yes")
    assert len(keys_of(incident)) == 2

    incident.run("revoke --prefix /l/ --kind lock", typed="/l/job\n")
    assert keys_of(incident) == {f"/l/job/{LEASE + 1:016x}"}


@pytest.mark.parametrize("flags", ["--force", "--max-hold 5s"])
def test_only_a_person_frees_it_by_the_name_of_the_lock(incident, flags):
    """0.8.0 took this name for a prefix, and refused it."""
    queue(incident)

    assert "--yes" not in incident.run(f"revoke /l/job --kind lock {flags}")
    incident.run(f"revoke /l/job --kind lock {flags} --yes")
    assert keys_of(incident) == {KEY}

    incident.run(f"revoke /l/job --kind lock {flags}", typed="/l/job\n")
    assert keys_of(incident) == set()


@pytest.mark.parametrize("target", [f"--lock-key {KEY}", f"{LEASE:016x}"])
def test_only_a_person_breaks_its_deadlock(incident, target):
    """0.8.0 saw no cycle here, so this script deleted nothing."""
    queue(incident)
    queue(incident, LEASE + 1, f"/l/mail/{LEASE + 1:016x}")
    for name, lease in (("job", LEASE + 1), ("mail", LEASE)):
        incident.cluster.put(f"/l/{name}/{lease:016x}".encode(), b"", lease)

    incident.run(f"revoke {target} --kind lock --yes")
    assert len(keys_of(incident)) == 4

    incident.run(f"revoke {target} --kind lock", typed="/l/job\n")
    assert keys_of(incident) == {f"/l/{name}/{LEASE + 1:016x}" for name in ("job", "mail")}


@pytest.mark.parametrize(("lease", "left"), [(LEASE, 4), (LEASE + (1 << 60), 2)])
@pytest.mark.parametrize("scope", ["", "--prefix /l/"])
def test_one_padded_lease_keeps_a_script_from_breaking_a_deadlock(incident, lease, left, scope):
    """An ID begins with that of the member that granted it, so a queue can have both forms."""
    other = LEASE + (2 << 60)
    queue(incident, lease)
    queue(incident, other, f"/l/mail/{other:016x}")
    for name, waiter in (("job", other), ("mail", lease)):
        incident.cluster.put(f"/l/{name}/{waiter:016x}".encode(), b"", waiter)

    incident.run(f"revoke /l/job {scope} --yes")

    assert len(keys_of(incident)) == left


@pytest.mark.parametrize(("target", "left"), [(f"--lock-key {KEY}", 3), (f"{LEASE:016x}", 1)])
def test_forced_script_takes_another_lock_along_only_if_it_names_the_lease(incident, target, left):
    """These are the results of 0.8.0, which did not scan the other locks of this holder."""
    queue(incident)
    queue(incident, LEASE + 1)
    incident.cluster.put(f"/l/mail/{LEASE:016x}".encode(), b"", LEASE)

    incident.run(f"revoke {target} --kind lock --force --yes")

    assert len(keys_of(incident)) == left


@pytest.mark.parametrize("target", [f"--lock-key {KEY}", f"{LEASE:016x}"])
@pytest.mark.parametrize("flags", ["--force", "--max-hold 5s"])
def test_ordinary_waiter_does_not_declare_the_key_that_a_script_names(incident, target, flags):
    """These are the results of 0.8.0, which read only the named key."""
    queue(incident)
    queue(incident, LEASE + (1 << 60))
    before = keys_of(incident)

    incident.run(f"revoke {target} {flags} --yes")
    assert (incident.status, keys_of(incident)) == (1, before)

    incident.run(f"revoke {target} {flags} --kind lock --yes")
    assert (incident.status, keys_of(incident)) == (0, before - {KEY})


@pytest.mark.parametrize("target", [f"--lock-key {KEY}", f"{LEASE:016x}"])
@pytest.mark.parametrize(
    ("setting", "left"),
    [
        ('max_hold = "1h"', {KEY}),
        ('kind = "election"', {KEY}),
        ('kind = "registration"', {KEY}),
        ('kind = "ignore"', {KEY}),
        (f'kind = "lock"\n{ACCEPT}until = 2999-01-01', {KEY}),
        (f'kind = "lock"\n{ACCEPT}until = 2001-01-01', set()),
        ('max_hold = "6s"', set()),
        ('max_hold = "4s"', set()),
    ],
)
def test_setting_for_the_mutex_protects_a_key_that_a_script_names(incident, target, setting, left):
    Path("job.toml").write_text(f'{LOCKS}max_hold = "5s"\n[[lock]]\nname = "/l/job"\n{setting}\n')
    queue(incident)
    incident.run("scan /l/")
    incident.cluster.clock.advance(60)

    incident.run(f"revoke {target} --config job.toml --yes")

    assert (incident.status, keys_of(incident)) == (1 if left else 0, left)


@pytest.mark.parametrize("target", [f"--lock-key {KEY}", f"{LEASE:016x}"])
@pytest.mark.parametrize("holder", [LEASE + 1, LEASE + (1 << 60)])
def test_script_needs_force_for_a_waiter(incident, target, holder):
    queue(incident, holder)
    queue(incident)
    before = keys_of(incident)

    incident.run(f"revoke {target} --kind lock --max-hold 5s --yes")
    assert (incident.status, keys_of(incident)) == (1, before)

    incident.run(f"revoke {target} --kind lock --force --yes")
    assert (incident.status, keys_of(incident)) == (0, before - {KEY})


@pytest.mark.parametrize("target", [KEY, f"{LEASE:016x}"])
@pytest.mark.parametrize("holder", [LEASE + 1, LEASE + (1 << 60)])
def test_script_does_not_count_a_keys_wait_as_its_hold(incident, target, holder):
    queue(incident, holder)
    queue(incident)
    cluster = incident.cluster
    cluster.at(cluster.clock.now() + 28, lambda: cluster.delete(b"/l/job/%016x" % holder))
    revoke = f"revoke {target} --kind lock --max-hold 30s --yes"

    for window in ("40s", "10s"):  # the key acquires the lock during the first run
        incident.run(f"{revoke} --window {window}")
        assert (incident.status, keys_of(incident)) == (1, {KEY})

    cluster.clock.advance(60)
    incident.run(revoke)
    assert (incident.status, keys_of(incident)) == (0, set())


def test_step_after_a_refused_lease_frees_all_its_locks(incident):
    limits = 'max_hold = "5s"\n[[lock]]\nname = "/l/job"\nmax_hold = "1h"\n'
    Path("job.toml").write_text(LOCKS + limits)
    queue(incident, key=f"/l/mail/{LEASE:016x}")
    incident.cluster.put(KEY.encode(), b"", LEASE)

    (step,) = revoke_steps(incident.run(f"revoke {LEASE:016x} --config job.toml --yes"))
    assert (incident.status, len(keys_of(incident))) == (1, 2)

    incident.run(f"{step} --yes")
    assert (incident.status, keys_of(incident)) == (0, set())


def test_leaked_key_takes_no_waiter_of_the_same_lease_along(incident):
    queue(incident, key=f"/l/mail/{LEASE:016x}")
    queue(incident, LEASE + 1)
    incident.cluster.put(KEY.encode(), b"", LEASE)

    incident.run(f"revoke {LEASE:016x} --kind lock --max-hold 5s --how release --yes")

    assert (incident.status, len(keys_of(incident))) == (1, 3)


@pytest.mark.parametrize("flags", ["--verdict suspected-leak", f"--prefix {KEY} --max-hold 5s"])
def test_waiter_does_not_protect_the_holder_that_a_script_names(incident, flags):
    queue(incident)
    queue(incident, LEASE + 1)
    incident.run("check /l/")
    incident.cluster.clock.advance(4000)

    incident.run(f"revoke {KEY} --kind lock {flags} --yes")

    assert keys_of(incident) == {f"/l/job/{LEASE + 1:016x}"}


def test_plan_that_has_the_key_as_a_lock_of_its_own_is_executed(incident):
    """0.8.0 saved such plans too."""
    queue(incident)
    queue(incident, LEASE + 1)

    incident.run(f"revoke --lock-key {KEY} --kind lock --force --plan plan.json")
    incident.run("revoke --from-plan plan.json --yes")

    assert '"mutex"' not in Path("plan.json").read_text()
    assert (incident.status, keys_of(incident)) == (0, {f"/l/job/{LEASE + 1:016x}"})
