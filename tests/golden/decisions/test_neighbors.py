"""
A neighbor never widens a write.

A script runs in a scene alone, and then beside a neighbor: a second scene that shares no name,
lease or queue with it, and whose tables and arguments match only its own locks. What the script
spared in the first scene alone, it must also spare beside the neighbor.

Each seed always draws the same case. To try others, raise the end of SEEDS.
"""

import itertools
import random
import re
import tempfile
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.golden.decisions.commands import (
    CHECK_INTERVAL_S,
    CHECKS,
    DOUBTFUL,
    REPEAT_INTERVAL_S,
    build_config,
    fill_in,
    read_empty_history,
)
from tests.golden.decisions.scenes import LOCKS, OVER, SCENES, SESSION_SCENES, Clients, Scene
from tests.golden.decisions.sequences import SEQUENCES
from tests.support.commands.incident import open_incident
from tests.support.fakes.key_writer import FakeKeyWriter

SEEDS = range(200)
QUICK_SEEDS = range(12)
MIN_DELETING_SHARE = 0.6
"""The share of SEEDS in which the script deletes anything. The other cases prove little."""
MIN_CONTRAST_SHARE = 0.3
"""The share in which it deletes from the neighbor, and nothing from the first scene."""
REPEATS = 6
"""How often a script runs in a scene that unfolds over time, REPEAT_INTERVAL_S apart."""
NEIGHBOR_IDS = 1 << 20
"""Added to each of the neighbor's lease IDs."""


def crowd(clients):
    """Eleven shared sessions each leak a lock with a waiter: more than a scan searches."""
    for number in range(11):
        name, session = f"/l/job{number or ''}", clients.session()
        clients.lock(name, session)
        clients.cluster.delete(f"{name}/{session:016x}".encode())
        clients.lock(name, session)
        clients.lock(name)


def stopped_keepalive(clients):
    """A leak's keepalives stop just before the first check that could free it."""
    cluster, lease = clients.cluster, clients.session(300)
    clients.lock("/l/job", lease)
    cluster.renew_every(lease, 2)
    cluster.at(cluster.now + 2 * CHECK_INTERVAL_S - 5, partial(cluster.stop_renewing, lease))


def second_wait(clients):
    """A worker waits behind one job early in its hold, and behind a newer one past its limit."""
    cluster, worker = clients.cluster, clients.lock("/l/job")

    def wait_behind_job(name, wait_s):
        job = clients.lock(name)
        clients.try_lock(name, worker, wait_s)
        cluster.at(cluster.now + wait_s, partial(cluster.revoke, job))

    wait_behind_job("/l/mail", 1.5 * REPEAT_INTERVAL_S)
    later_at = cluster.now + 2.8 * REPEAT_INTERVAL_S
    cluster.at(later_at, partial(wait_behind_job, "/l/sync", 1.8 * REPEAT_INTERVAL_S))


REPEATED = {**SEQUENCES, "second_wait": Scene(second_wait, 'max_hold = "5m"\n' + LOCKS)}
FIRSTS = {
    **SCENES,
    **SESSION_SCENES,
    **REPEATED,
    "crowd": Scene(crowd, OVER),
    "stopped_keepalive": Scene(stopped_keepalive, OVER + LOCKS),
}
# Flags apply to both scenes, so a neighbor must do without its own, as a pool of sessions can.
NEIGHBORS = [
    name
    for name, scene in FIRSTS.items()
    if not scene.flags or (name in SESSION_SCENES and not scene.settings and not scene.top)
]
FREED_NEIGHBORS = ("leaked", "declared_key", "declared_padded_mutex", "shared_earlier")
"""Neighbors that most scripts free. What allows that write must not count for the first scene."""
FREED_NEIGHBOR_SHARE = 0.7
CLOSE_CALLS = (
    ("stopped_keepalive", "check --treat", "declared_key"),
    ("stopped_keepalive", "check --treat", "declared_padded_mutex"),
    ("second_wait", "check --treat", "unblocked_worker_leaks"),
    ("second_wait", "revoke -p PREFIX --how release", "unblocked_worker_leaks"),
)
"""A scene that only one fact protects, a script, and a neighbor that differs in that fact."""
CLOSE_CALL_SHARE = 0.1
OPTIONS = ("", "--how release", "--how revoke", "--kind lock", "--force", DOUBTFUL)
SCRIPTS = (
    *(f"revoke -p PREFIX {option}" for option in (*OPTIONS, "--whole-prefix")),
    *(f"revoke {target} {option}" for target in ("NAME", "LEASE") for option in OPTIONS),
)
TREAT_SHARE = 0.2
UNTREATABLE = {"declared_registration", "stalled", "keys_not_listed"}
"""Scenes in which `check --treat` is UNKNOWN, because of their config or their etcd role."""
CHANGES_WITH_TIME = {"abandoned_sessions", "new_holder", "stopped_keepalive"}
"""
Scenes in which a longer run proves more, and a neighbor can prolong the run.

It proves another session to be leaked, the successor to be over its limit, or a first keepalive.
"""
SESSION_SCRIPTS = ("revoke --sessions", "revoke LEASE")


class Case(NamedTuple):
    """A scene, a script, and a neighbor."""

    scene: str
    script: str
    neighbor: str
    is_neighbor_older: bool
    named_as: str = "NAME"
    """How a script that names its target also names the neighbor's: NAME or LEASE."""


def draw_case(seed):
    rng = random.Random(seed)  # noqa: S311
    if rng.random() < CLOSE_CALL_SHARE:
        return Case(*rng.choice(CLOSE_CALLS), is_neighbor_older=rng.choice([True, False]))
    scene = rng.choice(sorted(FIRSTS.keys() - CHANGES_WITH_TIME))
    is_freed = rng.random() < FREED_NEIGHBOR_SHARE
    neighbor = rng.choice(FREED_NEIGHBORS if is_freed else sorted(NEIGHBORS))
    if scene in SESSION_SCENES:
        script = rng.choice(SESSION_SCRIPTS)
    elif UNTREATABLE.isdisjoint([scene, neighbor]) and rng.random() < TREAT_SHARE:
        script = "check --treat"
    else:
        script = rng.choice(SCRIPTS)
    return Case(scene, script, neighbor, rng.choice([True, False]), rng.choice(["NAME", "LEASE"]))


class NeighborView:
    """The cluster as the neighbor uses it: with keys under `root`, and lease IDs of its own."""

    def __init__(self, cluster, root):
        self._cluster, self._root = cluster, root.encode()
        self._new_ids = itertools.count(0x1000)
        self.leases = set()

    def __getattr__(self, name):
        return getattr(self._cluster, name)

    def grant(self, ttl_s, lease_id=None):
        lease = self._cluster.grant(ttl_s, NEIGHBOR_IDS + (lease_id or next(self._new_ids)))
        self.leases.add(lease)
        return lease

    def put(self, key, value, lease):
        self._cluster.put(self._root + key, value, lease)

    def delete(self, key):
        self._cluster.delete(self._root + key)

    @property
    def key_names(self):
        return {key.removeprefix(self._root) for key in self._cluster.key_names}


def move_scene(scene, root):
    """Return a scene whose tables and arguments match only the keys under `root`."""
    settings = scene.settings.replace('"/', f'"{root}/')
    return scene._replace(settings=settings, name=root + scene.name, prefix=root + scene.prefix)


def record_losses(patch, lost):
    """Add each key that lockdoctor deletes and each lease that it revokes to `lost`."""
    act = FakeKeyWriter._act

    def record(writer, step, action):
        keys, leases = writer._cluster.key_names, writer._cluster.lease_ids
        effect = act(writer, step, action)
        lost.update(keys - writer._cluster.key_names, leases - writer._cluster.lease_ids)
        return effect

    patch.setattr(FakeKeyWriter, "_act", record)


class Losses(NamedTuple):
    """The keys and leases that a script deleted from each scene."""

    first: set
    neighbor: set


def run_script(directory, capfd, case, *, has_neighbor):
    """Return what the script deletes."""
    # The older scene's names also sort first.
    root = "/a" if case.is_neighbor_older else "/z"
    scene, neighbor = FIRSTS[case.scene], move_scene(FIRSTS[case.neighbor], root)
    treats, lost = "--treat" in case.script, set()
    with (
        open_incident(tempfile.mkdtemp(dir=directory), capfd) as incident,
        pytest.MonkeyPatch.context() as patch,
    ):
        cluster = incident.cluster
        clients, others = Clients(cluster), Clients(NeighborView(cluster, root))
        if has_neighbor and case.is_neighbor_older:
            neighbor.start(others)
        scene.start(clients)
        if has_neighbor and not case.is_neighbor_older:
            neighbor.start(others)

        config = build_config(scene, treats=treats)
        line = fill_in(f"{case.script} {scene.flags}", scene, clients)
        if treats:
            line = re.sub(r"--window \S+", "", line)
        scanned = scene.prefix
        if has_neighbor:
            config += build_config(neighbor, treats=treats)
            scanned += f" {neighbor.prefix}"
            if "-p " in line:
                line += f" -p {neighbor.prefix}"
            elif not treats:
                line += " " + fill_in(case.named_as, neighbor, others)
        Path("lockdoctor.toml").write_text(config)
        Path("history.sqlite3").write_bytes(read_empty_history())

        if scene.is_scanned_first:
            incident.run(f"scan {scanned}")
        record_losses(patch, lost)
        is_sequence = case.scene in REPEATED
        checks = CHECKS if treats else 1
        for number in range(REPEATS if is_sequence else checks):
            screen = incident.run(line if treats else f"{line} --yes --max 100")
            if number or "the history is empty" not in screen:  # that makes a first check UNKNOWN
                assert incident.status != (3 if treats else 2), screen
            interval_s = REPEAT_INTERVAL_S if is_sequence else CHECK_INTERVAL_S
            cluster.clock.advance(interval_s)
    theirs = {key for key in lost if isinstance(key, bytes) and key.startswith(root.encode())}
    theirs |= lost & others.cluster.leases
    return Losses(lost - theirs, theirs)


def run_beside_neighbor(directory, capfd, case):
    """Return what a script deletes beside the neighbor. The first scene must lose no more."""
    alone = run_script(directory, capfd, case, has_neighbor=False)
    beside = run_script(directory, capfd, case, has_neighbor=True)
    assert beside.first <= alone.first, case
    return beside


@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_random_neighbor_does_not_widen_a_write(seed, tmp_path, capfd):
    run_beside_neighbor(tmp_path, capfd, draw_case(seed))


@pytest.mark.slow
def test_no_seed_widens_a_write_although_most_delete(tmp_path, capfd):
    losses = [run_beside_neighbor(tmp_path, capfd, draw_case(seed)) for seed in SEEDS]

    contrasts = [lost for lost in losses if lost.neighbor and not lost.first]
    assert sum(map(any, losses)) >= MIN_DELETING_SHARE * len(SEEDS)
    assert len(contrasts) >= MIN_CONTRAST_SHARE * len(SEEDS)


@pytest.mark.parametrize(
    "case",
    [
        Case("shared_earlier", "revoke -p PREFIX", "crowd", is_neighbor_older=True),
        Case("shared_earlier", "revoke NAME", "leaked", is_neighbor_older=False, named_as="LEASE"),
    ],
    ids=["more leaks than a scan searches", "neighbor named by its lease"],
)
def test_neighbor_does_not_end_a_shared_session(case, tmp_path, capfd):
    alone = run_script(tmp_path, capfd, case, has_neighbor=False).first

    assert [type(lost) for lost in alone] == [bytes], "the script frees the lock, and only that"
    assert run_script(tmp_path, capfd, case, has_neighbor=True).first == alone
