"""A holder without keepalives is revoked only by name, and only after a question."""

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke import runner as revoke
from tests.support.commands.incident import revoke_steps

LOCK = "/shop/stock"
REVOKE = f"lockdoctor revoke {LOCK}"


def stop_holder(incident, *, was_renewed=True):
    """Leave a lock with a waiter, and a holder whose last keepalive was 6m ago."""
    cluster = incident.cluster
    holder = incident.lock(LOCK, cluster.grant(900))
    incident.lock(LOCK)
    if was_renewed:
        cluster.at(cluster.now + 5, lambda: cluster.keep_alive(holder))
        incident.run("scan /shop/ --window 10s")
    cluster.clock.advance(400)
    return holder


@pytest.mark.parametrize("command", ["scan /shop/", f"show {LOCK}"])
@pytest.mark.parametrize("was_renewed", [True, False])
def test_release_has_a_condition_unless_the_lease_was_seen_renewed(incident, command, was_renewed):
    stop_holder(incident, was_renewed=was_renewed)

    screen = incident.run(command)

    assert revoke_steps(screen) == [REVOKE]
    assert ("If its process is gone" in screen) is not was_renewed


def test_named_lock_is_offered_with_the_doubt(incident):
    stop_holder(incident, was_renewed=False)

    plan = incident.run(f"{REVOKE} --dry-run")

    assert "Refused" not in plan
    assert "may still be in use" in plan
    assert "leak" not in plan


@pytest.mark.parametrize(
    "command",
    [
        f"{REVOKE} --yes",
        f"{REVOKE} --yes --verdict blocking",
        "revoke --prefix /shop/ --yes --verdict blocking --max-hold 1s",
    ],
)
def test_nothing_is_revoked_without_a_question(incident, command):
    holder = stop_holder(incident)

    incident.run(command)

    assert holder in incident.cluster.lease_ids


def test_prefix_offers_it_only_to_a_person(incident):
    stop_holder(incident)

    assert "Nothing to revoke" not in incident.run("revoke --prefix /shop/ --dry-run")
    assert "Nothing to revoke" in incident.run("revoke --prefix /shop/ --yes")


@pytest.mark.parametrize("resumes", [True, False])
def test_keepalive_during_the_question_stops_the_write(incident, monkeypatch, resumes):
    holder = stop_holder(incident)

    def confirm(plan, *_):
        if resumes:
            incident.cluster.keep_alive(holder)
        return replace(plan, targets=plan.offered, offered=())

    monkeypatch.setattr(revoke._RevokeRun, "will_prompt", True)  # no terminal here
    monkeypatch.setattr(revoke, "confirm_plan", confirm)
    incident.run(REVOKE)

    assert (holder in incident.cluster.lease_ids) is resumes
    assert incident.status == int(resumes)


def test_step_asks_about_every_lock_of_the_stopped_session(incident):
    holder = stop_holder(incident)
    incident.lock("/shop/price", holder)
    incident.lock("/shop/other")

    (step,) = revoke_steps(incident.run("scan /shop/"))
    before = set(incident.cluster.key_names)

    prompt = incident.run(step, typed="\n\n\n")

    assert (LOCK in prompt, "/shop/price" in prompt, "Refused" in prompt) == (True, True, False)
    assert set(incident.cluster.key_names) == before
