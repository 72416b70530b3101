"""A key behind another in a possible queue may be waiting, so its age proves no leak."""

from pathlib import Path
from random import Random

import pytest

from lockdoctor.core.locks import hand_made
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.commands.incident import keys_of, open_incident, revoke_steps, unwrapped
from tests.support.fakes.cluster import START
from tests.support.scan.continuous_scans import observed

QUEUE = [f"/lock/stock/{first}b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d" for first in "915"]
LIMIT_S = 600
CONFIG = f'[[lock]]\npattern = "/lock/stock/*"\nkind = "lock"\nmax_hold = "{LIMIT_S}s"\n'


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as opened:
        Path("lockdoctor.toml").write_text(CONFIG)
        yield opened


@pytest.fixture
def stuck(incident):
    """A queue whose three keys are all older than the limit."""
    join(incident, *QUEUE)
    check_for(incident, 15)
    return incident


def join(incident, *keys):
    for key in keys:
        incident.cluster.put(key.encode(), b"", incident.cluster.session(15))


def check_for(incident, minutes):
    for _ in range(minutes // 5):
        incident.run("check /lock/")
        incident.cluster.clock.advance(300)


def statuses(incident, line="scan /lock/"):
    """Return the status of each key of the queue that a command reports, oldest first."""
    found = {lock["name"]: lock["status"] for lock in incident.json(line)["locks"]}
    return [found[key] for key in QUEUE if key in found]


def test_only_the_oldest_key_is_leaked_and_the_others_warn(stuck):
    assert statuses(stuck) == ["leaked", "suspect", "suspect"]

    stuck.run("revoke --prefix /lock/ --yes")

    assert keys_of(stuck) == set(QUEUE[1:])


def test_later_key_is_ok_within_the_limit(incident):
    join(incident, QUEUE[0])
    check_for(incident, 15)
    join(incident, QUEUE[1])

    assert statuses(incident) == ["leaked", "ok"]


def test_successor_is_leaked_a_full_limit_after_it_became_the_oldest(stuck):
    (step,) = revoke_steps(stuck.run("scan /lock/"))
    stuck.run(step, f"{QUEUE[0]}\n")

    assert revoke_steps(stuck.run("scan /lock/")) == []
    assert statuses(stuck) == ["ok", "suspect"]
    stuck.cluster.clock.advance(LIMIT_S - 120)
    assert "leaked" not in statuses(stuck)
    stuck.cluster.clock.advance(120)
    assert statuses(stuck) == ["leaked", "suspect"]


@pytest.mark.parametrize("command", ["show", "scan"])
def test_command_that_reads_one_key_knows_its_place(stuck, command):
    assert [statuses(stuck, f"{command} {key}") for key in QUEUE[:2]] == [["leaked"], ["suspect"]]

    screen = unwrapped(stuck.run(f"{command} {QUEUE[1]}"))

    assert ("may be waiting" in screen, "lockdoctor revoke" in screen) == (True, False)
    assert "within its limit" not in screen


@pytest.mark.parametrize(("key", "left"), [(QUEUE[0], QUEUE[1:]), (QUEUE[1], QUEUE)])
def test_prefix_that_ends_inside_an_id_frees_only_the_oldest_key(incident, key, left):
    prefix = key[: len("/lock/stock/") + 4]
    join(incident, *QUEUE)
    incident.run(f"check {prefix}")
    incident.cluster.clock.advance(LIMIT_S + 10)

    incident.run(f"revoke --prefix {prefix} --yes")

    assert keys_of(incident) == set(left)


@pytest.mark.parametrize("directory", ["/lock/stock/", "/stock/"])
@pytest.mark.parametrize(("host", "freed"), [("web-", 1), ("api-", 0)])
def test_prefix_of_one_host_frees_only_the_oldest_key_of_all_hosts(
    incident, directory, host, freed
):
    keys = [directory + name + QUEUE[0][-36:] for name in ("web-", "api-")]
    Path("lockdoctor.toml").write_text(f'[[prefix]]\nprefix = "{directory}{host}"\nkind = "lock"\n')
    join(incident, *keys)

    incident.run(f"revoke --prefix {directory}{host} --max-hold 10s --yes")

    assert keys_of(incident) == set(keys[freed:])


@pytest.mark.parametrize("value", [b"", b"web-1"])
@pytest.mark.parametrize("prefix", ["/lock/", QUEUE[1][:-4]])
def test_key_behind_one_without_a_lease_is_not_freed(incident, prefix, value):
    incident.cluster.put(QUEUE[0].encode(), value)
    join(incident, QUEUE[1])
    check_for(incident, 15)

    incident.run(f"revoke --prefix {prefix} --yes")

    assert keys_of(incident) == set(QUEUE[:2])


def test_data_beside_its_lock_is_no_older_key_of_a_queue(incident):
    data = f"/jobs/{QUEUE[0][-36:]}"
    incident.cluster.put(data.encode(), b"{}")
    join(incident, f"{data}.lock")

    incident.run("revoke --prefix /jobs/ --kind lock --max-hold 10s --yes")

    assert keys_of(incident) == {data}


def test_show_of_a_later_key_reuses_the_proof_of_a_scan(incident):
    Path("lockdoctor.toml").unlink()
    join(incident, *QUEUE)
    incident.run("scan /lock/")

    assert statuses(incident, f"show {QUEUE[1]}") == ["suspect"]
    assert incident.took_s < 1.5


@pytest.mark.parametrize(("flag", "is_kept"), [("", True), ("--force", False)])
def test_script_needs_force_for_a_later_key(stuck, flag, is_kept):
    stuck.run(f"revoke {QUEUE[1]} --yes {flag}")

    assert (QUEUE[1] in keys_of(stuck)) is is_kept


def test_refusal_of_a_later_key_prints_no_command_that_deletes_it(stuck):
    screen = stuck.run(f"revoke {QUEUE[1]}")

    assert ("may be waiting" in unwrapped(screen), revoke_steps(screen)) == (True, [])


def test_continuous_scan_counts_from_the_handover_across_its_intervals():
    first, second = (b"/l" + key.encode() for key in QUEUE[:2])

    def setup(cluster):
        cluster.put(first, b"", cluster.session(15))
        cluster.at(START + 5, lambda: cluster.put(second, b"", cluster.session(15)))
        cluster.at(START + 130, lambda: cluster.delete(first))

    leaked = {
        state.report.ended_at - START: lock.verdict.kind is VerdictKind.LEAKED_LOCK
        for state in observed(setup, 320)  # the limit is 100s, and an interval 300s
        for lock in (state.report.all_locks if state.report else ())
        if lock.lock.name == second
    }

    assert {is_leaked for at, is_leaked in leaked.items() if at < 230} == {False}
    assert {is_leaked for at, is_leaked in leaked.items() if at > 237} == {True}


def test_end_of_an_older_key_that_is_no_lock_does_not_date_the_hold():
    worker, lock = (b"/l/%b-%b" % (name, QUEUE[0][-36:].encode()) for name in (b"worker", b"lock"))

    def setup(cluster):
        for key in (worker, lock):
            cluster.put(key, b"", cluster.session(15))
        cluster.at(START + 5, lambda: cluster.delete(worker))

    reports = observed(setup, 10)[-1].report.all_locks

    (report,) = (report for report in reports if report.lock.name == lock)
    assert (report.verdict.kind, report.age.at_most_s) == (VerdictKind.UNDETERMINED, None)


def test_key_that_becomes_the_oldest_during_a_scan_starts_its_hold_then(stuck):
    cluster = stuck.cluster
    cluster.at(cluster.now + 3, lambda: cluster.delete(QUEUE[0].encode()))

    assert statuses(stuck, "scan /lock/ --window 20s") == ["ok", "suspect"]
    assert statuses(stuck) == ["ok", "suspect"]


@pytest.mark.parametrize(("freed_at_s", "is_leaked"), [(10, True), (50, False)])
def test_wait_that_the_watch_saw_is_no_part_of_the_hold(incident, freed_at_s, is_leaked):
    cluster, limit = incident.cluster, "--max-hold 30s --window 60s"
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/lock/slow"\nmax_hold = "59s"\n')
    join(incident, QUEUE[0], "/lock/slow")  # the scan lasts until that lock reaches its limit
    cluster.at(cluster.now + 2, lambda: join(incident, QUEUE[1]))
    cluster.at(cluster.now + freed_at_s, lambda: cluster.delete(QUEUE[0].encode()))

    for line in (f"scan /lock/ {limit}", "check /lock/ --max-hold 30s"):
        assert (statuses(incident, line)[-1] == "leaked") is is_leaked


def test_handover_that_the_watch_missed_starts_no_hold_early(incident):
    cluster = incident.cluster
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/lock/slow"\nmax_hold = "59s"\n')
    join(incident, QUEUE[0], "/lock/slow")  # the scan lasts until that lock reaches its limit
    cluster.at(cluster.now + 2, lambda: join(incident, QUEUE[1]))
    cluster.at(cluster.now + 50, lambda: (cluster.delete(QUEUE[0].encode()), cluster.compact()))

    for line in ("scan /lock/ --window 60s", "check /lock/"):
        assert statuses(incident, f"{line} --max-hold 30s")[-1] != "leaked"


def test_wait_overrules_a_run_that_took_the_key_for_a_holder(incident):
    join(incident, *QUEUE)
    with pytest.MonkeyPatch.context() as patch:  # as earlier releases stored it
        patch.setattr(hand_made, "possible_queue_of", lambda name: name)
        check_for(incident, 15)
    check_for(incident, 5)

    incident.cluster.delete(QUEUE[0].encode())

    assert statuses(incident) == ["ok", "suspect"]


def test_init_offers_a_limit_for_the_whole_queue(incident):
    Path("lockdoctor.toml").unlink()
    join(incident, *QUEUE)
    check_for(incident, 15)

    incident.run(f"init {QUEUE[0]}", "j\n30m /lock/stock/*\ny\n")

    assert 'pattern = "/lock/stock/*"' in Path("lockdoctor.toml").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_no_key_is_leaked_before_it_was_the_oldest_for_the_limit(incident, seed):
    random, cluster = Random(seed), incident.cluster  # noqa: S311
    queue, oldest_since = [], 0.0
    for _ in range(12):
        if queue and random.random() < 0.3:
            cluster.delete(queue.pop(0).encode())
            oldest_since = cluster.now
        elif random.random() < 0.6:
            queue.append(f"/lock/stock/{random.getrandbits(100):032x}")
            join(incident, queue[-1])
            oldest_since = oldest_since if queue[1:] else cluster.now
        locks = incident.json("check /lock/")["locks"]
        leaked = [lock["name"] for lock in locks if lock["status"] == "leaked"]
        held_s = cluster.now - oldest_since
        assert leaked in ([], queue[:1]) if held_s >= LIMIT_S else leaked == []
        assert leaked == queue[:1] or held_s < LIMIT_S + 300
        cluster.clock.advance(290)
