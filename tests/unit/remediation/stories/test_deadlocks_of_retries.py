"""A person ends a deadlock of retries with one answer, and no write lets both of its jobs run."""

import json
from pathlib import Path

import pytest

from lockdoctor.commands.revoke import runner
from lockdoctor.remediation import prompt
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.fakes.key_writer import FakeKeyWriter

A, B = "/shop/a", "/shop/b"
ATTEMPT_S, PAUSE_S = 5, 4


def keep_retrying(incident, name, session):
    """Queue for a lock, give up, and pause, until the lock is granted or the session ends."""
    cluster, key = incident.cluster, f"{name}/{session:x}"

    def give_up():
        if key in keys_of(incident) and any(map(is_ahead, keys_of(incident))):
            incident.unlock(name, session)
            cluster.at(cluster.now + PAUSE_S, lambda: keep_retrying(incident, name, session))

    def is_ahead(other):
        return other.startswith(f"{name}/") and other != key

    if session in cluster.lease_ids:
        incident.lock(name, session)
        cluster.at(cluster.now + ATTEMPT_S, give_up)


def keep_trying(incident, name, session):
    """Call TryLock every 2s."""
    incident.job(name, session)
    incident.cluster.at(incident.cluster.now + 2, lambda: keep_trying(incident, name, session))


def deadlock_replicas(incident, *, is_registered=True, leader=None):
    """Let two replicas retry each other's lock. `leader` is the index of the one that leads."""
    cluster = incident.cluster
    sessions = [incident.lock(A), incident.lock(B)]
    for session in sessions if is_registered else ():
        cluster.put(b"/services/web-%x" % session, b"up", session)
    for session in () if leader is None else (sessions[leader], sessions[1 - leader]):
        cluster.put(b"/election/%x" % session, b"web", session)
    keep_retrying(incident, B, sessions[0])
    keep_retrying(incident, A, sessions[1])
    cluster.compact()
    return sessions


def while_answering(monkeypatch, action):
    """Do something before each answer is read."""
    read = prompt.read_answer
    monkeypatch.setattr(prompt, "read_answer", lambda *args: (action(), read(*args))[1])


def before_write(monkeypatch, action):
    """Call an action with the name of each write, just before etcd applies it."""
    write = FakeKeyWriter._write
    monkeypatch.setattr(
        FakeKeyWriter, "_write", lambda it, step, *args: (action(step), write(it, step, *args))[1]
    )


@pytest.mark.parametrize("answer_s", range(0, ATTEMPT_S + PAUSE_S, 2))
@pytest.mark.parametrize("delay_s", [0, 3, 6])
def test_one_answer_ends_a_registered_session_whenever_it_is_given(
    incident, monkeypatch, delay_s, answer_s
):
    leader, standby = deadlock_replicas(incident, leader=0)
    incident.run("scan /shop/")
    incident.cluster.clock.advance(delay_s)
    while_answering(monkeypatch, lambda: incident.cluster.clock.advance(answer_s))

    screen = incident.run(f"revoke {B}", "deadlock\n")

    assert (incident.status, incident.cluster.lease_ids) == (0, {leader})
    assert f"/election/{standby:x} (waiting)\n" in screen
    assert f"/services/web-{standby:x}\n" in screen


def test_leader_is_not_offered_but_the_printed_command_ends_the_standby(incident):
    leader, _ = deadlock_replicas(incident, leader=0)

    screen = incident.run(f"revoke {A}", "deadlock\n\n")
    assert (len(incident.cluster.lease_ids), "also leads" in unwrapped(screen)) == (2, True)
    assert "one job retrying, not new requests timing out:" in unwrapped(screen)
    (step,) = revoke_steps(screen)
    incident.run(step, f"{B}\n")

    assert (step, incident.cluster.lease_ids) == (f"lockdoctor revoke {B} --how revoke", {leader})


@pytest.mark.parametrize("target", [A, "-p /shop/"])
@pytest.mark.parametrize("config", ["", '[[lock]]\nname = "/shop/job"\nmax_hold = "1d"\n'])
def test_no_session_is_offered_if_one_leads_and_the_other_runs_a_long_job(incident, target, config):
    Path("lockdoctor.toml").write_text(config)
    incident.lock("/shop/job", deadlock_replicas(incident, leader=0)[1])

    screen = incident.run(f"revoke {target}", "deadlock\n\n" * 3)

    assert (len(incident.cluster.lease_ids), revoke_steps(screen)) == (2, [])
    assert "type leak to delete only its key" in screen
    assert "or restart a holder" in unwrapped(screen)


@pytest.mark.parametrize(
    ("key", "setting", "is_ended"),
    [
        ("/app/leader", "", False),
        ("/app/leader", 'kind = "registration"', True),
        ("/app/export", 'max_hold = "1d"', False),
        ("/app/export", 'suspect_after = "1d"', True),
        ("/app/export", "", True),
    ],
)
def test_session_is_not_offered_if_it_has_a_one_key_leader_or_declared_job(
    incident, key, setting, is_ended
):
    Path("lockdoctor.toml").write_text(f'[[lock]]\nname = "{key}"\n{setting}' if setting else "")
    session, _ = deadlock_replicas(incident)
    incident.cluster.put(key.encode(), b"web-1", session)

    incident.run(f"revoke {A}", "deadlock\n\n")

    assert (session not in incident.cluster.lease_ids) is is_ended


def test_session_is_not_offered_if_the_scan_could_not_classify_its_other_hold(incident):
    session, other = incident.lock(A), incident.lock(B)
    incident.lock("/shop/job", session)
    incident.lock(B, session), incident.lock(A, other)

    screen = unwrapped(incident.run(f"revoke {A} -p /shop/ --force", "deadlock\n\n"))

    assert (session in incident.cluster.lease_ids, "holds 1 more lock" in screen) == (True, True)


@pytest.mark.parametrize("is_by_name", [True, False])
def test_role_that_cannot_list_keys_is_warned_of_the_deadlock_and_told_its_cure(
    incident, is_by_name
):
    deadlock_replicas(incident)
    incident.cluster.attached_keys_denied = True
    incident.run("scan /shop/")
    (by_name,) = revoke_steps(incident.run(f"show {A}"))

    screen = unwrapped(incident.run(by_name if is_by_name else "revoke -p /shop/", "\n\n"))

    assert "If it is a deadlock, skip this" in screen
    assert "To end the session, use an etcd user that may read and write its keys." in screen


@pytest.mark.parametrize("hidden", ["holder", "waiter"])
def test_role_that_cannot_list_one_session_frees_an_ordinary_leak_by_its_name(incident, hidden):
    holder, waiter = incident.lock(A), incident.cluster.session(15)
    incident.cluster.put(b"/services/web", b"up", holder)
    keep_retrying(incident, A, waiter)
    incident.cluster.unlisted_leases.add(holder if hidden == "holder" else waiter)
    (step,) = revoke_steps(incident.run("scan /shop/"))

    screen = incident.run(step, f"{A}\n")

    assert ("deadlock" in screen, f"{A}/{holder:x}" in keys_of(incident)) == (False, False)


def test_cycle_that_the_role_hides_is_ended_in_one_write(incident, monkeypatch):
    _, winner = deadlock_replicas(incident)
    incident.cluster.unlisted_leases.add(winner)
    incident.run("scan /shop/")
    steps = []
    before_write(monkeypatch, steps.append)

    screen = incident.run(f"revoke {A}", "deadlock\n")

    assert (steps, incident.cluster.lease_ids) == (["revoke"], {winner})
    assert "Could not check for a cycle of waits" in unwrapped(screen)


@pytest.mark.parametrize("names", [(A, B), (B, A)])
def test_unlisted_waiter_adds_no_deadlock_question_to_another_lock(incident, names):
    hidden, plain = names
    incident.lock(hidden), incident.lock("/other/stuck")
    incident.cluster.unlisted_leases.add(incident.lock(hidden))
    keep_retrying(incident, "/other/stuck", incident.lock(plain))
    incident.lock(plain)
    incident.cluster.compact()

    screen = unwrapped(incident.run(f"revoke {A} {B}", "\n\n"))

    assert "also queues for /other/stuck" in screen
    assert "deadlock" not in screen


@pytest.mark.parametrize("is_mutual", [False, True])
def test_retries_that_begin_during_the_scan_get_the_question_for_a_cycle(incident, is_mutual):
    cluster, first = incident.cluster, incident.lock(A)

    def start_second_job():
        keep_trying(incident, A, incident.lock(B))
        keep_trying(incident, B, first if is_mutual else cluster.session(15))

    cluster.at(cluster.now + 1.5, start_second_job)
    screen = incident.run("revoke -p /shop/ --max-hold 3s", "\n\n")

    assert ("deadlock or leak" in screen) is is_mutual


def test_no_command_ends_the_session_of_a_declared_job(incident):
    Path("lockdoctor.toml").write_text(f'[[lock]]\nname = "{B}"\nmax_hold = "1d"\n')
    deadlock_replicas(incident, leader=0)

    screen = incident.run("revoke -p /shop/", "\n")

    assert ("also leads" in unwrapped(screen), revoke_steps(screen)) == (True, [])


def test_no_session_is_named_among_replicas_that_all_queue_for_each_others_locks(incident):
    sessions = deadlock_replicas(incident, leader=0)
    third = incident.lock("/shop/job")
    for session in sessions:
        keep_retrying(incident, "/shop/job", session)
    keep_retrying(incident, A, third)

    screen = incident.run(f"revoke {A}", "\n")

    assert ("type leak to delete only its key" in screen, revoke_steps(screen)) == (True, [])


def test_short_job_on_the_session_does_not_withhold_the_answer(incident, monkeypatch):
    _, session = deadlock_replicas(incident)
    plan = runner.plan_revocation

    def begin_job_after_the_scan(*args):
        incident.lock("/other/short", session)
        return plan(*args)

    monkeypatch.setattr(runner, "plan_revocation", begin_job_after_the_scan)
    while_answering(monkeypatch, lambda: incident.unlock("/other/short", session))

    screen = incident.run(f"revoke {B}", "deadlock\n")

    assert f"/other/short/{session:x} (holds its lock)" in screen
    assert session not in incident.cluster.lease_ids


@pytest.mark.parametrize(("extra_keys", "is_offered"), [(7, True), (10, False)])
def test_no_session_is_offered_above_max_keys(incident, extra_keys, is_offered):
    sessions = deadlock_replicas(incident, leader=1)
    for number in range(extra_keys - 1):
        incident.cluster.put(b"/cache/%d" % number, b"x", sessions[0])

    screen = incident.run("revoke -p /shop/", "\n\n")

    assert ("deadlock or leak" in screen, bool(revoke_steps(screen))) == (is_offered, is_offered)


def test_other_locks_of_a_session_in_a_cycle_get_their_ordinary_question(incident):
    session, _ = deadlock_replicas(incident)
    incident.lock("/shop/leak", session)
    incident.lock("/shop/leak")

    screen = unwrapped(incident.run("revoke /shop/leak -p /shop/", "/shop/leak\n"))

    assert (f"Its session also queues for {B}" in screen, "cycle" in screen) == (True, False)
    assert f"/shop/leak/{session:x}" not in keys_of(incident)


@pytest.mark.parametrize("delay_s", [0, 3, 6])
def test_session_that_retries_is_not_suggested_for_revoking_once_it_is_keyless(incident, delay_s):
    deadlock_replicas(incident, is_registered=False)
    incident.run("scan /shop/")
    incident.cluster.clock.advance(delay_s)

    screen = incident.run(f"revoke {A}", "leak\n")

    assert (incident.status, revoke_steps(screen)) == (0, [])


def test_session_that_only_waits_for_the_same_lock_forms_no_cycle(incident):
    """Both queue for a third session's lock, where the first waiter is not a holder."""
    leak, other = incident.lock(A), incident.cluster.session(15)
    incident.lock(A, other)
    incident.lock("/other/job")
    incident.lock("/other/job", other)
    incident.lock("/other/job", leak)

    assert "cycle" not in incident.run(f"revoke {A}", "\n")


@pytest.mark.parametrize(
    ("flags", "typed"), [("", "leak\nleak\n"), ("--how release", f"{A}\n{B}\n{B}\n{A}\n")]
)
@pytest.mark.parametrize("limit", ["", "--max-hold 1s"])
def test_confirming_one_lock_of_a_cycle_skips_the_other(incident, flags, typed, limit):
    first, second = deadlock_replicas(incident)

    screen = incident.run(f"revoke -p /shop/ {flags} {limit}", typed)

    assert len({f"{A}/{first:x}", f"{B}/{second:x}"} & keys_of(incident)) == 1
    assert "one lock of a cycle. Scan again." in unwrapped(screen)


@pytest.mark.parametrize("flags", ["--force", "--verdict blocking", "--max-hold 1s"])
@pytest.mark.parametrize("is_cycle", [False, True])
def test_one_answer_frees_two_named_locks_only_if_they_are_in_no_cycle(incident, flags, is_cycle):
    first, second = incident.lock(A), incident.lock(B)
    for name, session in ((B, first), (A, second)):
        keep_trying(incident, name, session if is_cycle else incident.cluster.session(15))
    incident.cluster.clock.advance(5)

    screen = incident.run(f"revoke {A} {B} --how release {flags}", f"2\n{A}\n{B}\n")

    assert keys_of(incident) == ({f"{B}/{second:x}"} if is_cycle else set())
    assert ("one lock of a cycle. Scan again." in unwrapped(screen)) is is_cycle


def test_leaks_whose_cycle_only_the_planner_finds_get_a_question_each(incident):
    """With --how release, one answer for both would free two holds that may each be healthy."""
    session, other = incident.lock(A), incident.lock("/other/b")
    incident.lock("/shop/job", session)
    for name, waiter in ((A, other), ("/other/b", session)):
        for delay_s in range(1, 60, 2):
            incident.cluster.at(
                incident.cluster.now + delay_s, lambda n=name, w=waiter: incident.job(n, w)
            )

    incident.run("revoke -p /shop/ --how release --max-hold 1s", "/shop/job\n\n")

    assert keys_of(incident) == {f"{A}/{session:x}", f"/other/b/{other:x}"}


@pytest.mark.parametrize("answer_s", [1, 3, 5, 7])
@pytest.mark.parametrize("answer", ["deadlock", "leak"])
def test_winner_is_spared_if_the_deadlock_ends_before_the_write(
    incident, monkeypatch, answer, answer_s
):
    winner, loser = deadlock_replicas(incident)

    def end_deadlock():
        incident.cluster.clock.advance(answer_s)
        incident.cluster.revoke(loser)

    while_answering(monkeypatch, end_deadlock)
    screen = incident.run(f"revoke {A}", f"{answer}\n")

    assert (incident.status, f"{A}/{winner:x}" in keys_of(incident)) == (1, True)
    assert "this holder may be working" in unwrapped(screen)


@pytest.mark.parametrize(("answer", "is_deadlock"), [("leak", False), ("deadlock", True)])
def test_short_job_that_ends_in_the_cycle_refuses_no_answer(
    incident, monkeypatch, answer, is_deadlock
):
    if is_deadlock:
        session, other = deadlock_replicas(incident)
    else:
        session, other = incident.lock(A), incident.cluster.session(15)
        incident.lock(A, other)
    incident.lock("/shop/stock", other), incident.lock("/shop/stock", session)

    def finish_job():
        incident.unlock("/shop/stock", other), incident.unlock("/shop/stock", session)

    while_answering(monkeypatch, finish_job)
    screen = unwrapped(incident.run(f"revoke {A}", f"{answer}\n"))

    assert "stock" in screen.partition("WAITS FOR")[2].partition("Free")[0]
    assert (incident.status, f"{A}/{session:x}" in keys_of(incident)) == (0, False)


def test_session_is_spared_if_the_only_other_hold_of_its_cycle_is_released(incident, monkeypatch):
    session, other = deadlock_replicas(incident)
    incident.run("scan /shop/")

    def release_between_attempts():
        while f"{B}/{session:x}" in keys_of(incident):
            incident.cluster.clock.advance(1)
        incident.unlock(B, other)

    while_answering(monkeypatch, release_between_attempts)
    screen = unwrapped(incident.run(f"revoke {A}", "deadlock\n"))

    assert (session in incident.cluster.lease_ids, f"{B} has ended" in screen) == (True, True)


def test_script_that_revokes_both_locks_of_a_deadlock_ends_only_one_session(incident):
    first, second = incident.lock(A), incident.lock(B)
    incident.lock(B, first), incident.lock(A, second)

    incident.run(f"revoke {A} {B} --how revoke --force --yes")

    assert (incident.status, len(incident.cluster.lease_ids)) == (1, 1)


@pytest.mark.parametrize("change", ["new key", "wins the election"])
def test_prompt_is_refused_for_any_change_but_a_wait(incident, monkeypatch, change):
    leader, standby = deadlock_replicas(incident, leader=0)
    cluster = incident.cluster
    changes = {
        "new key": lambda: cluster.put(b"/config/new", b"x", standby),
        "wins the election": lambda: cluster.delete(b"/election/%x" % leader),
    }
    while_answering(monkeypatch, changes[change])

    incident.run(f"revoke {B}", "deadlock\n")

    assert (incident.status, f"{B}/{standby:x}" in keys_of(incident)) == (1, True)


def plan_deadlock(incident):
    first, second = incident.lock(A), incident.lock(B)
    incident.lock(B, first), incident.lock(A, second)
    incident.run(f"revoke {A} --how revoke --force --plan plan.json")
    return first, second


def remove_from_plan(field):
    """Make the saved plan one of release 2.0, which lacked a field."""
    plan = json.loads(Path("plan.json").read_text())
    del plan["targets"][0][field]
    Path("plan.json").write_text(json.dumps(plan))


@pytest.mark.parametrize("is_old", [False, True])
def test_saved_plan_ends_a_deadlocked_session_in_one_write(incident, monkeypatch, is_old):
    _, winner = plan_deadlock(incident)
    if is_old:
        remove_from_plan("cycle")
    steps = []
    before_write(monkeypatch, steps.append)

    incident.run("revoke --from-plan plan.json --yes")

    assert (steps, incident.cluster.lease_ids) == (["revoke"], {winner})


@pytest.mark.parametrize("is_old", [False, True])
def test_saved_plan_is_refused_once_its_wait_is_granted(incident, is_old):
    winner, loser = plan_deadlock(incident)
    if is_old:
        remove_from_plan("cycle")
    incident.cluster.revoke(loser)

    incident.run("revoke --from-plan plan.json --yes")

    assert (incident.status, incident.cluster.lease_ids) == (1, {winner})


@pytest.mark.parametrize("reads_before", range(12))
def test_new_key_never_leaves_the_hold_deleted_and_its_session_alive(
    incident, monkeypatch, reads_before
):
    session, _ = plan_deadlock(incident)
    cluster, answer, left = incident.cluster, incident.cluster._answer, [reads_before]

    async def add_key_meanwhile():
        if left[0] == 0 and session in cluster.lease_ids:
            cluster.put(b"/config/new", b"x", session)
        left[0] -= 1
        return await answer()

    monkeypatch.setattr(cluster, "_answer", add_key_meanwhile)
    incident.run("revoke --from-plan plan.json --yes")

    assert (f"{A}/{session:x}" in keys_of(incident)) is (session in cluster.lease_ids)


@pytest.mark.parametrize("delay_s", [0, 4, 6])
@pytest.mark.parametrize("is_registered", [False, True])
def test_script_with_force_but_no_how_deletes_nothing_in_a_cycle(incident, is_registered, delay_s):
    first, _ = deadlock_replicas(incident, is_registered=is_registered)
    incident.cluster.clock.advance(delay_s)

    incident.run(f"revoke {A} --force --yes")

    assert (incident.status, f"{A}/{first:x}" in keys_of(incident)) == (1, True)


def test_attempts_from_long_ago_do_not_refuse_a_script_its_leak(incident):
    leak, job = incident.lock(A), incident.lock(B)
    incident.job(B, leak), incident.job(A, job)
    incident.cluster.clock.advance(3600)

    incident.run(f"revoke {A} --force --yes")

    assert keys_of(incident) == {f"{B}/{job:x}"}


@pytest.mark.parametrize(("force", "holds"), [("", 2), ("--force", 0)])
@pytest.mark.parametrize("is_retried", [False, True])
def test_whole_prefix_script_needs_force_in_a_cycle(incident, is_retried, force, holds):
    if is_retried:
        first, second = deadlock_replicas(incident)
    else:
        first, second = incident.lock(A), incident.lock(B)
        incident.lock(B, first), incident.lock(A, second)

    incident.run(f"revoke -p /shop/ --whole-prefix --how release {force} --pause 0 --yes")

    assert len({f"{A}/{first:x}", f"{B}/{second:x}"} & keys_of(incident)) == holds


@pytest.mark.parametrize(
    "flags", ["--yes", "-p /shop/ --force --yes", "--max-keys 1", "--verdict blocking"]
)
def test_refused_revoke_never_suggests_release(incident, flags):
    deadlock_replicas(incident)

    screen = incident.run(f"revoke {A} --how revoke {flags}", "\n")

    assert ("Refused" in screen, "release" in screen) == (True, False)


def test_command_that_a_refused_revoke_prints_ends_the_session(incident):
    _, winner = deadlock_replicas(incident)

    (step,) = revoke_steps(incident.run(f"revoke {A} --how revoke --yes"))
    incident.run(step, f"{A}\n")

    assert incident.cluster.lease_ids == {winner}


@pytest.mark.parametrize(
    ("key", "value", "is_product"),
    [
        (b"/services/api/10.0.0.7:80", b'{"Op": 0, "Addr": "10.0.0.7:80"}', False),
        (b"/registry/masterleases/10.0.0.7", b"k8s\0", True),
    ],
    ids=["gRPC's registration", "Kubernetes' own key"],
)
@pytest.mark.parametrize(("flags", "typed"), [("", "deadlock\n\n"), ("--how revoke", f"{A}\n")])
def test_prompt_ends_a_session_unless_it_has_a_products_key(
    incident, key, value, is_product, flags, typed
):
    session, _ = deadlock_replicas(incident, is_registered=False)
    incident.cluster.put(key, value, session)

    incident.run(f"revoke {A} {flags}", typed)

    assert (session in incident.cluster.lease_ids) is is_product


@pytest.mark.parametrize("waits_elsewhere", [False, True])
def test_script_ends_a_self_deadlock_only_if_it_waits_for_nothing_else(incident, waits_elsewhere):
    session = incident.lock("/shop/a", incident.lock("/shop/a/part"))
    if waits_elsewhere:
        incident.lock(B), incident.lock(B, session)

    incident.run("revoke /shop/a --how revoke --yes")

    assert (session in incident.cluster.lease_ids) is waits_elsewhere
