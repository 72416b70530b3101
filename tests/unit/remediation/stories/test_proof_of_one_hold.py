"""The default write revokes a lease only while etcd's history shows just the selected hold."""

import pytest

from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.remediation import prompt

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
