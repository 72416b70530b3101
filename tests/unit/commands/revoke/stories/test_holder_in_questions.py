"""What `revoke` says about a lock's holder: its process, its log, and what it is doing."""

import json
import socket
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState, StartedGroup
from lockdoctor.core.evidence.process_data import Frame, LogLocation, SeenReplies
from lockdoctor.output.messages.holder_facts import describe_holder_state
from tests.support.commands.incident import unwrapped
from tests.support.fakes.host import FakeHost

PID, LOG = 7, "/var/log/packer.log"
STACK = Frame("main.send", "probe.go:45"), Frame("main.preheat", "ovens.go:57")
HUNG = HolderState(fact=HolderFact.WAITING, waited_s=840.0, stack=STACK)


@pytest.fixture
def host(monkeypatch):
    return FakeHost(monkeypatch)


def start_holder(incident, host):
    lease = incident.lock("/l/a")
    host.keep_alive(PID, [lease])
    host.add_log(PID, LogLocation((LOG,)))
    return lease


def start_python_holder(incident, host):
    lease = start_holder(incident, host)
    host.change(PID, program="python3", is_go=False, leases=frozenset())
    return lease


@pytest.mark.parametrize("command", ["revoke /l/a", "revoke -p /l/", "revoke -p /l/ --dry-run"])
def test_fact_and_stack_appear_once_with_their_caution(incident, host, command):
    start_holder(incident, host)
    host.set_holder_state("/l/a", HUNG)

    screen = unwrapped(incident.run(f"{command} --local", "\n"))

    assert screen.count(describe_holder_state(HUNG)) == screen.count("slow job") == 1
    assert "long job" not in screen


@pytest.mark.parametrize("command", ["scan /l/", "show /l/a", "revoke /l/a"])
def test_each_command_words_the_fact_and_stack_alike_without_source(incident, host, command):
    start_holder(incident, host)
    incident.lock("/l/b")
    host.set_holder_state("/l/a", HUNG)

    screen = unwrapped(incident.run(f"{command} --local", "\n"))

    assert screen.count("Waiting 14m+ in send (probe.go:45) < preheat (ovens.go:57)") == 1


@pytest.mark.parametrize("command", ["scan /l/", "show /l/a", "revoke /l/a"])
def test_each_command_shows_the_line_of_a_blocked_producer(incident, host, command, monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")
    start_holder(incident, host)
    incident.lock("/l/b")
    producer = StartedGroup(1, "to send on a channel", (Frame("main.bake.func1", "ovens.go:55"),))
    host.set_holder_state("/l/a", replace(HUNG, wait="for a WaitGroup", started=(producer,)))

    screen = incident.run(f"{command} --local", "\n")

    line = "It started 1 goroutine that waits to send on a channel in bake (ovens.go:55)."
    assert line in [text.strip()[: len(line)] for text in screen.splitlines()]
    assert len(screen.partition("Revoke /l/a")[2].partition("Press Enter")[0].splitlines()) <= 7


@pytest.mark.parametrize(
    ("state", "is_there"),
    [
        (HUNG, True),
        (replace(HUNG, fact=HolderFact.RAN), True),
        (HolderState(fact=HolderFact.MUTEX_DROPPED), False),
        (None, False),
    ],
)
def test_result_says_that_a_freed_holders_goroutine_is_still_there(incident, host, state, is_there):
    start_holder(incident, host)
    host.set_holder_state("/l/a", state)

    skipped, freed = (incident.run("revoke /l/a --local", typed) for typed in ("\n", "/l/a\n"))

    assert ("still there" in skipped, unwrapped(freed).count("still there")) == (False, is_there)


def test_saved_plan_has_neither_the_fact_nor_the_stack(incident, host):
    start_holder(incident, host)
    targets = []
    for state in (None, HUNG):
        host.set_holder_state("/l/a", state)
        incident.run("revoke -p /l/ --local --max-hold 1s --no-history --plan plan.json")
        (target,) = json.loads(Path("plan.json").read_text())["targets"]
        targets.append(target | {"held_at_least_s": None, "evidence": len(target["evidence"])})

    assert targets[0] == targets[1]


@pytest.mark.parametrize("is_same_host", [True, False])
def test_holder_that_only_the_scan_identified_gets_its_log(
    incident, host, monkeypatch, is_same_host
):
    lease = start_python_holder(incident, host)
    host.change(PID, replies=SeenReplies(new=frozenset({lease})))
    incident.run("scan /l/ --local")
    host.change(PID, replies=SeenReplies())

    # The incident has patched the name too, so this patch must be undone before that one.
    with monkeypatch.context() as patch:
        if not is_same_host:  # where another process can have the same name and PID
            patch.setattr(socket, "gethostname", lambda: "another-host")
        screen = incident.run("revoke -p /l/ --local", "\n")

    assert f"Holder: python3 (pid {PID})" in screen
    assert (f"Log: {LOG}" in screen) is is_same_host


@pytest.mark.parametrize("has_id", [True, False])
def test_candidate_gets_its_log_and_is_not_called_the_holder(incident, host, has_id):
    lease = start_python_holder(incident, host)
    host.change(PID, int_leases=frozenset({lease} if has_id else ()))

    screen = incident.run("revoke -p /l/ --local", "\n")

    expected = f"Holder: perhaps python3 (pid {PID}), which may only be waiting\nLog: {LOG}\n"
    assert (expected in screen, "python3" in screen) == (has_id, has_id)
