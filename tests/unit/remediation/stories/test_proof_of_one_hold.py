"""The default write revokes a lease only while etcd's history shows just the selected hold."""

import asyncio
from functools import partial

import pytest

from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.remediation import executor, prompt
from lockdoctor.scan.leases.lease_use_watch import MAX_WATCHED_BYTES
from tests.support.commands.incident import keys_of, unwrapped
from tests.support.commands.races import after_first_write

LOCK, OVER = "/shop/a", "--max-hold 1s"


def test_earlier_hold_is_no_proof_if_the_replay_ends_before_the_selected_one(incident):
    """A replay stops at the first event of the last revision, which may have more."""
    session = incident.cluster.session(15)
    incident.job("/shop/earlier", session)
    incident.lock(LOCK, session)
    replay = incident.cluster.replay_history

    async def replay_without_the_last_write(_):
        return {use for use in await replay() if not use[1].key.startswith(b"/shop/a/")}

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdCluster, "replay_history", replay_without_the_last_write)
        incident.run(f"revoke {LOCK} {OVER} --yes")

    assert (incident.cluster.key_names, incident.cluster.lease_ids) == (set(), {session})


MEANWHILE = {
    "nothing": (lambda *_: None, True),
    "another session's job": (
        lambda incident, _: incident.job("/shop/b", incident.cluster.grant(2)),
        True,
    ),
    "a job on the session": (lambda incident, session: incident.job("/shop/b", session), False),
    "a compaction": (lambda incident, _: (incident.lock("/b"), incident.cluster.compact()), False),
}


@pytest.mark.parametrize(("happens", "is_revoked"), MEANWHILE.values(), ids=MEANWHILE)
def test_saved_plan_checks_its_proof_again(incident, happens, is_revoked):
    session = incident.lock(LOCK)
    incident.run(f"revoke {LOCK} {OVER} --plan plan.json")
    happens(incident, session)

    incident.run("revoke --from-plan plan.json --yes")

    assert (session not in incident.cluster.lease_ids, incident.status == 0) == (is_revoked,) * 2


@pytest.mark.parametrize(("happens", "is_revoked"), MEANWHILE.values(), ids=MEANWHILE)
def test_slow_answer_checks_the_proof_again(incident, monkeypatch, happens, is_revoked):
    session, read = incident.lock(LOCK), prompt.read_answer
    monkeypatch.setattr(
        prompt, "read_answer", lambda *args: (happens(incident, session), read(*args))[1]
    )

    incident.run(f"revoke {LOCK}", f"{LOCK}\n")

    assert (session not in incident.cluster.lease_ids) is is_revoked


def test_saved_plan_with_how_needs_no_proof(incident):
    session = incident.lock(LOCK)
    incident.run(f"revoke {LOCK} {OVER} --how revoke --plan plan.json")
    incident.job("/shop/b", session)

    incident.run("revoke --from-plan plan.json --yes")

    assert incident.cluster.lease_ids == set()


PACED = f"revoke -p /shop/ {OVER} --yes --pause 30s"


@pytest.mark.parametrize(("happens", "is_revoked"), MEANWHILE.values(), ids=MEANWHILE)
@pytest.mark.parametrize("is_saved", [False, True])
def test_proof_is_checked_again_after_a_pause(incident, happens, is_revoked, is_saved):
    first, second = incident.lock("/shop/first"), incident.lock("/shop/second")
    if is_saved:
        incident.run(f"revoke -p /shop/ {OVER} --plan plan.json")

    with after_first_write(incident, 10, lambda: happens(incident, second)):
        screen = incident.run(
            "revoke --from-plan plan.json --yes --pause 30s" if is_saved else PACED
        )

    assert incident.cluster.lease_ids & {first, second} == (set() if is_revoked else {second})
    assert (f"/shop/second/{second:x}" in keys_of(incident)) is not is_revoked
    assert ("no longer proven" in unwrapped(screen)) is not is_revoked
    assert incident.status == (0 if is_revoked else 1)


def test_job_during_a_pause_spares_only_its_own_session_and_needs_no_replay(incident):
    _, used, _ = (incident.lock(f"/shop/{name}") for name in "abc")

    with after_first_write(incident, 10, lambda: incident.job("/other/job", used)):
        incident.run(PACED)

    assert (incident.cluster.lease_ids, incident.cluster.replays) == ({used}, 1)


@pytest.mark.parametrize(("written_mb", "is_proven"), [(19, True), (20, False), (100, False)])
def test_proof_is_lost_once_the_watch_has_reached_its_limit(incident, written_mb, is_proven):
    cluster, delivered = incident.cluster, []
    _, *later = (incident.lock(f"/shop/{name}") for name in "abc")
    write = partial(cluster.put, b"/data", bytes(MAX_WATCHED_BYTES // 20))

    async def watch(_, prefix, revision):
        async for event in cluster.watch(prefix, revision):
            delivered.append(event)
            yield event

    with (
        pytest.MonkeyPatch.context() as patch,
        after_first_write(incident, 10, lambda: [write() for _ in range(written_mb)]),
    ):
        patch.setattr(EtcdCluster, "watch", watch)
        incident.run(PACED)

    puts = [event for event in delivered if isinstance(event, KeyPut)]
    assert sum(put.key.value_size for put in puts) <= MAX_WATCHED_BYTES
    assert cluster.lease_ids == (set() if is_proven else set(later))


async def fail_to_watch():
    raise ClusterUnreachableError("etcd does not respond")


@pytest.mark.foresees_failures
@pytest.mark.parametrize("trouble", [fail_to_watch, asyncio.Future])
def test_watch_that_does_not_catch_up_is_no_proof(incident, trouble):
    _, *later = (incident.lock(f"/shop/{name}") for name in "abc")

    async def watch(_, prefix, revision):
        if not prefix:
            await trouble()
        async for event in incident.cluster.watch(prefix, revision):
            yield event

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdCluster, "watch", watch)
        incident.run(PACED)

    assert (incident.cluster.lease_ids, incident.status) == (set(later), 1)


def test_waiter_that_acquires_its_lock_while_the_watch_catches_up_is_spared(incident):
    incident.lock("/shop/a")
    holder, waiter = incident.lock("/shop/b"), incident.lock("/shop/b")
    (first,) = (key for key in keys_of(incident) if key.startswith("/shop/a/"))

    async def watch(_, prefix, revision):
        if not prefix:
            incident.unlock("/shop/b", holder)
            await incident.cluster.clock.sleep(0.1)
        async for event in incident.cluster.watch(prefix, revision):
            yield event

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdCluster, "watch", watch)
        keys = f"--lock-key {first} --lock-key /shop/b/{waiter:x}"
        incident.run(f"revoke {keys} --force --yes")

    assert (keys_of(incident), incident.status) == ({f"/shop/b/{waiter:x}"}, 1)


def test_job_just_before_the_first_write_loses_the_proof(incident, monkeypatch):
    session, reread = incident.lock(LOCK), executor.reread_target
    monkeypatch.setattr(
        executor,
        "reread_target",
        lambda *args: (incident.job("/shop/b", session), reread(*args))[1],
    )

    incident.run(f"revoke {LOCK} {OVER} --yes")

    assert (keys_of(incident), incident.status) == ({f"{LOCK}/{session:x}"}, 1)
