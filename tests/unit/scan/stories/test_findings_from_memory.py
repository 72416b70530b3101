"""The findings that only a Go process's memory supports, and who does not get them."""

from functools import partial
from pathlib import Path

import pytest

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import Frame, SessionState
from tests.support.commands.incident import keys_of, revoke_steps
from tests.support.fakes.host import FakeHost

PID, OTHER_PID = 409, 410
LONG_TTL_S = 600
STACK = (Frame("main.send", "probe.go:45", "/home/ci/src"), Frame("main.preheat", "ovens.go:57"))
MUTEX_DROPPED = HolderState(fact=HolderFact.MUTEX_DROPPED)
HUNG = HolderState(fact=HolderFact.WAITING, waited_s=60.0, stack=STACK)
AT_ONCE = "scan /l/ --local --window 0"
ACCEPT = '[[accept]]\nverdict = "{}"\nuntil = "2999-01-01"\nreason = "known"\n'


@pytest.fixture
def host(monkeypatch):
    return FakeHost(monkeypatch)


def hold(incident, host, state, name="/l/job", ttl_s=15):
    """Hold a lock with a HolderState, or with a SessionState."""
    lease = incident.lock(name, incident.cluster.session(ttl_s))
    if isinstance(state, HolderState):
        host.set_holder_state(name, state)
        state = SessionState.KEPT
    host.keep_alive(PID, [lease], state)
    return lease


def open_sessions(incident, host, count, state=SessionState.DROPPED, pid=PID):
    return host.keep_alive(pid, [incident.cluster.session(15) for _ in range(count)], state)


def list_verdicts(incident, command):
    return [finding["verdict"] for finding in incident.json(command)["findings"]]


# Sessions


@pytest.mark.parametrize("window", ["", "--window 0"])
@pytest.mark.parametrize("state", SessionState)
@pytest.mark.parametrize("count", [2, 3])
def test_three_dropped_sessions_are_a_leak(incident, host, count, state, window):
    open_sessions(incident, host, count, state)

    verdicts = list_verdicts(incident, f"scan /l/ --local {window}")

    is_leak = count == 3 and state is SessionState.DROPPED
    assert (verdicts, incident.status) == ((["leaked-session"], 1) if is_leak else ([], 0))


def test_sessions_of_two_processes_are_not_added_up(incident, host):
    open_sessions(incident, host, 2)
    open_sessions(incident, host, 2, pid=OTHER_PID)

    assert list_verdicts(incident, "scan /l/ --local") == []


def test_session_that_the_scan_sees_in_use_does_not_count(incident, host):
    used, *_ = open_sessions(incident, host, 3)
    incident.cluster.at(incident.cluster.now + 2, partial(incident.job, "/l/job", used))

    assert list_verdicts(incident, "scan /l/ --local") == []


def test_leak_lists_only_the_dropped_sessions(incident, host):
    dropped = open_sessions(incident, host, 32)
    open_sessions(incident, host, 4, SessionState.ID_KEPT)

    (leak,) = incident.json("scan /l/ --local")["findings"]

    assert {int(lease, 16) for lease in leak["leases"]} == dropped
    (fact,) = (fact for fact in leak["evidence"] if fact["kind"] == "session-dropped")
    assert (fact["pid"], fact["sessions"]) == (PID, 32)


@pytest.mark.parametrize(
    ("state", "confidence"), [(SessionState.DROPPED, "likely"), (SessionState.KEPT, "possible")]
)
def test_pile_up_stays_one_finding(incident, host, state, confidence):
    open_sessions(incident, host, 200, state)

    (leak,) = incident.json("scan /l/ --local")["findings"]

    assert (leak["verdict"], leak["confidence"]) == ("session-pile-up", confidence)


# Locks


@pytest.mark.parametrize(("window", "ttl_s"), [("--window 0", 15), ("", LONG_TTL_S)])
@pytest.mark.parametrize(
    ("state", "is_finding"),
    [
        (SessionState.DROPPED, True),
        (MUTEX_DROPPED, True),
        (HUNG, True),
        (SessionState.ID_KEPT, False),
        (HolderState(fact=HolderFact.WAITING, waited_s=59.0), False),
        (HolderState(fact=HolderFact.WAITING, waited_s=900.0, may_have_busy_children=True), False),
        (HolderState(fact=HolderFact.RAN), False),
        (HolderState(fact=HolderFact.WAITS_FOR_LOCK), False),
        (HolderState(stack=STACK), False),
    ],
)
def test_probable_leak_or_possible_hang_needs_no_keepalive(
    incident, host, state, is_finding, window, ttl_s
):
    hold(incident, host, state, ttl_s=ttl_s)

    verdicts = list_verdicts(incident, f"scan /l/ --local {window}")

    assert (verdicts, incident.status) == ((["suspected-leak"], 1) if is_finding else ([], 3))


@pytest.mark.parametrize("window", ["", "--window 0"])
def test_fact_is_evidence_with_only_names_lines_and_times(incident, host, window):
    hold(incident, host, HUNG)

    (finding,) = incident.json(f"scan /l/ --local {window}")["findings"]

    (fact,) = (fact for fact in finding["evidence"] if fact["kind"] == "holder-activity")
    stack = "main.send (probe.go:45) < main.preheat (ovens.go:57)"
    assert (fact["fact"], fact["waited_s"], fact["stack"]) == ("waiting", 60, stack)


@pytest.mark.parametrize(
    ("name", "config", "flags"),
    [
        ("/l/job", "", "--max-hold 1h"),
        ("/l/job", '[[lock]]\nname = "/l/job"\nmax_hold = "1h"\n', ""),
        ("/l/job", '[[lock]]\nname = "/l/job"\nkind = "lock"\n', ""),
        ("/l/job", '[[lock]]\nname = "/l/job"\nkind = "election"\n', ""),
        ("/l/leader", "", ""),
    ],
)
def test_declared_lock_or_leader_stays_unknown(incident, host, name, config, flags):
    Path("lockdoctor.toml").write_text(config)
    hold(incident, host, HUNG, name)

    (lock,) = incident.json(f"{AT_ONCE} {flags}")["locks"]

    assert lock["verdict"] == "undetermined"


def test_blocked_queue_stays_one_finding(incident, host):
    hold(incident, host, MUTEX_DROPPED, ttl_s=3600)
    incident.lock("/l/job")

    assert list_verdicts(incident, "scan /l/ --local") == list_verdicts(incident, "scan /l/")


def test_printed_step_asks_about_an_unknown_lock_and_frees_it(incident, host):
    hold(incident, host, MUTEX_DROPPED, ttl_s=LONG_TTL_S)
    (step,) = revoke_steps(incident.run("scan /l/ --local"))

    incident.run(step, "\n")
    assert len(keys_of(incident)) == 1

    incident.run(step, "/l/job\n")
    assert keys_of(incident) == set()


@pytest.mark.parametrize(("state", "is_freed"), [(HUNG, True), (SessionState.KEPT, False)])
def test_prefix_asks_about_an_unknown_lock_only_with_a_fact(incident, host, state, is_freed):
    hold(incident, host, state)

    incident.run("revoke -p /l/ --local --window 0", "/l/job\n")

    assert (not keys_of(incident)) is is_freed


# Both


@pytest.fixture
def leaks(incident, host):
    """A dropped lock, a hung one and dropped sessions, of which etcd alone shows none."""
    hold(incident, host, SessionState.DROPPED, "/l/dropped", LONG_TTL_S)
    hold(incident, host, HUNG, "/l/hung", LONG_TTL_S)
    open_sessions(incident, host, 5)


@pytest.mark.usefixtures("leaks")
def test_findings_can_be_accepted(incident):
    accepts = ACCEPT.format("leaked-session"), ACCEPT.format("suspected-leak") + 'prefix = "/l/"\n'
    Path("lockdoctor.toml").write_text("".join(accepts))

    report = incident.json(AT_ONCE)

    assert (report["findings"], len(report["accepted"]), incident.status) == ([], 3, 0)


@pytest.mark.usefixtures("leaks")
@pytest.mark.parametrize(
    "flags",
    [
        "-p /l/",
        "-p /l/ --force",
        "-p /l/ --verdict suspected-leak",
        "-p /l/ --verdict suspect --verdict blocking --how release",
        "/l/hung",
        "/l/dropped --verdict suspect",
        "-p /l/ --sessions",
    ],
)
@pytest.mark.parametrize("script", ["--yes", "--plan plan.json"])
def test_script_neither_deletes_nor_sees_them(incident, flags, script):
    before = keys_of(incident), set(incident.cluster.lease_ids)

    plan = incident.run(f"revoke {flags} --pid {PID} {script} --window 12s --format json")
    if "--plan" in script:
        incident.run("revoke --from-plan plan.json --yes")

    assert (keys_of(incident), incident.cluster.lease_ids) == before
    assert ("suspected-leak" in plan, "leaked-session" in plan) == (False, False)


@pytest.mark.usefixtures("leaks")
def test_verdict_flag_does_not_select_them_on_a_terminal_either(incident):
    incident.run("revoke -p /l/ --local --verdict suspect", "2\n")

    assert len(keys_of(incident)) == 2


@pytest.mark.usefixtures("leaks")
def test_later_runs_know_nothing_of_them(incident):
    assert len(list_verdicts(incident, AT_ONCE)) == 3

    later = incident.json("scan /l/ --window 0")
    assert (later["findings"], later["gone"]) == ([], [])
    incident.run("check /l/")
    assert incident.status == 0

    assert len(list_verdicts(incident, AT_ONCE)) == 3
    for lease in list(incident.cluster.lease_ids):
        incident.cluster.revoke(lease)
    assert incident.json("scan /l/ --window 0")["gone"] == []


def test_new_finding_replaces_the_one_that_ended(incident, host):
    first = incident.lock("/l/job")
    assert list_verdicts(incident, "scan /l/") == ["suspected-leak"]
    incident.cluster.revoke(first)
    hold(incident, host, SessionState.DROPPED)

    report = incident.json(AT_ONCE)

    assert (len(report["findings"]), report["gone"]) == (1, [])
