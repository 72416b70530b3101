"""A cycle of waits hides no lock's finding, and leaves the choice of what to free to the user."""

import itertools
import re
from pathlib import Path

import pytest

from lockdoctor.etcd.writer import EtcdWriter
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

JOB, LEAK, OTHER_LEAK = "/shop/export", "/shop/wallet", "/shop/invoice"
SCOPE = '[[prefix]]\nprefix = "/shop/"\n'
LIMITS = f'{SCOPE}max_hold = "2m"\n[[lock]]\nname = "{JOB}"\nmax_hold = "90m"\n'
CRON_S = 300
FOR_ALL = ["lockdoctor revoke --prefix /shop/"]


@pytest.fixture
def configure(monkeypatch):
    def write(text):
        Path("c.toml").write_text(text)
        monkeypatch.setenv("LOCKDOCTOR_CONFIG", "c.toml")

    return write


def hold(incident, *names, elects=False):
    """Let one session hold each lock, and return the sessions by lock."""
    sessions = {name: incident.lock(name) for name in names}
    for session in sessions.values() if elects else ():
        incident.cluster.put(b"/election/%x" % session, b"replica", session)
    return sessions


def queue_for_each_other(incident, sessions):
    for name, other in itertools.permutations(sessions, 2):
        incident.lock(name, sessions[other])
    return sessions


def start_cycle(incident, *names, elects=False):
    """Start a cycle, and let it stand for one run of cron."""
    sessions = queue_for_each_other(incident, hold(incident, *names, elects=elects))
    incident.run("check /shop/")
    incident.cluster.clock.advance(CRON_S)
    return sessions


def steps_for(*names):
    return [f"lockdoctor revoke {name}" for name in names]


def own_steps(incident, *names):
    """Return the `revoke` step that `show` gives for each lock."""
    return [*revoke_steps(incident.run(f"show {name}")) for name in names]


def mail_later(incident):
    incident.cluster.clock.advance(CRON_S)
    return incident.run("check /shop/ --changes")


def test_leak_beside_a_job_is_freed_by_the_step_and_the_job_gets_a_time(incident, configure):
    configure(LIMITS)
    sessions = start_cycle(incident, JOB, LEAK, elects=True)
    before = keys_of(incident)

    screen, shown = incident.run("scan"), unwrapped(incident.run(f"show {JOB}"))
    incident.run(*revoke_steps(screen), typed="leak\nleak\n")

    assert re.search(r"export .*\n  Within the limit so far", screen)
    assert re.search(rf"Look again after [^/]*lockdoctor show {JOB}", shown)
    assert "After a deadlock: acquire locks in the same order" in shown
    assert before - keys_of(incident) == {f"{LEAK}/{sessions[LEAK]:x}"}


@pytest.mark.parametrize("lock", [JOB, LEAK])
def test_show_offers_only_its_own_lock(incident, configure, lock):
    configure(LIMITS)
    start_cycle(incident, JOB, LEAK, elects=True)

    steps = revoke_steps(incident.run(f"show {lock}"))

    assert steps == (steps_for(LEAK) if lock == LEAK else [])


def test_lock_that_is_named_like_a_leader_gets_no_step(incident):
    sessions = start_cycle(incident, "/shop/leader", LEAK)
    before = keys_of(incident)

    screen = incident.run("scan /shop/")
    steps = own_steps(incident, "/shop/leader", LEAK)
    incident.run(*revoke_steps(screen), typed="leak\nleak\n")

    assert steps == steps_for(LEAK)
    assert re.search(r"shop/leader .*\n  Named like a leader", screen)
    assert before - keys_of(incident) == {f"{LEAK}/{sessions[LEAK]:x}"}


def test_lock_within_a_wider_limit_has_a_step_whose_prompt_asks(incident):
    start_cycle(incident, JOB, LEAK)

    step, *_ = revoke_steps(incident.run("scan /shop/ --max-hold 90m"))
    prompt = unwrapped(incident.run(step, typed=""))

    assert "limit 1h30m" in prompt
    assert "type deadlock or leak" in prompt


@pytest.mark.parametrize("jobs", ["", '[[lock]]\npattern = "/shop/job/*"\nmax_hold = "90m"\n'])
def test_leak_that_joins_an_open_cycle_of_jobs_gets_its_own_mail(incident, configure, jobs):
    configure(f'{SCOPE}suspect_after = "2m"\n{jobs}')
    sessions = start_cycle(incident, "/shop/job/1", "/shop/job/2", elects=True)
    mail_later(incident)
    for session in sessions.values():
        incident.lock(LEAK, session)

    mails = mail_later(incident) + mail_later(incident)

    assert re.search(f"{LEAK} (is )?blocking", mails)
    assert re.search(f"revoke ({LEAK}|--prefix /shop/) ", mails)


@pytest.mark.parametrize("names", [(LEAK, OTHER_LEAK), ("/shop/cart/1", "/shop/cart/2")])
def test_mails_give_each_step_once_and_resolve_each_hold_once(incident, configure, names):
    configure(LIMITS)
    sessions = start_cycle(incident, *names)

    mail = mail_later(incident)
    for session in sessions.values():
        incident.cluster.revoke(session)
    resolved = "".join(mail_later(incident) for _ in range(4))

    steps = revoke_steps(mail)
    assert 0 < len(steps) == len(set(steps)) <= len(names)
    assert resolved.count("RESOLVED") <= len(names)
    assert not re.search(r"[34] findings", resolved)
    assert all(name in resolved for name in names)


def test_acceptance_of_the_deadlock_covers_its_locks_only_while_it_lasts(incident, configure):
    accept = f'lock = "{OTHER_LEAK}"\nverdict = "deadlock"\nreason = "jobs"\nuntil = 2099-01-01\n'
    configure(f'{SCOPE}max_hold = "2m"\n[[accept]]\n{accept}')
    sessions = start_cycle(incident, LEAK, OTHER_LEAK)

    incident.run("check")
    during = incident.status
    incident.unlock(LEAK, sessions[OTHER_LEAK])
    incident.run("check")

    assert (during, bool(incident.status)) == (0, True)


def test_each_of_three_leaks_is_freed_by_its_step_but_the_third_not_by_a_script(
    incident, configure
):
    configure(LIMITS)
    names = (OTHER_LEAK, "/shop/render", LEAK)
    sessions = start_cycle(incident, *names, elects=True)
    steps = own_steps(incident, *names)

    incident.run(f"{steps[2]} --yes")
    assert incident.status == 1
    for name, step in zip(names, steps, strict=True):
        incident.run(step, typed="leak")
        assert f"{name}/{sessions[name]:x}" not in keys_of(incident)

    assert incident.cluster.lease_ids == set(sessions.values())


def test_refusal_of_a_lease_suggests_no_force_for_all_its_keys(incident, configure):
    configure(LIMITS)
    sessions = start_cycle(incident, JOB, LEAK, elects=True)

    screen = incident.run(f"revoke {sessions[JOB]:016x}", typed="")

    assert incident.status == 1
    assert "--force" not in screen
    assert "To free one lock, name it." in unwrapped(screen)


@pytest.mark.parametrize("command", ["check --treat", "revoke --yes", "revoke --yes --force"])
def test_scripts_leave_leaks_in_a_cycle_and_say_why(incident, configure, command):
    configure(f'{SCOPE}max_hold = "2m"\ntreat = "release"\ntreat_min_held = "2m"\n')
    start_cycle(incident, LEAK, OTHER_LEAK)
    before = keys_of(incident)

    for _ in range(4):
        screen = unwrapped(incident.run(f"{command} --prefix /shop/"))
        incident.cluster.clock.advance(CRON_S)

    assert keys_of(incident) == before
    assert screen.count("is in a cycle of waits, so a person must choose") == 2
    assert "no lock is a confirmed leak" not in screen


def test_two_named_locks_get_a_question_each(incident):
    sessions = start_cycle(incident, JOB, LEAK, elects=True)
    before = keys_of(incident)

    incident.run(f"revoke {JOB} {LEAK} --how release", typed=f"\n{LEAK}")

    assert before - keys_of(incident) == {f"{LEAK}/{sessions[LEAK]:x}"}


@pytest.mark.parametrize(("flag", "status"), [("", 1), ("--force", 0)])
def test_script_needs_force_for_a_job_within_its_own_limit(incident, configure, flag, status):
    configure(LIMITS)
    sessions = start_cycle(incident, JOB, LEAK, elects=True)

    incident.run(f"revoke {JOB} --how release --yes {flag}")

    assert incident.status == status
    assert (f"{JOB}/{sessions[JOB]:x}" in keys_of(incident)) is bool(status)


@pytest.mark.parametrize("is_compacted", [False, True])
def test_deadlock_gets_its_steps_whatever_its_sessions_did_before(incident, is_compacted):
    sessions = {name: incident.cluster.session(15) for name in (OTHER_LEAK, LEAK)}
    for name, session in sessions.items():
        incident.job(name, session)
        incident.lock(name, session)
    queue_for_each_other(incident, sessions)
    if is_compacted:
        incident.cluster.compact()

    screen = incident.run("scan /shop/")

    assert revoke_steps(screen) == FOR_ALL
    assert "restart" not in screen


def test_mail_in_a_grace_period_has_the_locks_step(incident, configure):
    configure(f'{SCOPE}max_hold = "20m"\n')
    sessions = hold(incident, OTHER_LEAK, LEAK)
    incident.lock(OTHER_LEAK, sessions[LEAK])
    for _ in range(4):
        mail_later(incident)
    incident.cluster.revoke(sessions[OTHER_LEAK])
    incident.unlock(OTHER_LEAK, sessions[LEAK])

    mail = mail_later(incident) + mail_later(incident)

    assert re.search(rf"If it has leaked.*lockdoctor revoke {LEAK}", mail)
    assert "Look again" not in mail


def test_deadlocked_session_loses_its_wait_together_with_its_hold(incident):
    """Otherwise a fast winner could release the awaited lock before the session has ended."""
    sessions = start_cycle(incident, OTHER_LEAK, LEAK)
    (step,) = own_steps(incident, OTHER_LEAK)
    revoke, left, before = EtcdWriter.revoke, [], keys_of(incident)

    def note_keys(_, lease_id):
        left.extend(keys_of(incident))
        return revoke(lease_id)

    # Undo this before the incident ends, or it would restore the fake in place of the real method.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdWriter, "revoke", note_keys)
        incident.run(step, typed="deadlock")

    assert set(left) == before
    assert incident.cluster.lease_ids == {sessions[LEAK]}


def test_young_cycle_leaves_the_write_to_the_prompt(incident, configure):
    configure(f'{SCOPE}suspect_after = "2m"\n')
    sessions = hold(incident, OTHER_LEAK, LEAK)
    mail_later(incident)
    queue_for_each_other(incident, sessions)

    young, confirmed = mail_later(incident), mail_later(incident)

    assert f"{LEAK} is blocking" in young
    assert len(revoke_steps(young)) == 2
    assert len(revoke_steps(confirmed)) == 1
    assert "--how" not in young + confirmed


def test_wait_in_a_cycle_counts_as_sharing_once_the_cycle_has_ended(incident):
    sessions = queue_for_each_other(incident, hold(incident, "/jobs/export", LEAK))
    assert "May be deadlocked" in incident.run("scan /")
    incident.cluster.revoke(sessions["/jobs/export"])
    incident.unlock("/jobs/export", sessions[LEAK])
    incident.cluster.compact()

    incident.run(f"revoke {LEAK} --max-hold 10s --yes")

    assert not keys_of(incident)
    assert sessions[LEAK] in incident.cluster.lease_ids


def test_registration_that_may_not_be_read_hides_no_cycle_from_a_person(incident):
    sessions = hold(incident, OTHER_LEAK, LEAK)
    for session in sessions.values():
        incident.cluster.put(b"/services/web/%x" % session, b"10.0.0.7:80", session)
    queue_for_each_other(incident, sessions)
    shown = incident.run(f"show {LEAK}")
    incident.cluster.denied_prefixes |= {b"/services/web/%x" % it for it in sessions.values()}
    before = keys_of(incident)

    prompt = incident.run(f"revoke {LEAK} --how release --max-hold 30m", typed="")
    incident.run(f"revoke {LEAK} --how release --yes")

    assert re.search(f"lockdoctor init {OTHER_LEAK}/ {LEAK}/( +\\(|\\n)", shown)
    assert "In a real deadlock, both jobs would run" in unwrapped(prompt)
    assert (incident.status, keys_of(incident)) == (1, before)


def test_mail_says_once_that_a_lock_of_an_accepted_cycle_is_accepted(incident, configure):
    configure(LIMITS)
    start_cycle(incident, OTHER_LEAK, LEAK)
    mail_later(incident)
    accept = f'lock = "{OTHER_LEAK}"\nverdict = "deadlock"\nreason = "x"\nuntil = 2099-01-01\n'
    configure(f"{LIMITS}[[accept]]\n{accept}")

    assert mail_later(incident).count(f"{OTHER_LEAK} is accepted") == 1


def test_deadlock_that_a_scan_sees_only_in_part_leaves_the_write_to_the_prompt(incident):
    queue_for_each_other(incident, hold(incident, LEAK, "/stock/9"))

    screen = incident.run("scan /shop/")

    assert revoke_steps(screen) == [f"lockdoctor revoke {LEAK}"]
    assert "Its session is also waiting for /stock/9" in unwrapped(screen)


def test_prompt_says_that_the_holder_may_only_be_waiting(incident):
    incident.lock(OTHER_LEAK)
    incident.lock(OTHER_LEAK, incident.lock(LEAK))
    incident.lock(LEAK)

    prompt = incident.run(f"revoke {LEAK} --how release", typed="")

    assert "the holder may only be waiting" in unwrapped(prompt)


def test_locks_of_earlier_deadlocks_delay_no_mail_about_the_next(incident, configure):
    configure(f'{SCOPE}suspect_after = "7m"\n')
    mails = []
    for number in (1, 3, 5, 7):
        queue_for_each_other(incident, hold(incident, f"/shop/{number}", f"/shop/{number + 1}"))
        _, about_cycle, _ = (mail_later(incident) for _ in range(3))
        mails.append(about_cycle)

    for number, mail in zip((1, 3, 5, 7), mails, strict=True):
        assert f"/shop/{number} and /shop/{number + 1} may be deadlocked" in mail.splitlines()[0]


def test_mail_leads_with_the_cycle_even_if_its_locks_are_leaked(incident, configure):
    configure(LIMITS)
    start_cycle(incident, "/shop/cart/1", "/shop/cart/2")

    assert "may be deadlocked" in mail_later(incident).splitlines()[0]


def test_later_mail_about_several_locks_of_a_cycle_gives_one_step_for_all(incident, configure):
    configure(f'{SCOPE}suspect_after = "7m"\n')
    start_cycle(incident, OTHER_LEAK, LEAK)
    incident.run("check /shop/ --changes")

    mail = mail_later(incident)

    assert f"{LEAK} is blocking" in mail
    assert [step.split()[2:4] for step in revoke_steps(mail)] == [["--prefix", "/shop/"]]


@pytest.mark.parametrize("answer", ["leak", "deadlock"])
def test_step_ends_a_registered_session_only_for_the_answer_deadlock(incident, answer):
    session = start_cycle(incident, OTHER_LEAK, LEAK)[LEAK]
    incident.cluster.put(b"/services/web-1", b"", session)

    (step,) = own_steps(incident, LEAK)
    incident.run(step, typed=answer)

    assert f"{LEAK}/{session:x}" not in keys_of(incident)
    assert ("/services/web-1" in keys_of(incident)) is (answer == "leak")


def test_self_deadlock_gets_the_step_that_ends_its_session(incident):
    session = incident.lock("/shop/a/b")
    incident.lock("/shop/a", session)

    (for_all,) = revoke_steps(incident.run("scan /shop/"))
    own = own_steps(incident, "/shop/a")
    incident.run(for_all, typed="deadlock")

    assert own == [f"lockdoctor revoke {session:016x} --how revoke"]
    assert not incident.cluster.lease_ids


def test_journal_does_not_suggest_to_restore_the_wait_of_a_deadlocked_session(incident):
    session = start_cycle(incident, OTHER_LEAK, LEAK)[LEAK]
    incident.cluster.put(b"/services/%x" % session, b"10.0.0.7:80", session)
    screen = incident.run(f"revoke {LEAK} --yes --force --include-outside-keys")
    entry = re.search(r"journal entry (\w+)", unwrapped(screen))[1]

    restored = re.findall(r"--only (\S+)", incident.run(f"journal show {entry}"))
    assert restored == [f"/services/{session:x}"]


def test_capped_locks_of_cycles_hold_back_no_mail_about_another_leak(incident, configure):
    configure(f'{SCOPE}max_hold = "7m"\n')
    sessions = start_cycle(incident, "/shop/1", "/shop/2", elects=True)
    for number in range(3, 9):
        for session in sessions.values():
            incident.lock(f"/shop/{number}", session)
        mail_later(incident)
    incident.lock("/shop/99")

    mails = "".join(mail_later(incident) for _ in range(3))

    assert "/shop/99 is leaked" in mails
