"""What stands first in a mail, and what stands under each finding."""

import re
import shlex
import time
from itertools import dropwhile

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check import changes
from lockdoctor.commands.check.finding_details import finding_lines
from lockdoctor.commands.check.notify.messages import format_chat, format_mail
from lockdoctor.commands.check.notify.payloads import alerts_json, webhook_json
from lockdoctor.commands.check.notify.state_machine import rank_alert
from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.findings import HOW_TO_TELL
from tests.support.commands.incident import revoke_steps
from tests.support.factories.checks import a_check_result, a_leak, a_suspect
from tests.support.factories.notifications import PROGRAM, REPEAT_S, Recipient
from tests.support.factories.reports import NOON
from tests.support.scan.cron_jobs import CronJob

JOB = b"/l/export/1"


@pytest.fixture
def cron(tmp_path):
    job = CronJob(tmp_path)
    job.run_for(5)
    return job


def run_jobs(cron, times):
    """Run a job that is seen to block its waiter for 15m, and return its warnings."""
    warnings = []
    for _ in range(times):
        leases = cron.cluster.block(JOB)
        warnings += cron.run_for(20).values()
        cron.cluster.close_sessions(*leases)
        cron.run_for(5)
    return warnings


def first_step(mail):
    return re.search(r"lockdoctor (\w+)", mail)[1]


def test_hold_of_twice_the_longest_of_three_gets_one_more_mail(cron):
    run_jobs(cron, 3)
    cron.cluster.block(JOB)

    usual, hang = (mails := cron.run_for(90)).values()

    assert "unusually long" not in usual
    assert hang.splitlines()[0].endswith("(unusually long)")
    assert "was seen to last" in hang  # checks know only a lower bound of each earlier hold
    assert max(mails) in {35, 40}
    assert first_step(hang) == "show"


def test_two_earlier_holds_make_no_hold_unusual(cron):
    run_jobs(cron, 2)
    cron.cluster.block(JOB)

    assert len(cron.run_for(60)) == 1


def test_many_hangs_of_one_family_send_three_mails_at_once_and_the_rest_together(cron):
    run_jobs(cron, 3)
    mails = []
    for number in range(5):
        cron.cluster.block(b"/l/export/%d" % number)
        mails += cron.run_for(5).values()
    mails += cron.run_for(30).values()

    assert sum("unusually long" in mail.splitlines()[0] for mail in mails) == 3
    (overdue,) = cron.run_for(60).values()
    assert overdue.splitlines()[0].endswith("(unusually long)")
    cron.cluster.clock.advance(REPEAT_S)
    assert "still open" in cron.mail()
    cron.cluster.block(b"/l/export/9")
    assert "/l/export/9 is blocking (unusually long)" in "".join(cron.run_for(40).values())


def test_hang_stands_before_a_recurring_job(cron):
    run_jobs(cron, 1)
    cron.cluster.block(JOB)
    cron.run_for(15)
    (job,) = Recipient().receive(cron.check()).alerts
    hang = replace(job.lead, notification=replace(job.lead.notification, is_outlier=True))

    assert rank_alert(replace(job, changes=[hang])) < rank_alert(job)


def test_new_leak_stands_before_a_recurring_job_and_each_has_its_command(cron):
    run_jobs(cron, 1)
    for name in (JOB, JOB, b"/l/wallet"):
        cron.cluster.block(name)

    (mail,) = cron.run_for(15).values()

    assert revoke_steps(mail) == ["lockdoctor revoke /l/wallet", "lockdoctor revoke /l/export/1"]


@pytest.mark.parametrize(("limit_s", "tag"), [(1500.0, "(new)"), (600.0, "(2nd time in 7d)")])
def test_hold_within_a_later_limit_is_not_counted_as_a_leak(cron, limit_s, tag):
    run_jobs(cron, 1)
    cron.set_limits(JOB, max_hold_s=limit_s)
    cron.cluster.block(JOB)

    (mail,) = cron.run_for(40).values()

    assert mail.splitlines()[0].endswith(tag)


def test_lock_that_leaks_again_between_two_checks_is_open_since_its_new_hold(cron):
    cron.set_limits(JOB, max_hold_s=60.0)
    leases = cron.cluster.block(JOB)
    cron.run_for(30)
    cron.cluster.close_sessions(*leases)
    cron.cluster.block(JOB)
    leaked_at = cron.cluster.clock.now()
    cron.run_for(15)
    cron.cluster.block(b"/l/wallet")

    (mail,) = cron.run_for(15).values()

    assert re.search(r"Still open since (\S+)", mail)[1] >= time.strftime(
        "%H:%M", time.gmtime(leaked_at)
    )


def test_every_alert_has_its_command_and_no_step_is_a_narrower_scan():
    names = [b"/my-lock/%c" % letter for letter in b"123456ghijklmn"]
    check = a_check_result(*(a_suspect(name, waiters=1) for name in names))

    body = format_mail(Recipient().receive(check)).body

    targets = [step.split()[2] for step in revoke_steps(body)]
    assert targets == ["/my-lock/1", "--prefix", *(name.decode() for name in names[6:])]
    assert re.findall(r"lockdoctor scan (\S+)", body) == ["/my-lock/"]


@pytest.mark.parametrize("format_text", [format_mail, format_chat])
def test_every_lock_can_be_shown_before_its_revoke(format_text):
    names = [b"/my-lock/%c" % letter for letter in b"12ghijklm"]  # a family, and too many others
    check = a_check_result(*(a_suspect(name, warns=True) for name in names))

    body = format_text(Recipient().receive(check)).body

    commands = re.findall(r"lockdoctor (show|revoke) (\S+)", body)
    first, _, *others = ([(verb, name.decode()) for verb in ("show", "revoke")] for name in names)
    assert commands == [*first, ("revoke", "--prefix"), *(it for pair in others for it in pair)]


def test_every_destination_names_a_known_holder():
    key = a_leak().lock.holder
    seen = SeenHolder(hold=key.hold, process="orders (pid 9414)", host="web-3", seen_at=NOON)
    check = a_check_result(a_leak(), seen_holders={key.lease_id: seen})
    to_people, to_program = Recipient().receive(check), Recipient(PROGRAM).receive(check)

    (change,) = webhook_json(to_program)["changes"]
    (alert,) = alerts_json(to_program)

    texts = [format_mail(to_people).body, format_chat(to_people).body]
    for text in (*texts, change["holder"], alert["annotations"]["description"]):
        assert "orders (pid 9414) on web-3" in text
    assert change["revoke_command"] == "lockdoctor revoke /my-lock/orders"


def with_known_holder(*locks):
    """Build a check after a scan has found the process that holds these locks."""
    seen = {
        key.lease_id: SeenHolder(hold=key.hold, process="a (pid 9414)", host="web-3", seen_at=NOON)
        for key in (lock.lock.holder for lock in locks)
    }
    return a_check_result(*locks, seen_holders=seen)


def list_texts(check):
    """Return what cron's mail, a chat, Alertmanager and a plugin's output say about a check."""
    to_people = Recipient().receive(check)
    (alert,) = alerts_json(Recipient(PROGRAM).receive(check))
    return [
        format_mail(to_people).body,
        format_chat(to_people).body,
        alert["annotations"]["description"],
        "\n".join(finding_lines(check.effective_findings[0], check.report)),
    ]


@pytest.mark.parametrize("lock", [a_suspect(warns=True), a_suspect(waiters=1)])
def test_known_holders_log_comes_before_the_revoke_of_an_unproven_leak(lock):
    for text in list_texts(with_known_holder(lock)):
        assert text.index("pid 9414") < text.index(HOW_TO_TELL) < text.index("lockdoctor revoke")


@pytest.mark.parametrize(
    "check",
    [with_known_holder(a_leak()), a_check_result(a_suspect(warns=True))],
    ids=["over its limit", "holder is still to be found"],
)
def test_other_findings_do_not_point_to_a_log(check):
    for text in list_texts(check):
        assert "lockdoctor revoke" in text
        assert HOW_TO_TELL not in text


def test_briefly_listed_lock_with_a_known_holder_has_no_revoke_without_its_log():
    names = [b"/my-lock/%c" % letter for letter in b"12ghijklm"]  # a family, and too many others
    check = with_known_holder(*(a_suspect(name, warns=True) for name in names))

    body = format_mail(Recipient().receive(check)).body

    assert re.findall(r"holder's log|lockdoctor revoke /", body) == [
        "holder's log",
        "lockdoctor revoke /",
    ] * (len(names) - 1)  # the family's second lock has only the step that asks about each


def restart_advice(cron, *leases):
    """Return the mail's lines from the revoke on, once a run has found the leases' process."""
    for _ in range(4):
        cron.cluster.clock.advance(300)
        check = cron.check()
    hold = check.effective_findings[0].lock.lock.holder.hold
    seen = SeenHolder(hold=hold, process="orders (pid 9414)", host="web-3", seen_at=NOON)
    report = replace(check.report, seen_holders=dict.fromkeys(leases, seen))
    lines = cron.mail(replace(check, report=report)).splitlines()
    return list(dropwhile(lambda line: "lockdoctor revoke" not in line, lines))


def test_no_restart_is_offered_for_an_unknown_holder(cron):
    cron.cluster.block(b"/l/wallet")

    assert "restart" not in "".join(restart_advice(cron))


def test_keys_of_unknown_kind_are_mentioned_once_even_if_they_return(cron):
    mails = []
    for name in (b"/l/jobs/nightly", b"/l/other/weekly"):
        lease = cron.cluster.session(240)
        cron.cluster.put(name, b"worker-1", lease)
        mails += cron.run_for(10).values()
        assert cron.check().health.name == "OK"
        cron.cluster.close_sessions(lease)
        cron.cluster.clock.advance(86_400)
        mails += cron.run_for(5).values()

    (mail,) = mails
    assert mail.startswith("NOTE")
    assert "1 leased key of unknown kind under /l/jobs/" in mail


@pytest.mark.parametrize(
    ("workers", "names"),
    [(0, "/l/ship/105"), (3, "/l/ship/105, /l/workers/web-0 and 2 more")],
)
def test_note_on_keys_of_unknown_kind_names_the_likeliest_lock_first(cron, workers, names):
    """A short hold is gone before anyone can list the keys."""
    for number in range(workers):
        cron.cluster.put(b"/l/workers/web-%d" % number, b"10.0.0.1:80", cron.cluster.session(240))
    cron.cluster.put(b"/l/ship/105", b"", cron.cluster.session(240))

    (mail,) = cron.run_for(10).values()

    assert f"Skipped: {names}\n" in mail


def test_mail_on_a_hand_made_lock_counts_no_waiters_and_repeats_the_doubt(cron):
    cron.cluster.put(b"/l/lock/backup", b"locked", cron.cluster.session(240))

    (mail,) = cron.run_for(70).values()

    assert "waiters cannot be seen" in mail
    assert "Only its name says" in mail


@pytest.mark.parametrize(("gave_up", "why"), [(3, "gave up"), (0, "blocked others earlier")])
def test_blocking_lock_with_an_empty_queue_says_why_it_is_blocking(gave_up, why):
    lock = replace(a_suspect(gave_up=1), gave_up_earlier=gave_up)

    body = format_mail(Recipient().receive(a_check_result(lock))).body

    assert why in body
    assert "no waiters" not in body


def test_every_command_in_a_mail_has_the_full_path_and_keeps_the_lock_name(incident, monkeypatch):
    name = "/l/run: lockdoctor show"
    incident.lock(name)
    incident.lock(name)
    mail = ""
    with monkeypatch.context() as patch:
        patch.setattr(changes, "find_program", lambda: ["/home/o p/bin/lockdoctor"])
        for _ in range(4):
            mail += incident.run("check /l/ --changes")
            incident.cluster.clock.advance(300)

    steps = [line.partition("): ")[2] for line in mail.splitlines() if line.startswith("  ")]

    assert [shlex.split(step)[:3] for step in steps] == [
        ["/home/o p/bin/lockdoctor", "show", name],
        ["/home/o p/bin/lockdoctor", "revoke", name],
        ["/home/o p/bin/lockdoctor", "init", f"{name}/"],
    ]


@pytest.mark.parametrize(
    ("flags", "is_said"),
    [
        (UserFlags(credentials="a password"), True),
        (UserFlags(portable=("--cert", "/ops.pem")), True),
        (UserFlags(portable=("--cacert", "/ca.pem")), False),
    ],
)
def test_message_of_a_check_that_logs_in_says_that_revoke_needs_write_permission(flags, is_said):
    message = Recipient().receive(a_check_result(a_leak(), user_flags=flags))

    for text in (format_mail(message), format_chat(message)):
        assert ("write permission" in text.body) is is_said
