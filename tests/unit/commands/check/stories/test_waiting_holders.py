"""What cron, webhooks and Prometheus report about locks whose holders wait for other locks."""

import itertools
import re
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, revoke_steps
from tests.support.http_sink import http_sink

JOB, LEAK, OTHER_LEAK = "/shop/export", "/shop/wallet", "/shop/invoice"
SCOPE = '[[prefix]]\nprefix = "/shop/"\n'
LIMITS = f'{SCOPE}max_hold = "2m"\n[[lock]]\nname = "{JOB}"\nmax_hold = "90m"\n'
CRON_S = 300


@pytest.fixture
def configure(incident, monkeypatch):
    incident.run("list /other/")  # with an empty history, the first check would mail an UNKNOWN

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


def test_leak_whose_session_has_a_registration_has_no_revoke_command(incident, configure):
    configure(LIMITS)
    sessions = hold(incident, LEAK, OTHER_LEAK)
    incident.cluster.put(b"/services/shop-1", b"10.0.0.1:80", sessions[LEAK])
    run_cron(incident, runs=2)

    commands = dict(notify_webhook(incident))

    assert commands == {LEAK: None, OTHER_LEAK: f"lockdoctor revoke {OTHER_LEAK}"}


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

    assert "--how revoke" in dict(notify_webhook(incident))["/shop/cart"]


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
    assert "/shop/99 leaked" in run_cron(incident, runs=2, every_s=130)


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


@pytest.mark.parametrize("every_s", [40, 700], ids=["cycle first", "its holds too"])
def test_mail_gives_the_steps_of_each_cycle_once(incident, configure, every_s):
    configure(SCOPE)
    for name in ("cart", "stock", "wallet"):
        start_cycle(incident, f"/shop/{name}-in", f"/shop/{name}-out")

    mail = run_cron(incident, runs=2, every_s=every_s)

    assert mail.count("may be deadlocked") == 3
    assert re.findall(r"lockdoctor revoke (\S+)", mail) == ["--prefix"] * 3


FAMILY = ("/shop/1", "/shop/2", "/shop/3")
UNRELATED = ("/shop/cart", LEAK, OTHER_LEAK)
REQUEST_TIMEOUT_S = 5


def serve_requests(incident, requests, *, every_s, minutes, line="check --changes"):
    """
    Send requests that time out, as (lock, session), and check every minute while they wait.

    Return what each check has printed.
    """
    printed, seconds = [], range(0, minutes * 60, 30)
    for second in seconds:
        due = requests if second % every_s == 0 else []
        for name, session in due:
            incident.lock(name, session)
        incident.cluster.clock.advance(REQUEST_TIMEOUT_S)
        if second % 60 == 0:
            printed.append(incident.run(line))
        for name, session in due:
            incident.unlock(name, session)
        incident.cluster.clock.advance(30 - REQUEST_TIMEOUT_S)
    return printed


def list_offered(text):
    """Return the locks that a message's `revoke` steps name, in order."""
    return [step.split()[2] for step in revoke_steps(text)]


@pytest.mark.parametrize("limit", ["", 'max_hold = "2m"\n'], ids=["no limit", "limit"])
@pytest.mark.parametrize("names", [FAMILY, UNRELATED], ids=["family", "unrelated"])
def test_one_mail_has_a_step_and_the_wait_of_a_leak_on_each_replica(
    incident, configure, names, limit
):
    configure(SCOPE + limit)
    sessions = hold(incident, *names)
    requests = [(name, sessions[other]) for name, other in itertools.permutations(names, 2)]

    (mail,) = filter(None, serve_requests(incident, requests, every_s=30, minutes=13))

    first, *others = list_offered(mail)
    assert first in names
    assert others == ["--prefix"] if names is FAMILY else {first, *others} == set(names)
    assert mail.count("Its session has also queued for") == len(names)
    assert "deadlock" not in mail.replace("If it has leaked or is deadlocked", "")


def test_leak_whose_replica_asks_for_a_jobs_lock_has_its_step_in_every_mail(incident, configure):
    leak = f'[[lock]]\nname = "{LEAK}"\nmax_hold = "2m"\n'
    configure(f'{SCOPE}{leak}[notify]\nnotify_repeat = "2m"\n')
    sessions = hold(incident, JOB, LEAK)

    printed = serve_requests(incident, [(JOB, sessions[LEAK])], every_s=90, minutes=10)

    assert any(printed[:4])
    assert [list_offered(mail) for mail in printed if mail] == [[LEAK]] * 4


def test_chat_has_a_step_for_a_leak_on_each_replica(incident, configure):
    configure(LIMITS)
    sessions = hold(incident, *UNRELATED)
    requests = [(name, sessions[other]) for name, other in itertools.permutations(UNRELATED, 2)]

    with http_sink() as sink:
        line = f"check --notify {sink.url.replace('http', 'json')}"
        serve_requests(incident, requests, every_s=30, minutes=5, line=line)
        (document,) = sink.take()

    assert sorted(list_offered(document["message"])) == sorted(UNRELATED)


@pytest.mark.parametrize("names", [FAMILY[:2], UNRELATED[:2]], ids=["family", "unrelated"])
@pytest.mark.parametrize("waiting", [0, 1])
def test_lock_whose_holder_waits_for_nothing_comes_first(incident, configure, names, waiting):
    configure(LIMITS)
    sessions = hold(incident, JOB, *names)
    requests = [(JOB, sessions[names[waiting]])]

    (mail,) = filter(None, serve_requests(incident, requests, every_s=30, minutes=5))

    second = "--prefix" if names[0] in FAMILY else names[waiting]
    assert list_offered(mail) == [names[1 - waiting], second]


def test_brief_entries_show_the_wait_beside_each_step(incident, configure):
    configure(LIMITS)
    names = [f"/shop/{letter * 4}" for letter in "ghijklmn"]
    sessions = hold(incident, JOB, *names)
    requests = [(JOB, sessions[name]) for name in names]

    (mail,) = filter(None, serve_requests(incident, requests, every_s=30, minutes=5))

    assert sorted(list_offered(mail)) == names
    assert mail.count(f"queued for {JOB}") == len(names)


def test_brief_entry_of_a_lock_in_a_cycle_is_covered_by_the_step_that_asks(incident, configure):
    configure(f'{SCOPE}max_hold = "7m"\n[[lock]]\nname = "{JOB}"\nmax_hold = "90m"\n')
    start_cycle(incident, JOB, "/shop/1")
    hold(incident, "/shop/2")
    run_cron(incident, runs=2)

    mail = run_cron(incident)

    assert mail.splitlines()[0].endswith("/shop/2 is leaked (another lock)")
    assert list_offered(mail) == ["/shop/2", "--prefix"]
    assert "cycle of waits" in mail


@pytest.mark.parametrize("count", [2, 6])
def test_second_cycle_in_a_mail_is_covered_by_a_step_that_asks(incident, configure, count):
    configure(SCOPE)
    start_cycle(incident, "/shop/1", "/shop/2")
    start_cycle(incident, *(f"/shop/{number}" for number in range(3, 3 + count)))
    for _ in range(50):  # so that the first cycle leads the mail
        incident.lock("/shop/1")

    mail = run_cron(incident, runs=2)

    assert set(list_offered(mail)) == {"--prefix"}
    assert "/shop/3" in incident.run(revoke_steps(mail)[-1], typed="\n" * 8)


def list_deadlock_labels(incident):
    """Return the `lock` label of each Prometheus series that reports a deadlock."""
    series = incident.run("check -o prometheus").splitlines()
    findings = (it for it in series if it.startswith("lockdoctor_lock_finding{"))
    return [re.search(r'lock="(.*?)"', it)[1] for it in findings if 'verdict="deadlock"' in it]


@pytest.mark.parametrize(
    ("names", "label"),
    [
        ((JOB, LEAK), LEAK),
        ((JOB, "/shop/leader", LEAK), LEAK),
        ((JOB, "/shop/leader"), "/shop/leader"),
        ((OTHER_LEAK, LEAK), OTHER_LEAK),
    ],
)
def test_cycle_is_labeled_with_its_first_lock_that_has_a_step(incident, configure, names, label):
    configure(LIMITS)
    start_cycle(incident, *names)
    run_cron(incident)
    incident.cluster.clock.advance(60)

    assert list_deadlock_labels(incident) == [label]


@pytest.mark.parametrize(("lock", "is_accepted"), [(JOB, True), (LEAK, True), (OTHER_LEAK, False)])
def test_cycle_is_accepted_by_its_first_lock_or_its_label(incident, configure, lock, is_accepted):
    accept = f'lock = "{lock}"\nverdict = "deadlock"\nreason = "jobs"\nuntil = 2099-01-01\n'
    configure(f"{LIMITS}[[accept]]\n{accept}")
    start_cycle(incident, JOB, LEAK)

    assert ("CRITICAL" in run_cron(incident, runs=2)) is not is_accepted


def stop_waiting(incident, sessions):
    for name, other in itertools.permutations(sessions, 2):
        incident.unlock(name, sessions[other])


def test_leak_is_one_finding_in_the_history_while_cycles_come_and_go(incident, configure):
    configure(LIMITS)
    sessions = hold(incident, JOB, LEAK)
    run_cron(incident, runs=2)
    for _ in range(3):
        wait_for_each_other(incident, sessions, JOB, LEAK)
        run_cron(incident, runs=2)
        stop_waiting(incident, sessions)
        run_cron(incident)

    findings = incident.json(f"history show {LEAK}")["findings"]

    assert [it["runs"] for it in findings if it["verdict"] == "leaked-lock"] == [10]


def test_checks_in_a_cycle_do_not_count_toward_treat_min_runs(incident, configure):
    treat = 'treat = "release"\ntreat_min_held = "2m"\ntreat_min_runs = 3\n'
    configure(f'{SCOPE}kind = "lock"\nmax_hold = "2m"\n{treat}')
    sessions = start_cycle(incident, LEAK, OTHER_LEAK)

    def is_held_after_check():
        incident.cluster.clock.advance(CRON_S)
        incident.run("check --treat")
        return f"{LEAK}/{sessions[LEAK]:x}" in keys_of(incident)

    assert all(is_held_after_check() for _ in range(5))
    incident.cluster.revoke(sessions[OTHER_LEAK])
    incident.unlock(OTHER_LEAK, sessions[LEAK])

    assert [is_held_after_check() for _ in range(3)] == [True, True, False]


@pytest.mark.parametrize(("limit", "is_named"), [("90m", False), ("2m", True)])
def test_headline_of_a_cycle_omits_a_job_within_its_limit(incident, configure, limit, is_named):
    configure(LIMITS.replace("90m", limit))
    start_cycle(incident, JOB, LEAK)

    mail = run_cron(incident, runs=2)

    headline = mail.splitlines()[0]
    assert f"{LEAK} may be deadlocked" in headline
    assert (JOB in headline, JOB in mail) == (is_named, True)


def test_web_banner_of_a_cycle_links_to_the_lock_with_a_step(incident, configure):
    configure(LIMITS)
    start_cycle(incident, JOB, LEAK)

    incident.run("scan --html page.html")

    page = Path("page.html").read_text()
    (link,) = re.findall('href="#(.*?)"', page)

    assert re.search(f'id="{link}".*?<h3>(.*?)</h3>', page)[1] == LEAK
