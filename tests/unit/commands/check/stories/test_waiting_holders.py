"""What cron, webhooks and Prometheus report about locks whose holders wait for other locks."""

from __future__ import annotations

import itertools
from pathlib import Path
from unittest.mock import Mock

import pytest

from lockdoctor.commands.check.notify import messages
from tests.support.http_sink import http_sink

JOB, LEAK, OTHER_LEAK = "/shop/export", "/shop/wallet", "/shop/invoice"
SCOPE = '[[prefix]]\nprefix = "/shop/"\n'
LIMITS = f'{SCOPE}max_hold = "2m"\n[[lock]]\nname = "{JOB}"\nmax_hold = "90m"\n'
CRON_S = 300


@pytest.fixture
def configure(monkeypatch):
    def write(text):
        Path("c.toml").write_text(text)
        monkeypatch.setenv("LOCKDOCTOR_CONFIG", "c.toml")

    return write


def hold(incident, *names):
    """Let one session hold each lock, and return the sessions by lock."""
    return {name: incident.lock(name) for name in names}


def wait_for_each_other(incident, sessions, *names):
    for name, other in itertools.permutations(names, 2):
        incident.lock(name, sessions[other])


def start_cycle(incident, *names):
    """Let one session hold each lock, and queue for all the others."""
    sessions = hold(incident, *names)
    wait_for_each_other(incident, sessions, *names)
    return sessions


def run_cron(incident, runs=1, every_s=CRON_S):
    """Run the cron line several times, and return all that it has printed."""
    mails = []
    for _ in range(runs):
        incident.cluster.clock.advance(every_s)
        mails.append(incident.run("check --changes"))
    return "".join(mails)


def notify_webhook(incident):
    """Return the lock and the `revoke_command` of each event that a new webhook gets."""
    with http_sink() as sink:
        incident.run(f"check --notify webhook+{sink.url}")
        (document,) = sink.take()
    return [(change["lock"], change["revoke_command"]) for change in document["changes"]]


@pytest.mark.parametrize("other", [OTHER_LEAK, JOB, "/shop/leader"])
def test_no_event_in_a_cycle_has_a_revoke_command(incident, configure, other):
    configure(LIMITS)
    start_cycle(incident, LEAK, other)
    assert "may be deadlocked" in run_cron(incident, runs=2)

    assert {command for _, command in notify_webhook(incident)} == {None}


def test_only_the_leak_at_the_end_of_a_chain_has_a_revoke_command(incident, configure):
    configure(LIMITS)
    sessions = hold(incident, LEAK, OTHER_LEAK)
    incident.lock(OTHER_LEAK, sessions[LEAK])
    run_cron(incident, runs=2)

    commands = dict(notify_webhook(incident))

    assert commands[LEAK] is None
    assert commands[OTHER_LEAK] == f"lockdoctor revoke {OTHER_LEAK}"


def test_holder_that_has_queued_for_a_healthy_job_has_no_revoke_command(incident, configure):
    configure(LIMITS)
    sessions = hold(incident, LEAK, JOB)
    run_cron(incident)
    incident.lock(JOB, sessions[LEAK])
    run_cron(incident)

    assert notify_webhook(incident) == [(LEAK, None)]


def test_revoke_command_returns_when_the_grace_period_ends(incident, configure):
    configure(f'{SCOPE}max_hold = "7m"\n')
    sessions = hold(incident, LEAK, OTHER_LEAK)
    incident.lock(OTHER_LEAK, sessions[LEAK])
    run_cron(incident, runs=3)
    incident.cluster.revoke(sessions[OTHER_LEAK])
    incident.unlock(OTHER_LEAK, sessions[LEAK])

    run_cron(incident)
    during = dict(notify_webhook(incident))[LEAK]
    run_cron(incident, runs=2)
    after = dict(notify_webhook(incident))[LEAK]

    assert during is None
    assert after.split()[:3] == ["lockdoctor", "revoke", LEAK]


def test_self_deadlock_keeps_its_revoke_command(incident, configure):
    configure(SCOPE)
    incident.lock("/shop/cart", incident.lock("/shop/cart/7"))
    run_cron(incident, runs=2)

    assert dict(notify_webhook(incident))["/shop/cart"].startswith("lockdoctor revoke ")


@pytest.mark.parametrize("is_cycle", [False, True])
def test_cycle_takes_no_message_from_the_next_leak_of_its_family(incident, configure, is_cycle):
    configure(LIMITS)
    sessions = hold(incident, "/shop/1", "/shop/2", "/shop/3", "/shop/4")
    run_cron(incident, runs=2)
    for joined, name in enumerate(sessions):
        for other in list(sessions)[:joined]:
            incident.lock(name, sessions[other] if is_cycle else None)
            incident.lock(other, sessions[name] if is_cycle else None)
        run_cron(incident, runs=2)
    incident.lock("/shop/99")

    assert "/shop/99 is leaked" in run_cron(incident, runs=2)


def test_deadlocks_have_a_cap_of_their_own_that_holds_back_no_leak(incident, configure):
    configure(f'{SCOPE}[[lock]]\nname = "/shop/99"\nmax_hold = "2m"\n')
    mails = []
    for number in range(0, 10, 2):
        start_cycle(incident, f"/shop/{number}", f"/shop/{number + 1}")
        mails.append(run_cron(incident, runs=2, every_s=40))
    incident.lock("/shop/99")

    assert ["may be deadlocked" in mail for mail in mails] == [True, True, True, True, False]
    assert "More deadlocks of this family may be reported" in mails[3]
    assert "lockdoctor revoke /shop/99 " in run_cron(incident, runs=2, every_s=130)


@pytest.mark.parametrize("config", [LIMITS, SCOPE], ids=["declared job", "no limits"])
def test_cycle_is_resolved_with_its_leak_and_the_next_is_mailed(incident, configure, config):
    configure(config)
    sessions = start_cycle(incident, JOB, LEAK)
    assert "may be deadlocked" in run_cron(incident, runs=2, every_s=70)
    incident.cluster.revoke(sessions[LEAK])
    incident.unlock(LEAK, sessions[JOB])

    resolved = run_cron(incident, every_s=40)
    sessions |= hold(incident, OTHER_LEAK)
    wait_for_each_other(incident, sessions, JOB, OTHER_LEAK)
    second = run_cron(incident, runs=2, every_s=40)

    assert resolved.startswith("RESOLVED")
    assert second.startswith("CRITICAL")
    assert OTHER_LEAK in second.splitlines()[0]


def test_cycle_with_another_lock_is_mailed_although_no_hold_has_ended(incident, configure):
    configure(SCOPE)
    sessions = start_cycle(incident, JOB, LEAK)
    run_cron(incident, runs=2, every_s=40)
    incident.unlock(LEAK, sessions[JOB])
    incident.unlock(JOB, sessions[LEAK])
    sessions |= hold(incident, OTHER_LEAK)
    wait_for_each_other(incident, sessions, JOB, OTHER_LEAK)

    mail = run_cron(incident, runs=2, every_s=40)

    assert mail.startswith("CRITICAL")
    assert OTHER_LEAK in mail.splitlines()[0]


def test_cycle_that_only_grows_and_shrinks_is_mailed_once(incident, configure):
    configure(SCOPE)
    sessions = start_cycle(incident, JOB, OTHER_LEAK) | hold(incident, LEAK)
    assert "may be deadlocked" in run_cron(incident, runs=2, every_s=40)

    wait_for_each_other(incident, sessions, JOB, LEAK)
    grown = run_cron(incident, runs=2, every_s=40)
    incident.cluster.revoke(sessions[LEAK])
    incident.unlock(LEAK, sessions[JOB])

    assert grown + run_cron(incident, runs=2, every_s=40) == ""


def test_mail_about_many_deadlocks_assigns_their_steps_once(incident, configure, monkeypatch):
    configure(SCOPE)
    for name in ("cart", "stock", "wallet"):
        start_cycle(incident, f"/shop/{name}-in", f"/shop/{name}-out")
    assign_cycles = Mock(wraps=messages.assign_cycles)
    monkeypatch.setattr(messages, "assign_cycles", assign_cycles)

    assert run_cron(incident, runs=2).count("may be deadlocked") == 3
    assert assign_cycles.call_count == 1
