"""Whole dialogs of `revoke --local` on a terminal, with the typed answers."""

from pathlib import Path

import pytest

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import Frame, LogLocation, SessionState
from tests.simulation.obedient.terminal import run_command
from tests.support.approval import Approval
from tests.support.commands.incident import open_incident
from tests.support.fakes.host import FakeHost

DROPPED, KEPT = SessionState.DROPPED, SessionState.KEPT
MIXER, INTAKE = 451, 376
BY_PREFIX = "revoke -p /plant/ --local"
STACK = Frame("main.send", "probe.go:45"), Frame("plant/ovens.(*Oven).preheat", "ovens.go:57")
STATES = {
    "/plant/bins/4": HolderState(fact=HolderFact.WAITS_FOR_LOCK, stack=STACK[1:]),
    "/plant/bins/8": HolderState(fact=HolderFact.MUTEX_DROPPED),
    "/plant/ovens/2": HolderState(fact=HolderFact.WAITING, waited_s=840.0, stack=STACK),
    "/plant/ovens/3": HolderState(fact=HolderFact.RAN, stack=STACK),
}


def start_plant(incident, host):
    """Start a deadlock, two leaks, two jobs on a leader's session, two jobs, and idle sessions."""
    cluster = incident.cluster
    mixer, intake = incident.lock("/plant/bins/4"), incident.lock("/plant/orders/9")
    incident.lock("/plant/orders/9", mixer), incident.lock("/plant/bins/4", intake)
    cluster.put(b"/members/mixer-3", b"up", mixer)
    leader = incident.lock("/plant/bins/8", incident.lock("/plant/bins/12"))
    cluster.put(b"/plant/planner/%x" % leader, b"mixer-3", leader)
    leaks = [incident.lock(f"/plant/orders/{number}") for number in (7, 8)]
    jobs = [incident.lock(f"/plant/ovens/{number}") for number in (2, 3)]
    incident.lock("/plant/orders/7")
    cluster.put(b"/plant/config", b"a=b")
    host.keep_alive(MIXER, [mixer, leader], KEPT)
    host.keep_alive(INTAKE, [intake, *jobs, *(cluster.session(15) for _ in range(4))], KEPT)
    host.keep_alive(INTAKE, [*leaks, *(cluster.session(15) for _ in range(19))], DROPPED)
    host.keep_alive(INTAKE, [cluster.session(15) for _ in range(3)])
    for pid, name in ((MIXER, "mixer-3"), (INTAKE, "intake-1")):
        host.add_log(pid, LogLocation((f"/var/log/plant/{name}.log",)))
    for name, state in STATES.items():
        host.set_holder_state(name, state)
    incident.run("scan /plant/ --window 35s")


DIALOGS = {
    "eight_locks": (BY_PREFIX, 100, "deadlock,orders/7,,orders/8,,,"),
    "eight_locks_skipped_80": (BY_PREFIX, 80, ",,,,,,,"),
    "eight_locks_dry_run": (f"{BY_PREFIX} --dry-run", 100, ""),
    "deadlock_by_name_50": ("revoke /plant/bins/4 --local", 50, ""),
    "deadlock_without_local": ("revoke /plant/orders/9 --how revoke", 100, "/plant/orders/9"),
    "sessions": (f"revoke -p /plant/ --sessions --pid {INTAKE}", 100, "19"),
}
"""Each dialog's command, the terminal's width, and the answers."""


@pytest.mark.parametrize("name", DIALOGS)
def test_dialog_matches_its_golden_file(name, tmp_path, capfd, pytestconfig):
    command, columns, typed = DIALOGS[name]
    answers = iter(typed.split(","))
    with open_incident(tmp_path, capfd) as incident, pytest.MonkeyPatch.context() as patch:
        start_plant(incident, FakeHost(patch))
        patch.setenv("COLUMNS", str(columns))
        patch.setenv("TERM", "dumb")
        output = run_command([*command.split(), "--quiet"], lambda _: next(answers))

    screen = f"$ lockdoctor {command}\n{output.text}--- exit status {output.status}\n"
    Approval(Path(__file__).parent, pytestconfig).require({name: screen})
