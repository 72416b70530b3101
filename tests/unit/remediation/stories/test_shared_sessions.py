"""What is suggested, and what a plan says, when a session serves more than the leaked hold."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.errors import ClusterError
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.scan.past.earlier_keys import MAX_KEYS
from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.lint.lock_module import HEAD, HELPERS

LOCK = "/shop/invoice/1001"
REVOKE = f"lockdoctor revoke {LOCK}"
RELEASE = f"{REVOKE} --how release"
UNFINISHED = "Not read: old revisions"


@pytest.mark.parametrize("earlier", [LOCK, "/shop/invoice/1000"])
@pytest.mark.parametrize("command", ["scan /shop/", f"show {LOCK}"])
def test_session_that_held_a_lock_before_is_kept(incident, earlier, command):
    session = incident.cluster.session(15)
    incident.job(earlier, session)
    incident.lock(LOCK, session)

    assert revoke_steps(incident.run(command)) == [RELEASE]


def test_plan_that_keeps_one_session_does_not_say_that_it_ends(incident):
    shared = incident.cluster.session(15)
    incident.job(LOCK, shared)
    incident.lock(LOCK, shared)
    incident.lock("/shop/cart")

    plan = unwrapped(incident.run("revoke --prefix /shop/ --max-hold 10s --yes --dry-run"))

    assert f"{LOCK} is on a shared session" in plan
    assert "Each revoke also ends" in plan


def test_session_of_one_hold_is_revoked_whatever_other_sessions_did(incident):
    for name in (LOCK, "/shop/invoice/1000"):
        incident.job(name, incident.cluster.session(15))
    incident.lock(LOCK)

    assert revoke_steps(incident.run("scan /shop/")) == [REVOKE]
    plan = unwrapped(incident.run(f"{REVOKE} --dry-run"))
    assert "This also ends" in plan
    assert "--how release" in plan
    assert "is shared" not in plan


LEAK = """func reserve(ctx context.Context, id string) error {
	lk, err := dlock.Shared(ctx, "stock/"+id)
	if err != nil {
		return err
	}
	if err := work(); err != nil {
		return err
	}
	return lk.Unlock(context.Background())
}
"""


def test_sharing_that_the_source_showed_is_remembered_for_that_hold(incident):
    Path("shop/dlock").mkdir(parents=True)
    Path("shop/go.mod").write_text("module example.com/shop\n")
    Path("shop/main.go").write_text(HEAD + LEAK)
    Path("shop/dlock/dlock.go").write_text(HELPERS)
    name = "/locks/stock/7"
    session = incident.lock(name)
    lines = ["scan /locks/", "scan /locks/ --source shop", "scan /locks/"]

    steps = [revoke_steps(incident.run(line)) for line in lines]
    incident.cluster.revoke(session)
    incident.lock(name)
    steps.append(revoke_steps(incident.run("scan /locks/")))

    assert [step.endswith("--how release") for (step,) in steps] == [False, True, True, False]


def test_job_that_a_scan_saw_is_remembered_after_a_compaction(incident):
    cluster, session = incident.cluster, incident.lock(LOCK)
    cluster.at(cluster.now + 3, lambda: incident.lock("/shop/stock/7", session))
    cluster.at(cluster.now + 4, lambda: incident.unlock("/shop/stock/7", session))
    cluster.at(cluster.now + 5, cluster.compact)

    assert revoke_steps(incident.run("scan /shop/")) == [RELEASE]
    shown = incident.run(f"show {LOCK}")
    assert revoke_steps(shown) == [RELEASE]
    assert "asks first; deletes only the key" in shown


def test_plan_that_ends_a_shared_session_says_so_and_how_to_keep_it(incident):
    session = incident.cluster.session(15)
    incident.job(LOCK, session)
    incident.lock(LOCK, session)

    plan = incident.run(f"{REVOKE} --dry-run --how revoke")

    assert "session is shared" in unwrapped(plan)
    assert revoke_steps(plan) == [f"{RELEASE} --dry-run"]
    assert "later Lock" not in unwrapped(incident.run(f"{RELEASE} --dry-run"))


@pytest.mark.parametrize(
    ("flags", "is_kept"), [("", True), ("--how revoke", False), ("--force --yes", False)]
)
def test_prompt_keeps_each_shared_session_unless_told_otherwise(incident, flags, is_kept):
    shared = incident.cluster.session(15)
    incident.job(LOCK, shared)
    incident.lock(LOCK, shared)
    incident.lock("/shop/stock")

    typed = f"{LOCK}\n/shop/stock\n{LOCK}\n"
    screen = unwrapped(incident.run(f"{REVOKE} /shop/stock {flags}", typed))

    assert incident.cluster.key_names == set()
    assert incident.cluster.lease_ids == ({shared} if is_kept else set())
    assert ("is not notified" in screen) == is_kept
    assert screen.index("The old holders") < screen.index("Check the result")


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize("target", [LOCK, f"{LOCK} --max-hold 1h", f"--lock-key {LOCK}/1000"])
def test_prompt_keeps_the_shared_session_of_a_forced_lock(incident, target, is_shared):
    session = incident.cluster.session(15)
    if is_shared:
        incident.job(LOCK, session)
    incident.lock(LOCK, session)

    incident.run(f"revoke {target} --force", f"{LOCK}\n")

    assert incident.cluster.key_names == set()
    assert incident.cluster.lease_ids == ({session} if is_shared else set())


def test_restart_is_advised_if_the_key_was_deleted_but_the_lease_stays(incident):
    session, delete = incident.lock(LOCK), EtcdWriter.delete

    async def delete_and_attach(_writer, keys):
        result = await delete(keys)
        incident.cluster.put(b"/services/shop", b"up", session)
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdWriter, "delete", delete_and_attach)
        screen = incident.run(f"{REVOKE} --force --yes")

    assert incident.cluster.key_names == {b"/services/shop"}
    assert "A restart fixes that" in screen


def leak_on_shared_session(incident):
    """Leak a lock on a session whose earlier job is found only by one of the last reads."""
    session = incident.cluster.session(15)
    incident.job(LOCK, session)
    for _ in range(53):
        incident.cluster.put(b"/other")
    incident.lock(LOCK, session)


@pytest.mark.parametrize("target", [LOCK, "--prefix /shop/ --max-hold 1s"])
@pytest.mark.parametrize(("latency_s", "is_found"), [(0.001, True), (0.3, True), (1.5, False)])
def test_plan_finds_the_shared_session_or_says_that_it_ran_out_of_time(
    incident, target, latency_s, is_found
):
    leak_on_shared_session(incident)
    incident.cluster.latency_s = latency_s

    plan = unwrapped(incident.run(f"lockdoctor revoke {target} --dry-run"))

    assert ("on a shared session" in plan, UNFINISHED in plan) == (is_found, not is_found)


@pytest.mark.parametrize(("how", "is_told"), [("revoke", True), ("release", False)])
def test_failed_search_is_told_if_the_plan_ends_the_session(incident, monkeypatch, how, is_told):
    leak_on_shared_session(incident)
    read = incident.cluster.oldest_keys

    async def fail_searches(_, prefix, revision, limit=1):
        if limit == MAX_KEYS and revision < incident.cluster.revision:
            raise ClusterError("etcd is overloaded.")
        return await read(prefix, revision, limit)

    monkeypatch.setattr(EtcdCluster, "oldest_keys", fail_searches)
    plan = unwrapped(incident.run(f"{REVOKE} --how {how} --dry-run"))

    assert (incident.status, UNFINISHED in plan) == (0, is_told)


@pytest.mark.parametrize(
    ("locks", "flags", "is_told"),
    [(10, "--how revoke", False), (11, "--how revoke", True), (11, "", False)],
)
def test_plan_says_if_it_has_more_locks_than_were_searched(incident, locks, flags, is_told):
    for number in range(locks):
        incident.lock(f"/shop/invoice/{number}")

    plan = incident.run(f"revoke --prefix /shop/ --max-hold 1s --max 20 --dry-run {flags}")

    assert (UNFINISHED in unwrapped(plan)) is is_told


@pytest.mark.parametrize("has_other_key", [False, True])
def test_plan_for_a_deadlock_suggests_a_release_only_for_a_shared_session(incident, has_other_key):
    first, second = incident.lock("/shop/a"), incident.lock("/shop/b")
    incident.lock("/shop/b", first)
    incident.lock("/shop/a", second)
    if has_other_key:
        incident.lock("/shop/c", first)
    incident.run("scan /shop/")  # --force does not wait for a cycle to stand

    plan = unwrapped(incident.run("revoke /shop/a --force --include-outside-keys --dry-run"))

    assert ("This also ends" in plan) is not has_other_key
    assert ("--how release" in plan) is has_other_key


def test_saved_plan_still_knows_that_the_session_is_shared(incident):
    session = incident.cluster.session(15)
    incident.job(LOCK, session)
    incident.lock(LOCK, session)
    incident.run(f"{REVOKE} --max-hold 5s --how revoke --plan plan.json")

    plan = incident.run("revoke --from-plan plan.json --dry-run")

    assert "session is shared" in unwrapped(plan)
    assert revoke_steps(plan) == []


def test_locks_of_one_session_get_one_paragraph_and_one_step(incident):
    names = ["/shop/a", "/shop/b", "/shop/c", "/shop/d"]
    session = incident.cluster.session(15)
    for name in names:
        incident.lock(name, session)
    incident.lock("/shop/a")
    incident.lock("/shop/unrelated")

    screen = incident.run("scan /shop/ --max-hold 5s")

    assert "Held by one session: /shop/a, /shop/b, /shop/c, /shop/d " in unwrapped(screen)
    (step,) = revoke_steps(screen)
    incident.run(f"{step} --yes")
    left = {key.rpartition(b"/")[0] for key in incident.cluster.key_names}
    assert left == {b"/shop/a"}  # the waiter has it; /shop/unrelated was over the limit too
    assert session in incident.cluster.lease_ids


@pytest.mark.parametrize(
    ("has_suspect", "step"),
    [(False, "--prefix /shop/invoice/"), (True, "/shop/invoice/0 /shop/invoice/1 /shop/invoice/2")],
)
def test_family_is_released_by_prefix_only_if_that_adds_no_lock(incident, has_suspect, step):
    for number in range(3):
        incident.lock(f"/shop/invoice/{number}")
    scan = "scan /shop/ --max-hold 5m"
    incident.run(scan)
    incident.cluster.clock.advance(600)
    if has_suspect:  # it blocks a waiter, but is not proven to be over the limit
        incident.lock("/shop/invoice/3"), incident.lock("/shop/invoice/3")

    assert revoke_steps(incident.run(scan)) == [f"lockdoctor revoke {step} --max-hold 5m"]


@pytest.mark.parametrize("is_same", [True, False])
def test_lock_that_leaks_again_names_the_same_session_only_if_it_is(incident, is_same):
    session = incident.lock(LOCK)
    incident.run(f"{RELEASE} --max-hold 5s --yes")
    incident.cluster.clock.advance(5)
    incident.lock(LOCK, session if is_same else None)

    screen = incident.run("scan /shop/")

    assert ("the same session holds it again" in unwrapped(screen)) is is_same
    assert revoke_steps(screen) == [RELEASE if is_same else REVOKE]


def test_check_of_the_result_leaves_out_keys_that_are_no_lock(incident):
    session = incident.lock(LOCK)
    incident.cluster.put(b"/services/shop", b"10.0.0.1", session)

    result = incident.run(f"revoke {session:016x} --how release --max-hold 5s --yes")

    assert result.endswith(f"Check the result:  lockdoctor show {LOCK} --max-hold 5s\n")


@pytest.mark.parametrize("selection", [LOCK, "--prefix /shop/"])
@pytest.mark.parametrize("is_shared", [True, False])
def test_command_that_overrides_a_refusal_keeps_a_shared_session(incident, selection, is_shared):
    session = incident.cluster.session(15)
    incident.job(LOCK, session if is_shared else None)
    incident.lock(LOCK, session)
    incident.run("scan /shop/")

    (step,) = revoke_steps(incident.run(f"revoke {selection} --yes"))

    incident.run(f"{step} --yes")
    assert not incident.cluster.key_names
    assert (session in incident.cluster.lease_ids) is is_shared


def leak_between_jobs(incident):
    session = incident.cluster.session(15)
    incident.job(LOCK, session)
    return incident.lock(LOCK, session)


@pytest.mark.parametrize(
    ("selection", "is_kept"),
    [
        (LOCK, True),
        ("--prefix /shop/", True),
        ("{lease:016x}", False),
        (f"{LOCK} --how revoke", False),
        (f"{LOCK} --include-outside-keys", False),
        (f"{LOCK} --force", False),
        ("--prefix /shop/ --whole-prefix", False),
    ],
)
def test_script_ends_a_shared_session_only_if_it_asks_to(incident, selection, is_kept):
    session = leak_between_jobs(incident)

    incident.run(f"revoke {selection.format(lease=session)} --max-hold 1s --yes")

    assert (incident.status, incident.cluster.key_names) == (0, set())
    assert (session in incident.cluster.lease_ids) is is_kept


def test_script_is_refused_while_the_shared_session_has_another_key(incident):
    incident.lock("/other/job", leak_between_jobs(incident))

    incident.run("revoke --prefix /shop/ --max-hold 1s --yes")

    assert (incident.status, len(incident.cluster.key_names)) == (1, 2)


@pytest.mark.parametrize(("how", "keys_left"), [("", 2), ("--how release", 1)])
def test_key_added_after_the_plan_refuses_a_release_in_place_of_a_revoke(incident, how, keys_left):
    session = leak_between_jobs(incident)
    incident.run(f"{REVOKE} {how} --max-hold 1s --plan plan.json")
    incident.lock("/other/job", session)

    incident.run("revoke --from-plan plan.json --yes")

    assert len(incident.cluster.key_names) == keys_left


@pytest.mark.parametrize(
    ("first", "flags"),
    [("scan /shop/", ""), ("scan /shop/ --max-hold 1h", "--yes"), ("check /shop/", "--yes")],
)
def test_second_key_that_one_run_saw_keeps_only_that_session(incident, first, flags):
    session = incident.lock(LOCK)
    incident.lock("/shop/stock")
    incident.cluster.put(b"/services/shop", b"up", session)
    incident.run(first)
    incident.cluster.delete(b"/services/shop")

    incident.run(f"{REVOKE} /shop/stock --max-hold 1s {flags}", "2\n")

    assert (incident.cluster.key_names, incident.cluster.lease_ids) == (set(), {session})


def test_sharing_that_old_revisions_showed_is_remembered_after_a_compaction(incident):
    session = incident.cluster.session(15)
    incident.job("/shop/stock", session)
    incident.lock(LOCK, session)
    incident.run("scan /shop/")
    incident.cluster.compact()

    incident.run(f"{REVOKE} --max-hold 1s --yes")

    assert (incident.cluster.key_names, incident.cluster.lease_ids) == (set(), {session})


@pytest.mark.parametrize("shared", range(3))
def test_remembered_sharing_tells_a_lock_from_its_identical_neighbors(incident, shared):
    sessions = [incident.lock(f"/shop/invoice/{number}") for number in range(3)]
    incident.cluster.put(b"/services/shop", b"up", sessions[shared])
    incident.run("scan /shop/")
    incident.cluster.delete(b"/services/shop")

    incident.run("revoke --prefix /shop/ --max-hold 1s --yes")

    assert (incident.cluster.key_names, incident.cluster.lease_ids) == (set(), {sessions[shared]})


def test_remembered_sharing_is_hidden_from_earlier_versions_and_ends_with_the_hold(incident):
    def scan_and_list_lineages():
        incident.run("scan /shop/ --history shared.sqlite3")
        with closing(sqlite3.connect("shared.sqlite3")) as connection:
            return connection.execute("SELECT lineage_id FROM shared_hold").fetchall()

    session = incident.lock(LOCK)
    incident.cluster.put(b"/services/shop", b"up", session)
    assert scan_and_list_lineages() == [(-1,)]
    incident.cluster.delete(b"/services/shop")
    assert scan_and_list_lineages() == [(-1,)]

    incident.cluster.delete(*incident.cluster.key_names)
    scan_and_list_lineages()  # finds that the hold has ended
    assert scan_and_list_lineages() == []


def test_remembered_sharing_does_not_leave_a_companion_key_behind(incident):
    session = incident.cluster.session(15)
    for key in (b"/l/a", b"/l/a/holders", b"/apps/shop"):
        incident.cluster.put(key, b"1" if key.endswith(b"holders") else b"web-1:proc:12", session)
    incident.run("scan /l/ --kind lock")
    incident.cluster.delete(b"/apps/shop")

    incident.run("revoke /l/a --kind lock", "/l/a\n")

    assert incident.cluster.key_names == set()


def test_scan_of_another_prefix_does_not_forget_that_a_session_is_shared(incident):
    sessions = {name: incident.cluster.session(15) for name in ("/shop/cart", "/mail/queue")}
    for name, session in sessions.items():
        incident.job(name, session)
        incident.lock(name, session)
        incident.run(f"scan {name}/")
    incident.cluster.compact()

    incident.run("revoke -p /shop/ -p /mail/ --max-hold 1s --yes")

    assert incident.cluster.key_names == set()
    assert incident.cluster.lease_ids == set(sessions.values())


def leak_eleven(incident, *, is_shared):
    """Leak eleven locks. The oldest has no waiter, so it is the least urgent. Return its lease."""
    sessions = [incident.cluster.session(15) for _ in range(11)]
    for number, session in enumerate(sessions):
        if is_shared:
            incident.job(f"/shop/{number}", session)
        incident.lock(f"/shop/{number}", session)
        if number:
            incident.lock(f"/shop/{number}")
    return sessions[0]


@pytest.mark.parametrize(
    ("is_shared", "is_compacted", "is_kept"),
    [(True, False, True), (False, False, False), (True, True, False)],
)
def test_search_covers_a_target_that_is_not_among_the_worst(
    incident, is_shared, is_compacted, is_kept
):
    oldest = leak_eleven(incident, is_shared=is_shared)
    if is_compacted:
        incident.cluster.compact()

    screen = incident.run("revoke -p /shop/ --max-hold 1s --yes")

    assert b"/shop/0/%x" % oldest not in incident.cluster.key_names
    assert (oldest in incident.cluster.lease_ids, UNFINISHED in screen) == (is_kept, False)


@pytest.mark.parametrize(("flags", "is_kept"), [("", True), ("--how revoke", False)])
def test_script_deletes_only_the_key_of_a_target_that_it_had_no_time_to_search(
    incident, flags, is_kept
):
    leak_eleven(incident, is_shared=False)
    leases, key_count = incident.cluster.lease_ids, len(incident.cluster.key_names)
    incident.cluster.latency_s = 2.0

    screen = unwrapped(incident.run(f"revoke -p /shop/ --max-hold 1s --yes {flags}"))

    assert len(incident.cluster.key_names) == key_count - 10
    assert (incident.cluster.lease_ids == leases) is is_kept
    assert ("checked for a shared session" in screen, UNFINISHED in screen) == (is_kept, True)


@pytest.mark.parametrize(("extra_s", "is_kept"), [(0.0, False), (0.5, True)])
def test_script_deletes_only_the_key_if_old_revisions_are_too_slow_to_search(
    incident, extra_s, is_kept
):
    cluster = incident.cluster
    incident.job("/shop/stock", cluster.session(15))  # gives the search some revisions to read
    session = incident.lock(LOCK)

    async def read_slowly(_, prefix, revision, limit=1):
        snapshot = await cluster.oldest_keys(prefix, revision, limit)
        await cluster.clock.sleep(extra_s)
        return replace(snapshot, answered_at=cluster.clock.now())

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdCluster, "oldest_keys", read_slowly)
        incident.run("revoke -p /shop/ --max-hold 1s --yes")

    assert cluster.key_names == set()
    assert (session in cluster.lease_ids) is is_kept


@pytest.mark.parametrize("limit", ["", "--max-hold 1s"])
def test_shared_session_does_not_make_a_step_leave_another_locks_counter(incident, limit):
    lease, shared = incident.cluster.session(15), incident.cluster.session(15)
    incident.cluster.put(b"_locks/a", b"web-1:proc:12", lease)
    incident.cluster.put(b"_locks/a/holders", b"1", lease)
    incident.job("_locks/b", shared)
    incident.lock("_locks/b", shared)

    screen = incident.run(f"scan _locks/ --no-history {limit}")
    if not limit:  # one question for each suspect would need one --how for all
        assert revoke_steps(screen) == []
        screen = incident.run(re.search("lockdoctor show .*", screen)[0])
    (step,) = revoke_steps(screen)
    incident.run(step, "_locks/a\n_locks/b\n")

    assert not any(key.startswith(b"_locks/a") for key in incident.cluster.key_names)
    assert shared in incident.cluster.lease_ids


def test_session_is_kept_if_lint_had_no_time_to_tell_whether_it_is_shared(incident, monkeypatch):
    def run_out_of_time(*_):
        raise TimeoutError

    monkeypatch.setattr("lockdoctor.source.source_evidence.map_sessions", run_out_of_time)
    session = incident.lock(LOCK)
    incident.run("scan /shop/ --source . --timeout 5m")
    incident.cluster.clock.advance(600)

    screen = unwrapped(incident.run(f"{REVOKE} --max-hold 10s --yes"))
    unrelated = incident.lock(LOCK)
    incident.run(f"{REVOKE} --max-hold 10s --yes")

    assert "could not be checked for a shared session, so only its key is deleted" in screen
    assert not incident.cluster.key_names
    assert incident.cluster.lease_ids & {session, unrelated} == {session}
