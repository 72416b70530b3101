"""The answer about a lock does not depend on how the user asks, or on its session's other work."""

from collections import Counter
from pathlib import Path

import pytest

from tests.simulation.answers.asking import Answer, Command, Occasion, Question, Selection, ask
from tests.simulation.answers.comparison import QUIET, compare, compare_seed
from tests.simulation.answers.scene import STOCK, Awaited, Holder, Scene, Traffic, Use, Waiters
from tests.simulation.clients.layouts import Layout

REPLAY = "python -m tests.simulation.answers --first {}"

BUSY_SESSION = Occasion(Traffic(on_session=(Use(f"{STOCK}9", hold_s=2.9, rest_s=0.1, rivals=0),)))


@pytest.mark.parametrize(
    ("question", "answer"),
    [
        (Question(Command.SCAN, Selection.REVERSED), Answer("blocking", is_finding=True)),
        (Question(Command.SHOW, Selection.NAME), Answer("blocking", is_finding=True)),
        (Question(Command.PROMPT, Selection.NAME), Answer("offered", action="release")),
    ],
)
def test_leak_is_found_while_its_session_uses_a_lock_under_another_prefix(question, answer):
    scene = Scene(Layout.GO, Holder.LEAKED, Waiters.PATIENT, ttl_s=30, limit_s=None)

    assert ask(scene, BUSY_SESSION, question) == answer


@pytest.mark.parametrize(
    ("holder", "outcome"), [(Holder.WAITING, "kept"), (Holder.LEAKED_TWICE, "freed")]
)
def test_treat_spares_a_holder_only_if_it_waits_outside_the_prefix(holder, outcome):
    scene = Scene(Layout.GO, holder, Waiters.NONE, ttl_s=10, limit_s=20)

    answer = ask(scene, Occasion(Traffic()), Question(Command.TREAT, Selection.PREFIX))

    assert answer.outcome == outcome


@pytest.mark.parametrize("awaited", Awaited)
def test_script_spares_the_same_workers_under_one_prefix_as_under_all(awaited):
    scene = Scene(Layout.GO, Holder.WAITING, Waiters.NONE, ttl_s=10, limit_s=20, awaited=awaited)
    questions = [(QUIET, Question(Command.SCRIPT, Selection.PREFIX))]

    assert list(compare(scene, questions, Counter())) == []


@pytest.mark.parametrize("awaited", [Awaited.MUTEX, Awaited.NESTED])
@pytest.mark.parametrize("awaited_limit_s", [5, 3600])
def test_limit_of_the_awaited_lock_counts_under_any_prefix(awaited, awaited_limit_s):
    scene = Scene(Layout.GO, Holder.STANDBY, Waiters.NONE, 10, 20, awaited, awaited_limit_s)
    questions = [(QUIET, Question(Command.SCAN, Selection.PREFIX))]

    assert list(compare(scene, questions, Counter())) == []


def test_plain_script_keeps_a_session_that_is_between_two_holds():
    scene = Scene(Layout.GO, Holder.LEAKED, Waiters.NONE, ttl_s=10, limit_s=20)
    resting = Occasion(Traffic(on_session=(Use(f"{STOCK}9", hold_s=2, rest_s=12, rivals=0),)))
    question = Question(Command.PLAIN_SCRIPT, Selection.PREFIX)

    assert list(compare(scene, [(resting, question)], Counter())) == []
    assert ask(scene, resting, question) == Answer("freed", action="release")


def test_wait_in_a_moving_queue_outside_the_prefix_protects_no_leak():
    scene = Scene(Layout.GO, Holder.LEAKED, Waiters.NONE, ttl_s=10, limit_s=20)
    queueing = Occasion(Traffic(on_session=(Use(f"{STOCK}9", hold_s=4, rest_s=0.1, rivals=3),)))

    assert ask(scene, queueing, Question(Command.SCRIPT, Selection.PREFIX)).outcome == "freed"


@pytest.mark.parametrize("pause_s", [2.0, 2.8, 3.7])
def test_revoke_after_a_scan_is_not_refused_for_a_wait_in_a_busy_queue(pause_s):
    scene = Scene(Layout.GO, Holder.LEAKED, Waiters.PATIENT, ttl_s=30, limit_s=None)
    traffic = Traffic(on_session=(Use(f"{STOCK}9", hold_s=2, rest_s=0.2, rivals=2),))
    after_scan = Occasion(traffic, earlier=Question(Command.SCAN, Selection.ROOT), pause_s=pause_s)

    assert ask(scene, after_scan, Question(Command.PROMPT, Selection.NAME)).outcome == "offered"


def test_waiters_that_time_out_do_not_make_a_protection_come_and_go():
    scene = Scene(Layout.GO, Holder.WAITING, Waiters.TIMING_OUT, ttl_s=10, limit_s=20)
    by_name = Question(Command.SCRIPT, Selection.NAME)
    questions = [(Occasion(Traffic(), delay_s), by_name) for delay_s in (0.0, 2.5, 5.0)]

    assert list(compare(scene, questions, Counter())) == []


@pytest.mark.parametrize("selection", [Selection.NAME_UNDER_ROOT, Selection.NAME_UNDER_PREFIX])
def test_revoke_right_after_a_short_scan_asks_about_a_waiting_holder(selection):
    scene = Scene(Layout.GO, Holder.WAITING, Waiters.TIMING_OUT, ttl_s=30, limit_s=20)
    # At this moment the scan lasts under 30s, and `revoke` finds no waiter in the queue.
    after_scan = Occasion(Traffic(), 2.5, Question(Command.SCAN, Selection.ROOT), pause_s=2.0)

    answer = ask(scene, after_scan, Question(Command.PROMPT, selection))

    assert answer == Answer("offered", action="release")


def test_worker_gets_its_grace_period_after_a_wait_outside_the_prefix(incident):
    Path("lockdoctor.toml").write_text(
        '[[prefix]]\nprefix = "/pay/"\nkind = "lock"\nmax_hold = "10m"\ntreat = "release"\n'
        'treat_min_held = "10m"\n'
    )
    leak, worker = incident.lock("/stock/eu"), incident.lock("/pay/orders")
    incident.lock("/stock/eu", worker)

    def is_held_after_checks(count):
        for _ in range(count):
            incident.cluster.clock.advance(290)
            incident.run("check --treat")
        return b"/pay/orders/%x" % worker in incident.cluster.key_names

    assert is_held_after_checks(7)
    incident.cluster.revoke(leak)
    assert is_held_after_checks(3)
    assert not is_held_after_checks(1)


def test_job_that_outlasts_one_short_run_gives_a_leak_no_grace_period(incident):
    script = "revoke -p /pay/ --max-hold 10m --how release --yes"
    leak = incident.lock("/pay/orders")
    incident.run("check /pay/")
    incident.cluster.clock.advance(900)
    job = incident.lock("/stock/9")
    incident.lock("/stock/9", leak)
    incident.run(script)
    assert incident.status == 1
    incident.cluster.revoke(job)
    incident.unlock("/stock/9", leak)

    incident.run(script)

    assert (incident.status, incident.cluster.key_names) == (0, set())


def test_job_that_outlasts_a_first_scan_gives_a_leak_no_grace_period(incident):
    job, leak = incident.lock("/stock/9"), incident.lock("/pay/orders")
    incident.lock("/stock/9", leak)
    assert "/stock/9" in incident.run("scan /pay/")
    incident.cluster.revoke(job)
    incident.unlock("/stock/9", leak)

    assert "lockdoctor revoke /pay/orders" in incident.run("scan /pay/")


def test_revoke_by_name_keeps_a_session_that_uses_another_lock_now_and_then(incident):
    cluster, session = incident.cluster, incident.lock("/orders/17")
    cluster.at(cluster.now + 3, lambda: incident.lock("/stock/9", session))
    cluster.at(cluster.now + 5, lambda: incident.unlock("/stock/9", session))

    incident.run("revoke /orders/17", typed="/orders/17\n")

    assert (cluster.key_names, cluster.lease_ids) == (set(), {session})


def test_wait_outside_the_prefix_is_seen_although_the_history_is_older(incident):
    incident.run("check /pay/")
    incident.cluster.clock.advance(86_400)
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", incident.lock("/pay/orders"))

    assert "/stock/eu" in incident.run("scan /pay/")


def test_role_that_may_not_read_the_other_queue_still_gets_its_finding(incident):
    incident.lock("/stock/eu")
    worker = incident.lock("/stock/eu", incident.lock("/pay/orders"))
    incident.cluster.denied_prefixes.add(b"/stock/eu/%x" % worker)

    document = incident.json("scan /pay/")

    assert [finding["lock"] for finding in document["findings"]] == ["/pay/orders"]
    assert not document["run"]["partial"]


@pytest.mark.parametrize("prefixes", ["/", "/orders/ /stock/"])
def test_scan_of_a_session_that_always_holds_some_lock_ends_with_its_releases(incident, prefixes):
    cluster = incident.cluster
    session = incident.lock("/stock/0", incident.lock("/orders/0", cluster.session(60)))

    def move_on(directory, number):
        incident.lock(f"{directory}{number + 1}", session)
        incident.unlock(f"{directory}{number}", session)
        cluster.at(cluster.now + 1, lambda: move_on(directory, number + 1))

    cluster.at(cluster.now + 1.5, lambda: [move_on(name, 0) for name in ("/orders/", "/stock/")])
    incident.run(f"scan {prefixes}")

    assert (incident.status, incident.took_s < 5) == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 9))
def test_random_scene_gets_the_same_answers(seed):
    assert list(map(str, compare_seed(seed, Counter()))) == [], REPLAY.format(seed)
