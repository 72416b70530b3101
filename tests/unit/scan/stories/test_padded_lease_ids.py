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
        ("revoke --prefix /l/ --config job.toml --yes", True),
        ("revoke /l/job --max-hold 5s --yes", False),
        ("revoke /l/job --force --yes", False),
        (f"revoke {LEASE:016x} --force --yes", False),
        ("revoke --prefix /l/ --kind lock --max-hold 5s --yes", True),
        ("revoke /l/job --kind lock --max-hold 5s --yes", True),
        (f"revoke --lock-key {KEY} --kind lock --force --yes", True),
    ],
)
def test_script_deletes_it_only_if_it_is_declared_a_lock(incident, line, deletes):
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


def block(incident, first, second):
    queue(incident, first)
    queue(incident, second)


def deadlock(incident, first, second):
    queue(incident, first)
    queue(incident, second, f"/l/mail/{second:016x}")
    for name, lease in (("job", second), ("mail", first)):
        incident.cluster.put(f"/l/{name}/{lease:016x}".encode(), b"", lease)


@pytest.mark.parametrize(
    ("start", "line"),
    [
        (block, "revoke --prefix /l/ --verdict blocking"),
        (block, "revoke /l/job --force"),
        (block, "revoke /l/job --max-hold 5s"),
        (deadlock, "revoke /l/job --how revoke --force"),
        (deadlock, f"revoke {LEASE:016x} --how revoke --force"),
    ],
)
@pytest.mark.parametrize("proof", ["none", "--kind lock", "an ordinary key"])
def test_script_frees_it_like_any_mutex_once_its_kind_is_known(incident, start, line, proof):
    """An ID begins with that of the member that granted it, so a queue can have both forms."""
    start(incident, LEASE, LEASE + (1 << 60 if proof == "an ordinary key" else 1))

    incident.run(f"{line} --yes {proof if proof.startswith('--') else ''}")

    assert (KEY in keys_of(incident)) == (proof == "none")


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

    incident.run(f"revoke {target} --kind lock --how revoke --force --yes")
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


def test_refusal_of_a_lease_with_a_job_suggests_no_force(incident):
    limits = 'max_hold = "5s"\n[[lock]]\nname = "/l/job"\nmax_hold = "1h"\n'
    Path("job.toml").write_text(LOCKS + limits)
    queue(incident, key=f"/l/mail/{LEASE:016x}")
    incident.cluster.put(KEY.encode(), b"", LEASE)

    screen = incident.run(f"revoke {LEASE:016x} --config job.toml --yes")

    assert (incident.status, len(keys_of(incident)), "--force" in screen) == (1, 2, False)


def test_leaked_key_takes_no_waiter_of_the_same_lease_along(incident):
    queue(incident, key=f"/l/mail/{LEASE:016x}")
    queue(incident, LEASE + 1)
    incident.cluster.put(KEY.encode(), b"", LEASE)

    incident.run(f"revoke {LEASE:016x} --kind lock --max-hold 5s --how release --yes")

    assert keys_of(incident) == {KEY, f"/l/job/{LEASE + 1:016x}"}


@pytest.mark.parametrize("flags", ["--verdict suspected-leak", "--max-hold 5s"])
def test_waiter_does_not_protect_the_holder_that_a_script_names(incident, flags):
    queue(incident)
    queue(incident, LEASE + 1)
    incident.run("check /l/")
    incident.cluster.clock.advance(4000)

    incident.run(f"revoke {KEY} --kind lock {flags} --yes")

    assert keys_of(incident) == {f"/l/job/{LEASE + 1:016x}"}


def test_plan_that_has_the_key_as_a_lock_of_its_own_is_executed(incident):
    """Earlier releases saved such plans for every zero-padded key."""
    Path("lockdoctor.toml").write_text('[[lock]]\npattern = "/l/job/*"\nmax_hold = "1h"\n')
    queue(incident)
    queue(incident, LEASE + 1)

    incident.run(f"revoke --lock-key {KEY} --kind lock --force --plan plan.json")
    incident.run("revoke --from-plan plan.json --yes")

    assert '"mutex"' not in Path("plan.json").read_text()
    assert (incident.status, keys_of(incident)) == (0, {f"/l/job/{LEASE + 1:016x}"})
