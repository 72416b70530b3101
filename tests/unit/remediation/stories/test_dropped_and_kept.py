"""What `scan` and `revoke` make of a Session that Go's collector has freed, or has kept."""

import re
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.core.evidence.coverage import CoverageGap, ProcessPart
from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import SessionCreator, SessionState
from lockdoctor.remediation.cautions import LOOKS_DROPPED
from lockdoctor.scan.leases.lease_use_watch import MAX_WATCHED_BYTES
from lockdoctor.scan.process_poll import ProcessPoll
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.fakes.host import FakeHost

DROPPED, KEPT = SessionState.DROPPED, SessionState.KEPT
PID, OTHER_PID = 409, 410
STATE = "Session dropped."
SESSIONS = f"revoke --sessions -p /l/ --pid {PID}"


@pytest.fixture
def host(monkeypatch):
    return FakeHost(monkeypatch)


def hold(incident, host, state, name="/l/job"):
    lease = incident.lock(name)
    host.keep_alive(PID, [lease], state)
    return lease


def open_sessions(incident, host, count, state=None, pid=PID):
    return host.keep_alive(pid, [incident.cluster.session(15) for _ in range(count)], state)


def compact(incident):
    incident.cluster.put(b"/other", b"a later write")
    incident.cluster.compact()


# A lock


@pytest.mark.parametrize("command", ["scan /l/", "show /l/job"])
@pytest.mark.parametrize("state", [DROPPED, KEPT, None])
def test_only_a_dropped_session_gets_a_line(incident, host, command, state):
    hold(incident, host, state)

    assert unwrapped(incident.run(f"{command} --local")).count(STATE) == (state is DROPPED)


def test_dropped_session_is_evidence_that_changes_no_verdict(incident, host):
    hold(incident, host, DROPPED, "/l/dropped")
    hold(incident, host, KEPT, "/l/kept")
    hold(incident, host, None, "/l/unknown")

    findings = incident.json("scan /l/ --local")["findings"]

    assert len({(it["verdict"], it["confidence"], it["severity"]) for it in findings}) == 1
    kinds = [[fact["kind"] for fact in finding["evidence"]] for finding in findings]
    assert [it.count("session-dropped") for it in kinds] == [1, 0, 0]


def test_leaders_registrations_and_waiters_are_never_called_dropped(incident, host):
    cluster = incident.cluster
    elected, registered, one_key = (cluster.session(15) for _ in range(3))
    cluster.put(b"/l/planner/%x" % elected, b"web-1", elected)
    cluster.put(b"/l/services/web-1", b"10.0.0.7:80", registered)
    cluster.put(b"/l/my-lock/job1", b"worker-1", one_key)
    hold(incident, host, KEPT)
    others = [incident.lock("/l/job"), incident.lock("/l/leader"), elected, registered, one_key]
    host.keep_alive(PID, others, DROPPED)

    assert "dropped" not in incident.run("scan /l/ --local --all --details")
    assert "dropped" not in incident.run("scan /l/ --local -o json")


@pytest.mark.parametrize(("other", "is_dropped"), [(DROPPED, True), (KEPT, False), (None, False)])
def test_lease_of_two_processes_is_dropped_only_if_both_dropped_it(
    incident, host, other, is_dropped
):
    host.keep_alive(OTHER_PID, [hold(incident, host, DROPPED)], other)

    assert (STATE in unwrapped(incident.run("scan /l/ --local"))) is is_dropped


@pytest.mark.parametrize("search", ["--local", f"--pid {PID}"])
@pytest.mark.parametrize("limit", ["", "--max-hold 3s"])
@pytest.mark.parametrize("lock_count", [1, 3])
def test_printed_step_ends_the_lease_after_a_compaction(incident, host, search, limit, lock_count):
    names = [f"/l/job/{number}" for number in range(lock_count)]
    for name in names:
        hold(incident, host, DROPPED, name)
    compact(incident)
    (step,) = revoke_steps(incident.run(f"scan /l/ {search} {limit}"))

    answers = [str(lock_count)] if limit and names[1:] else names
    screen = unwrapped(incident.run(step, "\n".join(answers) + "\n"))

    assert (incident.status, incident.cluster.lease_ids) == (0, set())
    assert (screen.count("Session dropped."), screen.count(LOOKS_DROPPED)) == (len(answers), 1)


def test_question_about_a_dropped_lock_has_at_most_six_lines(incident, host, monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")
    hold(incident, host, DROPPED)

    screen = incident.run("revoke /l/job --local --max-hold 3s", "\n")

    question = screen.partition("Press Enter")[0].rpartition("Revoke /l/job")[2]
    assert f"Holder: app{PID} (pid {PID})" in question
    assert f"Session dropped. {LOOKS_DROPPED}" in unwrapped(question)
    assert len(question.splitlines()) <= 6


def test_dropped_is_not_stored(incident, host):
    lease = hold(incident, host, DROPPED)
    compact(incident)
    incident.run("scan /l/ --local")

    screen = incident.run("scan /l/") + incident.run("revoke /l/job", "/l/job\n")

    assert (incident.cluster.lease_ids, "dropped" in screen) == ({lease}, False)


def test_dropped_lease_with_another_key_loses_only_the_lock(incident, host):
    incident.cluster.put(b"/services/web-1", b"10.0.0.7:80", hold(incident, host, DROPPED))

    incident.run("revoke /l/job --local", "/l/job\n")

    assert keys_of(incident) == {"/services/web-1"}


@pytest.mark.parametrize(
    ("scan", "target"),
    [("", "-p /l/"), ("scan /l/ --local", "-p /l/"), ("scan /l/ --local", "/l/job")],
)
@pytest.mark.parametrize("is_reused", [False, True])
def test_dropped_lease_that_takes_other_locks_loses_only_the_key(
    incident, host, scan, target, is_reused
):
    lease, other = hold(incident, host, DROPPED), incident.cluster.session(15)
    job = partial(incident.job, "/l/short", lease if is_reused else other)
    for second in range(2, 60, 2):
        incident.cluster.at(incident.cluster.now + second, job)
    if scan:
        incident.run(scan)

    incident.run(f"revoke {target} --local", "/l/job\n")

    assert (keys_of(incident), lease in incident.cluster.lease_ids) == (set(), is_reused)


def test_dropped_mutex_that_is_named_like_a_leader_still_asks_which_write(incident, host):
    hold(incident, host, DROPPED, "/l/leader")
    compact(incident)

    assert "you choose" in incident.run("revoke /l/leader --local --max-hold 3s", "\n")


def test_how_release_keeps_a_dropped_lease(incident, host):
    lease = hold(incident, host, DROPPED)

    incident.run("revoke /l/job --local --how release", "/l/job\n")

    assert (keys_of(incident), incident.cluster.lease_ids) == (set(), {lease})


@pytest.mark.parametrize(("limit", "is_freed"), [("", False), ("--max-hold 3s", True)])
@pytest.mark.parametrize("script", ["--yes", "--plan plan.json"])
def test_script_ignores_dropped(incident, host, script, limit, is_freed):
    lease = hold(incident, host, DROPPED)
    compact(incident)

    incident.run(f"revoke -p /l/ --local {limit} {script}")
    if "--plan" in script:
        incident.run("revoke --from-plan plan.json --yes")

    assert incident.cluster.lease_ids == {lease}
    assert (keys_of(incident) == {"/other"}) is is_freed


def test_plan_without_a_terminal_does_not_promise_the_same_write_with_yes(incident, host):
    hold(incident, host, DROPPED)

    screen = unwrapped(incident.run("revoke -p /l/ --local --max-hold 3s"))

    assert "Session dropped." in screen
    assert (LOOKS_DROPPED in screen, "--yes" in screen) == (True, False)


@pytest.mark.parametrize(("flags", "typed"), [("", "/l/job\n"), ("--yes", None)])
@pytest.mark.parametrize("state", [KEPT, None])
def test_kept_session_overrules_the_replay(incident, host, state, flags, typed):
    lease = hold(incident, host, state)
    (step,) = revoke_steps(incident.run("scan /l/ --local --max-hold 3s"))

    incident.run(f"{step} {flags}", typed)

    assert keys_of(incident) == set()
    assert incident.cluster.lease_ids == ({lease} if state is KEPT else set())


@pytest.mark.parametrize(("flags", "typed"), [("", "/l/job\n"), ("--yes", None)])
def test_kept_id_overrules_the_replay_only_at_a_prompt(incident, host, flags, typed):
    lease = hold(incident, host, SessionState.ID_KEPT)

    incident.run(f"revoke /l/job --local --max-hold 3s {flags}", typed)

    assert (keys_of(incident), incident.cluster.lease_ids) == (set(), {lease} if typed else set())


@pytest.mark.parametrize(("flags", "typed"), [("", "/l/job\n"), ("--yes", None)])
def test_session_of_a_process_that_never_collected_is_kept_only_at_a_prompt(
    incident, host, flags, typed
):
    lease = hold(incident, host, None)
    host.change(PID, has_never_collected=True)

    incident.run(f"revoke /l/job --local --max-hold 3s {flags}", typed)

    assert (keys_of(incident), incident.cluster.lease_ids) == (set(), {lease} if typed else set())


@pytest.mark.parametrize("command", ["scan /l/", "show /l/job", "scan /l/ /m/"])
@pytest.mark.parametrize("has_never_collected", [True, False])
def test_hold_without_a_fact_says_if_go_has_not_collected(
    incident, host, command, has_never_collected
):
    hold(incident, host, None)
    incident.lock("/m/other")
    host.change(PID, has_never_collected=has_never_collected)

    screen = unwrapped(incident.run(f"{command} --local"))

    assert screen.count("Go has not collected garbage") == has_never_collected
    assert "--source" in screen or not has_never_collected


def test_lock_that_is_dropped_while_its_lease_is_not_loses_only_the_key(incident, host):
    lease = hold(incident, host, SessionState.ID_KEPT)
    host.set_holder_state("/l/job", HolderState(fact=HolderFact.SESSION_DROPPED))

    screen = incident.run("revoke /l/job --local", "/l/job\n")

    assert (STATE in screen, keys_of(incident), incident.cluster.lease_ids) == (
        True,
        set(),
        {lease},
    )


# Time runs out


def run_out_of_time(host, pid=PID):
    host.change(pid, why_unread="reading it took too long", is_cut_short=True)


@pytest.mark.parametrize("state", [None, SessionState.ID_KEPT, SessionState.TOO_NEW])
def test_script_spares_the_sessions_of_a_process_for_which_time_ran_out(incident, host, state):
    pool = open_sessions(incident, host, 3, state)
    open_sessions(incident, host, 3, DROPPED)
    open_sessions(incident, host, 3, state, OTHER_PID)
    run_out_of_time(host)

    incident.run("revoke --sessions -p /l/ --local --force --yes")

    assert incident.cluster.lease_ids == pool


@pytest.mark.parametrize("is_failure", [True, False])
def test_script_spares_any_session_if_the_search_for_processes_failed(incident, host, is_failure):
    pool = {incident.cluster.session(15) for _ in range(3)}
    gap = CoverageGap(what=ProcessPart("app (pid 9)"), count=None, why="…", is_failure=is_failure)
    host.gaps = (gap,)

    incident.run("revoke --sessions -p /l/ --local --force --yes")

    assert incident.cluster.lease_ids == (pool if is_failure else set())


def test_script_deletes_only_the_key_if_time_ran_out(incident, host):
    lease = hold(incident, host, None)
    run_out_of_time(host)

    incident.run("revoke /l/job --local --max-hold 3s --yes")

    assert (keys_of(incident), incident.cluster.lease_ids) == (set(), {lease})


@pytest.mark.parametrize(
    ("is_cut_short", "first_line", "status"),
    [(True, "Incomplete: could not read the sessions", 3), (False, "1 Go process could not be", 0)],
)
def test_scan_says_first_that_a_process_was_not_read(
    incident, host, is_cut_short, first_line, status
):
    (lease,) = open_sessions(incident, host, 1)
    for second in range(1, 60):
        incident.cluster.at(incident.cluster.now + second, partial(incident.job, "/l/job", lease))
    open_sessions(incident, host, 8)
    host.change(PID, why_unread="some reason", is_cut_short=is_cut_short)

    screen = incident.run("scan /l/ --local")

    assert (first_line in screen.splitlines()[0], incident.status) == (True, status)
    (unseen,) = incident.json("scan /l/ --local")["unseen"]
    assert (f"pid {PID}" in unseen["what"], unseen["why"]) == (True, "some reason")


def test_plan_that_spares_a_kept_id_tells_a_script_to_do_the_same(incident, host):
    hold(incident, host, SessionState.ID_KEPT)

    assert "--how release --yes" in unwrapped(incident.run("revoke /l/job --local --max-hold 3s"))


# Keyless leases


@pytest.mark.parametrize("flags", ["", "--force"])
def test_one_question_for_each_process_covers_only_its_dropped_sessions(incident, host, flags):
    left = {
        *open_sessions(incident, host, 3, KEPT),
        *open_sessions(incident, host, 1, SessionState.ID_KEPT),
        *open_sessions(incident, host, 2, SessionState.TOO_NEW),
        *open_sessions(incident, host, 3),  # plain KeepAlive
    }
    open_sessions(incident, host, 55, DROPPED)
    open_sessions(incident, host, 5, DROPPED, OTHER_PID)

    screen = unwrapped(incident.run(f"{SESSIONS} --pid {OTHER_PID} {flags}", "55\n5\n"))

    assert (incident.cluster.lease_ids, screen.count("Press Enter")) == (left, 2)
    assert f"[1/2] Revoke the 55 sessions that app{PID} (pid {PID}) has dropped?" in screen
    assert re.findall(r"Left (\d+) lease", screen) == ["3", "1", "2", "3"]
    assert "1 lease that the program may still use by its ID" in screen
    assert "To end leaked ones, try again in two minutes, or restart it." in screen
    assert ("--force" in screen, "restart it, or set" in screen) == (False, False)


@pytest.mark.parametrize(
    ("state", "advice"),
    [
        (KEPT, "restart it, or set max_idle_session"),
        (SessionState.ID_KEPT, "try again in two minutes, or restart it"),
        (SessionState.TOO_NEW, "Scan again in two minutes"),
    ],
)
def test_plan_without_a_dropped_session_says_what_ends_the_others(incident, host, state, advice):
    leases = open_sessions(incident, host, 55, state)

    screen = unwrapped(incident.run(SESSIONS, "55\n"))

    assert (incident.cluster.lease_ids, advice in screen) == (leases, True)


def test_plain_keepalives_are_asked_about_if_their_process_has_dropped_no_session(incident, host):
    open_sessions(incident, host, 3)
    left = open_sessions(incident, host, 1, KEPT)
    left |= open_sessions(incident, host, 5, DROPPED, OTHER_PID)
    left.add(hold(incident, host, DROPPED))  # a lock for life

    incident.run(SESSIONS, "3\n")

    assert incident.cluster.lease_ids == left


@pytest.mark.parametrize("state", [KEPT, SessionState.ID_KEPT, SessionState.TOO_NEW, None])
def test_session_over_the_idle_limit_is_asked_about_beside_dropped_ones(incident, host, state):
    Path("lockdoctor.toml").write_text('max_idle_session = "3s"\n')
    open_sessions(incident, host, 3, DROPPED)
    open_sessions(incident, host, 2, state)

    incident.run(SESSIONS, "3\n2\n")

    assert incident.cluster.lease_ids == set()


@pytest.mark.parametrize("state", [SessionState.ID_KEPT, None])
def test_plan_suggests_no_script_that_would_end_a_session_that_it_leaves(incident, host, state):
    open_sessions(incident, host, 3)
    open_sessions(incident, host, 1, state)

    assert ("--yes" in incident.run(f"{SESSIONS} --force")) is (state is None)


@pytest.mark.parametrize("state", [*SessionState])
def test_forced_script_spares_only_a_session_that_may_have_survived(incident, host, state):
    leases = open_sessions(incident, host, 2, state)
    open_sessions(incident, host, 3, DROPPED)

    incident.run(f"{SESSIONS} --force --yes")

    assert incident.cluster.lease_ids == (leases if state in {KEPT, SessionState.UNREAD} else set())


@pytest.mark.parametrize(("flags", "typed"), [("", "3\n4\n"), ("--force --yes", None)])
def test_after_missed_writes_only_a_person_ends_the_dropped_sessions(incident, host, flags, typed):
    cluster, dropped = incident.cluster, open_sessions(incident, host, 3, DROPPED)
    unread = open_sessions(incident, host, 4, pid=OTHER_PID)
    cluster.at(cluster.now + 2, partial(cluster.put, b"/data", bytes(MAX_WATCHED_BYTES)))

    incident.run(f"{SESSIONS} --pid {OTHER_PID} {flags}", typed)

    assert cluster.lease_ids == unread | (set() if typed else dropped)


def test_sessions_with_different_verdicts_still_take_two_questions(incident, host):
    cluster = incident.cluster
    open_sessions(incident, host, 3)
    incident.lock("/l/job")

    def give_up():
        (lease,) = open_sessions(incident, host, 1)
        incident.lock("/l/job", lease)
        cluster.at(cluster.now + 1, partial(incident.unlock, "/l/job", lease))

    for second in range(1, 6):
        cluster.at(cluster.now + second, give_up)
        cluster.at(cluster.now + second, partial(open_sessions, incident, host, 1))

    assert incident.run(SESSIONS, "\n\n\n").count("Press Enter") == 2


def test_dropped_session_that_is_used_by_its_id_is_spared(incident, host):
    used, *_ = open_sessions(incident, host, 4, DROPPED)
    incident.cluster.at(incident.cluster.now + 2, partial(incident.job, "/m/job", used))

    incident.run(SESSIONS, "3\n")

    assert incident.cluster.lease_ids == {used}


def test_script_ignores_dropped_sessions(incident, host):
    dropped = open_sessions(incident, host, 55, DROPPED)

    incident.run(f"{SESSIONS} --yes")

    assert incident.cluster.lease_ids == dropped


def test_kept_session_over_the_idle_limit_is_selected(incident, host):
    Path("lockdoctor.toml").write_text('max_idle_session = "3s"\n')
    open_sessions(incident, host, 3, KEPT)

    incident.run(f"{SESSIONS} --yes")

    assert incident.cluster.lease_ids == set()


@pytest.mark.parametrize(
    ("flags", "is_revoked"), [("", True), ("--yes", False), ("--yes --force", True)]
)
def test_kept_session_can_be_named_but_force_is_not_suggested(incident, host, flags, is_revoked):
    (lease,) = open_sessions(incident, host, 1, KEPT)

    screen = incident.run(f"revoke {lease:x} --local {flags}", None if flags else f"{lease:x}\n")

    assert (not incident.cluster.lease_ids, "--force" in screen) == (is_revoked, False)


@pytest.mark.parametrize("state", [SessionState.TOO_NEW, None])
def test_growing_leak_blames_new_session_only_if_the_process_has_sessions(incident, host, state):
    open_sessions(incident, host, 20, state)
    for second in range(1, 60):
        open_more = partial(open_sessions, incident, host, 1, state)
        incident.cluster.at(incident.cluster.now + second, open_more)

    screen = unwrapped(incident.run("scan /l/ --local"))

    assert ("request handler" in screen, "NewSession" in screen) == (True, state is not None)


# A profile's guess


@pytest.mark.parametrize("state", [DROPPED, KEPT, None])
def test_kept_sessions_are_no_leak_although_their_creators_have_exited(
    incident, host, monkeypatch, state
):
    leases = {hold(incident, host, state), *open_sessions(incident, host, 4, state)}

    async def read_profile(_):
        return {lease: SessionCreator("app", lease, has_ended=True, frames=()) for lease in leases}

    monkeypatch.setattr(ProcessPoll, "finish", read_profile)

    findings = incident.json("scan /l/ --local")["findings"]

    guesses = [it for it in findings if "opener-ended" in {fact["kind"] for fact in it["evidence"]}]
    assert (len(findings), len(guesses)) == ((1, 0) if state is KEPT else (2, 2))
