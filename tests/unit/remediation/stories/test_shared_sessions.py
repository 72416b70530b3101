"""What `revoke` deletes by default, when a session may serve more than one hold."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import hex_id
from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.writer import EtcdWriter
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.lint.lock_module import HEAD, HELPERS

LOCK = "/shop/invoice/1001"
REVOKE = f"lockdoctor revoke {LOCK}"
RELEASE = f"{REVOKE} --how release"
OVER = "--max-hold 1s"


def leak_between_jobs(incident, earlier=LOCK):
    session = incident.cluster.session(15)
    incident.job(earlier, session)
    return incident.lock(LOCK, session)


def free(incident, line, who):
    incident.run(*((line, f"{LOCK}\n") if who == "prompt" else (f"{line} --yes",)))


@pytest.mark.parametrize("who", ["prompt", "script"])
@pytest.mark.parametrize(
    "target", [LOCK, f"{LOCK} --force", "-p /shop/", "-p /shop/ --whole-prefix"]
)
@pytest.mark.parametrize(
    ("earlier", "is_compacted", "is_kept"),
    [
        (None, False, False),
        (None, True, True),
        (LOCK, False, True),
        ("/mail/queue", False, True),
        ("/mail/queue", True, True),
    ],
)
def test_session_ends_only_if_the_whole_history_shows_no_other_hold(
    incident, who, target, earlier, is_compacted, is_kept
):
    incident.job("/shop/stock", bystander := incident.cluster.session(15))
    session = leak_between_jobs(incident, earlier) if earlier else incident.lock(LOCK)
    if is_compacted:
        incident.cluster.compact()

    free(incident, f"revoke {target} {OVER}", who)

    assert (incident.status, incident.cluster.key_names) == (0, set())
    assert incident.cluster.lease_ids == ({bystander, session} if is_kept else {bystander})


@pytest.mark.parametrize(
    ("line", "replays"),
    [
        ("scan /shop/", 0),
        (f"revoke -p /shop/ {OVER} --yes", 1),
        (f"revoke -p /shop/ {OVER} --yes --how revoke", 0),
    ],
)
def test_only_a_default_write_replays_the_history_and_only_once(incident, line, replays):
    for number in range(3):
        incident.lock(f"/shop/invoice/{number}")

    incident.run(line)

    assert incident.cluster.replays == replays


@pytest.mark.parametrize(
    "selection", ["{lease:016x}", f"{LOCK} --how revoke", f"{LOCK} --include-outside-keys"]
)
def test_script_ends_a_shared_session_if_it_asks_to(incident, selection):
    session = leak_between_jobs(incident)

    incident.run(f"revoke {selection.format(lease=session)} {OVER} --yes")

    assert (incident.status, incident.cluster.lease_ids) == (0, set())


def test_two_printed_steps_free_a_lock_and_end_its_session_after_a_compaction(incident):
    session = incident.lock(LOCK)
    incident.cluster.compact()

    (step,) = revoke_steps(incident.run("scan /shop/"))
    result = incident.run(step, f"{LOCK}\n")
    assert incident.cluster.lease_ids == {session}
    incident.run(revoke_steps(result)[-1], f"{hex_id(session)}\n")

    assert (incident.status, incident.cluster.lease_ids) == (0, set())


def test_script_is_refused_the_keyless_lease_that_a_release_left(incident):
    session = leak_between_jobs(incident)
    step = revoke_steps(incident.run(f"{REVOKE} {OVER} --yes"))[-1]

    incident.run(f"{step} --yes")

    assert (incident.status, incident.cluster.lease_ids) == (1, {session})


def test_result_for_a_key_alone_prints_the_command_that_ends_the_session(incident):
    leak_between_jobs(incident)
    (session,) = incident.cluster.lease_ids

    (step,) = revoke_steps(incident.run(f"revoke {LOCK}", f"{LOCK}\n"))
    incident.run(step, f"{session:x}\n")

    assert incident.cluster.lease_ids == set()


def test_command_that_ends_the_session_spares_the_next_holder_if_it_is_pasted_late(incident):
    leaker, waiter = leak_between_jobs(incident), incident.lock(LOCK)

    step = revoke_steps(incident.run(REVOKE, f"{LOCK}\n"))[0]
    incident.run(step, f"{LOCK}\n{hex_id(leaker)}\n")

    assert incident.cluster.lease_ids == {waiter}


@pytest.mark.parametrize(("count", "is_freed"), [(10, True), (11, False)])
def test_script_is_refused_more_holds_on_one_session_than_max_keys(incident, count, is_freed):
    session = incident.cluster.session(15)
    for number in range(count):
        incident.lock(f"/shop/shard/{number}", session)

    incident.run(f"revoke -p /shop/ {OVER} --yes")

    assert len(incident.cluster.key_names) == (0 if is_freed else count)


@pytest.mark.parametrize(("how", "is_freed"), [("", True), ("--include-outside-keys", False)])
def test_prompt_deletes_the_key_beside_one_that_is_listed_but_may_not_be_read(
    incident, how, is_freed
):
    incident.cluster.put(b"/services/shop", b"up", incident.lock(LOCK))
    read = EtcdWriter.key

    async def deny_services(_writer, key, revision=None):
        if key.startswith(b"/services/"):
            raise AccessDeniedError("This etcd user may not read the key")
        return await read(key, revision)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdWriter, "key", deny_services)
        incident.run(f"{REVOKE} {how}", f"{LOCK}\n")

    assert len(incident.cluster.key_names) == (1 if is_freed else 2)


def test_no_command_to_end_a_session_is_printed_while_it_has_another_key(incident):
    incident.cluster.put(b"/services/shop", b"up", incident.lock(LOCK))

    screen = incident.run(REVOKE, f"{LOCK}\n")

    assert (incident.cluster.key_names, revoke_steps(screen)) == ({b"/services/shop"}, [])


@pytest.mark.parametrize("flags", [LOCK, f"{LOCK} --force", "-p /shop/ --whole-prefix"])
def test_script_is_refused_while_the_session_has_another_key(incident, flags):
    incident.lock("/other/job", leak_between_jobs(incident))

    (step,) = revoke_steps(incident.run(f"revoke {flags} {OVER} --yes"))

    assert (incident.status, len(incident.cluster.key_names)) == (1, 2)
    incident.run(f"{step} --yes")
    assert len(incident.cluster.key_names) == 1


@pytest.mark.parametrize(("how", "keys_left"), [("", 2), ("--how release", 1)])
def test_saved_plan_without_how_is_refused_if_its_lease_has_gained_a_key(incident, how, keys_left):
    session = leak_between_jobs(incident)
    incident.run(f"{REVOKE} {how} {OVER} --plan plan.json")
    incident.lock("/other/job", session)

    incident.run("revoke --from-plan plan.json --yes")

    assert len(incident.cluster.key_names) == keys_left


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


def test_sharing_that_the_source_showed_keeps_the_session_of_that_hold(incident):
    Path("shop/dlock").mkdir(parents=True)
    Path("shop/go.mod").write_text("module example.com/shop\n")
    Path("shop/main.go").write_text(HEAD + LEAK)
    Path("shop/dlock/dlock.go").write_text(HELPERS)
    name = "/locks/stock/7"
    session = incident.lock(name)
    incident.run("scan /locks/ --source shop")
    incident.run("scan /locks/")

    plan = incident.run(f"revoke {name} --how revoke --dry-run")
    incident.run(f"revoke {name} {OVER} --yes")
    incident.lock(name)
    incident.run(f"revoke {name} {OVER} --yes")

    assert "ends its shared session" in unwrapped(plan)
    assert (incident.cluster.key_names, incident.cluster.lease_ids) == (set(), {session})


def test_plan_that_keeps_one_session_says_which_ends(incident):
    leak_between_jobs(incident)
    incident.lock("/shop/cart")

    plan = unwrapped(incident.run("revoke --prefix /shop/ --max-hold 10s --yes --dry-run"))

    assert plan.count("(lease stays)") == 1
    assert "Each revoke also ends" in plan


@pytest.mark.parametrize("has_other_key", [False, True])
def test_prompt_deletes_the_companion_key_with_its_lock(incident, has_other_key):
    session = incident.cluster.session(15)
    incident.cluster.put(b"_locks/a", b"web-1:proc:12", session)
    incident.cluster.put(b"_locks/a/holders", b"1", session)
    others = {b"/cache/%d" % number for number in range(11 * has_other_key)}
    for key in others:
        incident.cluster.put(key, b"x", session)

    incident.run("revoke _locks/a", "_locks/a\n")

    assert (incident.cluster.key_names, incident.cluster.lease_ids) == (others, {session})


@pytest.mark.parametrize(("answer", "is_kept"), [("release", True), ("revoke", False)])
def test_prompt_asks_which_write_frees_a_leader(incident, answer, is_kept):
    session = incident.lock("/shop/leader")
    incident.cluster.compact()

    incident.run("revoke /shop/leader", "/shop/leader\nyes\n\n")
    assert (incident.status, len(incident.cluster.key_names)) == (1, 1)
    incident.run("revoke /shop/leader", f"{answer}\n")

    assert (incident.cluster.key_names, session in incident.cluster.lease_ids) == (set(), is_kept)


OWN_TABLE = '[[lock]]\nname = "/shop/leader"\n'


@pytest.mark.parametrize("command", ["revoke --yes", "check --treat"])
@pytest.mark.parametrize(
    ("table", "is_freed"),
    [
        ("", False),
        (OWN_TABLE + 'suspect_after = "1m"', False),
        (OWN_TABLE + 'max_hold = "5s"', True),
    ],
)
def test_prefix_frees_a_lock_named_like_a_leader_only_if_it_has_its_own_table(
    incident, command, table, is_freed
):
    settings = 'kind = "lock"\nmax_hold = "5s"\ntreat = "release"\ntreat_min_held = "5s"\n'
    Path("lockdoctor.toml").write_text(f'[[prefix]]\nprefix = "/shop/"\n{settings}{table}\n')
    incident.lock("/shop/leader"), incident.lock(LOCK)
    incident.cluster.compact()

    for _ in range(6):
        incident.run(command)
        incident.cluster.clock.advance(60)

    assert len(incident.cluster.key_names) == (0 if is_freed else 1)


def test_locks_of_one_session_get_one_paragraph_and_one_step(incident):
    names = ["/shop/a", "/shop/b", "/shop/c", "/shop/d"]
    session = incident.cluster.session(15)
    for name in names:
        incident.lock(name, session)
    incident.lock("/shop/a")
    incident.lock("/shop/unrelated")

    screen = incident.run("scan /shop/ --max-hold 5s")

    assert screen.count("Its session also holds") == 1
    (step,) = revoke_steps(screen)
    incident.run(f"{step} --yes")
    left = {key.rpartition(b"/")[0] for key in incident.cluster.key_names}
    assert left == {b"/shop/a"}  # the waiter has it; /shop/unrelated was over the limit too
    assert session in incident.cluster.lease_ids


@pytest.mark.parametrize("is_same", [True, False])
def test_lock_that_leaks_again_names_the_same_session_only_if_it_is(incident, is_same):
    session = incident.lock(LOCK)
    incident.run(f"{RELEASE} --max-hold 5s --yes")
    incident.cluster.clock.advance(5)
    incident.lock(LOCK, session if is_same else None)

    screen = incident.run("scan /shop/")

    assert ("the same session holds it again" in unwrapped(screen)) is is_same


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

    incident.run(step, f"{LOCK}\n")
    assert not incident.cluster.key_names
    assert (session in incident.cluster.lease_ids) is is_shared


@pytest.mark.parametrize(
    ("flags", "deleted"),
    [("", {LOCK}), ("--how release", {LOCK}), ("--how revoke --force", {LOCK, "/services"})],
)
def test_write_deletes_the_keys_of_its_plan_and_no_other(incident, flags, deleted):
    incident.cluster.put(b"/services/shop", b"up", incident.lock(LOCK))
    incident.lock(LOCK), incident.lock("/shop/stock")
    before = keys_of(incident)

    incident.run(f"{REVOKE} {flags} --verify 1s", f"{LOCK}\n")

    gone = before - keys_of(incident)
    assert sorted(key.rpartition("/")[0] for key in gone) == sorted(deleted)
