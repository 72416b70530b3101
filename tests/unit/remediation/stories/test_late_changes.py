"""Which changes to a session, between the plan and the revoke, save its other keys."""

import json
from pathlib import Path

import pytest

from lockdoctor.remediation.journal_file import FileJournal
from tests.support.commands.incident import keys_of, unwrapped
from tests.support.commands.races import after_first_write, while_answering

LEAK, OTHER = "/shop/leak", "/shop/other"
REGISTRATION = b"/shop/web-1"
END_SESSION = f"revoke {LEAK} --max-hold 1s --how revoke"
SAVE_PLAN = f"{END_SESSION} --include-outside-keys --max-keys 80 --force --plan plan.json"
EXECUTE_PLAN = "revoke --from-plan plan.json --yes"


def read_journaled_keys():
    (entry,) = FileJournal(Path("journal.jsonl")).entries()
    return {key.key.decode() for key in entry.intent.keys}


@pytest.fixture(params=["at the question", "after the delete"])
def late(request, incident):
    """Run an action at either of the two moments after which lockdoctor reads the session again."""
    if request.param == "at the question":
        return while_answering
    return lambda happens: after_first_write(incident, 0, happens)


@pytest.mark.parametrize("is_acquired", [True, False])
def test_new_lock_saves_the_session_but_a_new_wait_does_not(incident, late, is_acquired):
    session = incident.lock(LEAK)
    if not is_acquired:
        incident.lock(OTHER)

    with late(lambda: incident.lock(OTHER, session)):
        incident.run(END_SESSION, f"{LEAK}\n")

    assert (f"{OTHER}/{session:x}" in keys_of(incident)) is is_acquired
    assert incident.status == (1 if is_acquired else 0)


@pytest.mark.parametrize("name", [b"/config", REGISTRATION, b"/shop/api.rpc/%d"])
def test_new_key_outside_any_queue_saves_the_session(incident, late, name):
    session = incident.lock(LEAK)
    key = name % session if b"%" in name else name

    with late(lambda: incident.cluster.put(key, b"192.0.2.7:80", session)):
        incident.run(END_SESSION, f"{LEAK}\n")

    assert (key in incident.cluster.key_names, incident.status) == (True, 1)


def test_rewritten_key_saves_the_session_and_is_not_deleted_with_the_lock(incident, late):
    session = incident.lock(LEAK)
    incident.cluster.put(REGISTRATION, b"starting", session)

    with late(lambda: incident.cluster.put(REGISTRATION, b"up", session)):
        screen = incident.run(END_SESSION, f"{LEAK}\n")

    assert (REGISTRATION in incident.cluster.key_names, incident.status) == (True, 1)
    assert "was modified since the scan" in unwrapped(screen)


@pytest.mark.parametrize("is_granted", [True, False])
def test_wait_that_began_at_the_question_is_journaled_and_may_still_be_granted(
    incident, is_granted
):
    session, holder = incident.lock(LEAK), incident.lock(OTHER)
    wait = f"{OTHER}/{session:x}"

    with (
        while_answering(lambda: incident.lock(OTHER, session)),
        after_first_write(incident, 0, lambda: is_granted and incident.unlock(OTHER, holder)),
    ):
        incident.run(END_SESSION, f"{LEAK}\n")

    assert (wait in keys_of(incident)) is is_granted
    assert read_journaled_keys() == {f"{LEAK}/{session:x}", wait}


@pytest.mark.parametrize("has_waited_before", [False, True])
def test_script_is_refused_if_the_session_has_a_new_wait(incident, has_waited_before):
    session, _ = incident.lock(LEAK), incident.lock(OTHER)
    if has_waited_before:
        incident.lock(OTHER, session)
    incident.run(SAVE_PLAN)
    assert json.loads(Path("plan.json").read_text())["targets"]
    incident.unlock(OTHER, session), incident.lock(OTHER, session)

    incident.run(EXECUTE_PLAN)

    assert (len(keys_of(incident)), incident.status) == (3, 1)


def test_lease_with_more_keys_than_one_batch_of_reads_is_journaled_whole(incident):
    session = incident.lock(LEAK)
    for number in range(70):
        incident.cluster.put(b"/cache/%02d" % number, b"x", session)
    keys = keys_of(incident)

    incident.run(SAVE_PLAN), incident.run(EXECUTE_PLAN)

    assert (read_journaled_keys(), keys_of(incident)) == (keys, set())


@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize("answer", ["leak", "deadlock"])
def test_end_of_the_cycles_other_hold_refuses_only_the_revoke(incident, answer, has_ended):
    session, other = incident.lock(LEAK), incident.lock(OTHER)
    incident.lock(OTHER, session), incident.lock(LEAK, other)

    def give_up():
        incident.unlock(OTHER, session)
        if has_ended:
            incident.unlock(OTHER, other)

    with while_answering(give_up):
        incident.run(f"revoke {LEAK} --window 5s --max-hold 1s", f"{answer}\n")

    is_spared = has_ended and answer == "deadlock"
    assert (f"{LEAK}/{session:x}" in keys_of(incident)) is is_spared


@pytest.mark.parametrize("is_granted", [True, False])
def test_planned_wait_saves_the_session_once_it_is_granted(incident, is_granted):
    session, holder = incident.lock(LEAK), incident.lock(OTHER)
    incident.lock(OTHER, session)

    with while_answering(lambda: is_granted and incident.unlock(OTHER, holder)):
        incident.run(END_SESSION, f"{LEAK}\n")

    assert (session in incident.cluster.lease_ids) is is_granted
