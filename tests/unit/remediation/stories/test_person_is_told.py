"""
A person is told every risk that refuses a script.

Each scene is played twice, with whole commands. So this also covers what each caller reads from
etcd, which the tests of the rule tables take as given.
"""

import random
import tempfile
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from lockdoctor.core.write_policy import reasons
from tests.golden.decisions.commands import read_empty_history, spy_on_plans
from tests.golden.decisions.scenes import OVER, OWN_LIMIT, Clients
from tests.support.commands.incident import open_incident, unwrapped
from tests.support.fakes import cluster as fakes

SEEDS = range(100)
"""
More seeds find one known difference. A script's own short scan takes a hold of ten seconds for
stuck, and so counts an attempt on it. A person's follow-up does so once that hold is 30s old.
"""
WAITS = ("blocks", "tries", "tries", "times out", None)
BEFORE, DURING = -40.0, 1.5
"""When a client begins, counted from the start of the first command."""


class Scene(NamedTuple):
    """The target is over its limit. Its holder and another session may wait for each other."""

    target: str
    other_lock: str
    other_locks_at: float
    is_other_a_job: bool
    holder_wait: str | None
    other_wait: str | None
    waits_begin_at: float
    trouble: str | None
    is_compacted: bool
    is_scanned_first: bool
    flags: str


def draw_scene(seed):
    choose = random.Random(seed).choice  # noqa: S311
    target = choose(["/l/job"] * 5 + ["/l/leader"])
    other_locks_at = choose([BEFORE, DURING])
    is_scanned_first = choose([False, False, True])
    # --force by name does not sample, so a person's command would end before the waits begin.
    force = choose(["", "--force"]) if is_scanned_first else ""
    how = choose(["", "", "--how release", "--how revoke"])
    return Scene(
        target=target,
        other_lock=choose(["/l/mail", "/l/mail", "/m/mail"]),
        other_locks_at=other_locks_at,
        is_other_a_job=choose([False, True]),
        holder_wait=choose(WAITS),
        other_wait=choose(WAITS),
        waits_begin_at=choose([other_locks_at, DURING]) + 0.1,
        trouble=choose([None] * 5 + ["registration", "hidden holder", "hidden other", "proxy"]),
        is_compacted=choose([False, True]),
        is_scanned_first=is_scanned_first,
        flags=f"{choose([target, '-p /l/', '-p /l/'])} {how} {force}",
    )


def start_clients(cluster, scene):
    """Start a scene's clients, and return the target's key."""
    clients, starts_at = Clients(cluster), cluster.now - BEFORE
    holder, other = clients.session(), clients.session()
    clients.try_lock("/m/earlier", holder, 0)  # so that no proof allows a revoke
    clients.lock(scene.target, holder)
    cluster.at(starts_at + scene.other_locks_at, partial(clients.lock, scene.other_lock, other))
    for wait, name, session in (
        (scene.holder_wait, scene.other_lock, holder),
        (scene.other_wait, scene.target, other),
    ):
        actions = {
            "blocks": partial(clients.lock, name, session),
            "tries": partial(clients.repeat, 2, partial(clients.try_lock, name, session, 0.01)),
            "times out": partial(clients.repeat, 5.01, partial(clients.try_lock, name, session, 5)),
        }
        if wait:
            cluster.at(starts_at + scene.waits_begin_at, actions[wait])
    match scene.trouble:
        case "registration":
            clients.put("/services/web-1", "10.0.0.7:80", holder)
        case "hidden holder":
            cluster.unlisted_leases.add(holder)
        case "hidden other":
            cluster.unlisted_leases.add(other)
        case "proxy":
            cluster.is_grpc_proxy = cluster.has_login = True
    cluster.clock.advance(starts_at - cluster.now)
    if scene.is_compacted:
        clients.put("/other", "a later write")
        cluster.compact()
    return f"{scene.target}/{holder:016x}".encode()


def play(directory, capfd, scene, *, is_script):
    """Return the target's key, the plan and the screen. A person skips every question."""
    plans = []
    own_limit = OWN_LIMIT.format(scene.other_lock) if scene.is_other_a_job else ""
    with (
        open_incident(tempfile.mkdtemp(dir=directory), capfd) as incident,
        pytest.MonkeyPatch.context() as patch,
    ):
        Path("lockdoctor.toml").write_text(f'[[prefix]]\nprefix = "/l/"\n{OVER}{own_limit}')
        Path("history.sqlite3").write_bytes(read_empty_history())
        patch.setattr(fakes, "POLL_S", 0.25)
        key = start_clients(incident.cluster, scene)
        if scene.is_scanned_first:
            incident.run("scan /l/")
        spy_on_plans(patch, plans)
        line = f"revoke {scene.flags}"
        screen = incident.run(f"{line} --yes") if is_script else incident.run(line, "\n" * 3)
    return key, plans[0], unwrapped(screen)


def is_told(reason, target, screen):
    """Return whether the screen has the risk for which a script was refused this target."""
    match reason:
        case reasons.CycleNeedsHow() | reasons.InCycle() | reasons.CycleUnchecked():
            return bool(target.cycle) and ("cycle" in screen or "deadlock" in screen)
        case reasons.HolderIsWaiting():
            awaited = {*target.cycle, *(key.rpartition(b"/")[0] for key in target.waits)}
            is_known = target.approved_holds[0].queued_for or reason.behind in awaited
            return bool(is_known) and reason.behind.decode().rpartition("/")[2] in screen
        case reasons.LeaderNeedsHow():
            return "like a leader" in screen
        case reasons.OutsideKeys() | reasons.UnselectedKeys():
            # A cycle's table shows a waiting key as the lock that it waits for.
            lock = reason.first.rpartition(b"/")[0]
            return reason.first.decode() in screen or (lock in target.cycle and "WAITS" in screen)
        case reasons.KeysUnseen():
            return "this etcd user may not read" in screen
        case reasons.WaitsUnseen():
            return "grpc-proxy" in screen
        case reasons.NotFlagged():
            return reason.status in screen
    raise AssertionError(f"Say how a person is told of {reason!r}")


@pytest.mark.parametrize("seed", SEEDS)
def test_person_is_told_every_risk_that_refuses_a_script(tmp_path, capfd, seed):
    scene = draw_scene(seed)

    key, script_plan, _ = play(tmp_path, capfd, scene, is_script=True)
    _, plan, screen = play(tmp_path, capfd, scene, is_script=False)

    refusals = (refusal for refusal in script_plan.refused if refusal.key == key)
    risks = [reason for refusal in refusals for reason in refusal.reasons]
    for target in (*plan.targets, *plan.offered):
        if target.holds[0].key == key:
            assert [risk for risk in risks if not is_told(risk, target, screen)] == [], scene
