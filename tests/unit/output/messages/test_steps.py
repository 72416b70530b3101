"""The next steps of a report, for incidents on a fake cluster that the real rules analyze."""

import itertools
import re
import shlex
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.finding_details import finding_lines
from lockdoctor.config.user_flags import build_user_flags
from lockdoctor.core.evidence.process_data import LocalProcess, SeenReplies
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.findings import finding_text
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.situations import Situation, classify_finding
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.golden.approved import incidents
from tests.golden.approved.incidents import LIMIT, NOW, sampled, scanned, take
from tests.support.factories.output import page
from tests.support.factories.report_examples import a_deadlock
from tests.support.output.screen import report_messages

LEADER = b"/leader/scheduler"


def labels(report):
    return [step.label for step in next_steps(report)]


def offers_a_leader(report):
    return "leader" in finding_text(report.key_findings[0], report)


def together(*programs):
    return lambda cluster: [program(cluster) for program in programs]


def leader_whose_standbys_retry(cluster):
    """Four standbys each keep one session, and try for 2s with it every 5s."""
    cluster.at(NOW - 500.0, partial(take, cluster, LEADER))
    for standby in range(4):
        lease_id = cluster.session(15)
        key = b"%s/%x" % (LEADER, lease_id)
        for attempt in range(-20, 20):
            at = NOW + 5 * attempt + standby / 10
            cluster.at(at, partial(cluster.put, key, lease_id=lease_id))
            cluster.at(at + 2, partial(cluster.delete, key))


def one_patient_waiter(cluster, name=b"/leader/a"):
    for _ in range(2):
        take(cluster, name)


def busy_leader_prefix(cluster):
    for job in range(200):
        at = NOW - 20 + job / 2
        cluster.at(at, partial(incidents._job, cluster, b"/leader/job", 0.2, at))


def tenants(cluster, leaked=5):
    for number in range(leaked):
        take(cluster, b"/t/%03d/billing" % number)
    for number, turn in itertools.product(range(100, 110), range(8)):
        at = NOW + 2 * turn + number / 1000
        cluster.at(at, partial(incidents._job, cluster, b"/t/%03d/billing" % number, 0.5, at))


@pytest.mark.parametrize(
    "program",
    [incidents.mutex_leader, leader_whose_standbys_retry, one_patient_waiter],
    ids=lambda program: program.__name__,
)
def test_lock_is_not_blamed_for_another_services_session_leak(program):
    beside = sampled(together(program, incidents.per_request_leak), b"/leader/")

    assert any(verdict.is_finding for verdict in beside.session_verdicts)
    search, *_, declare = (step.command for step in next_steps(beside))
    assert (search, declare) == ("lockdoctor scan /leader/ --local", "lockdoctor init /leader/")
    assert offers_a_leader(beside)
    (leak,) = (finding for finding in beside.located_findings if finding.lock is None)
    assert "Nothing ties them to /leader/" in finding_text(leak, beside)


def test_healthy_lock_stays_ok_beside_another_services_session_leak():
    def slow_job(cluster):
        incidents.mutex_leader(cluster)
        busy_leader_prefix(cluster)

    report = sampled(together(slow_job, incidents.per_request_leak), b"/leader/")
    healthy = replace(report, lock_groups=report.lock_groups[1:])
    messages = {message.label: message.text for message in report_messages(healthy)}

    assert re.search(r"/leader/job +active", page(scan_parts(healthy)))
    assert "Nothing ties them to /leader/" in " ".join(messages.values())


def test_lock_whose_waiters_leak_sessions_may_still_be_healthy():
    report = sampled(incidents.per_request_leak)

    assert labels(report) == ["Find the holders", "Free what is stuck", "Declare healthy holds"]
    assert not offers_a_leader(report)


def test_leak_with_one_patient_waiter_gets_the_steps_of_any_suspect():
    report = sampled(partial(one_patient_waiter, name=b"/jobs/a"), b"/jobs/")

    assert labels(report) == labels(sampled(incidents.reference_leak))
    assert labels(report)[:2] == ["Find the holder", "If it has leaked"]


def test_lock_whose_family_is_regularly_released_is_not_offered_as_a_leader():
    report = sampled(tenants, b"/t/")

    assert not offers_a_leader(report)
    assert not any("leader" in " ".join(map(str, step)) for step in next_steps(report))


def test_leader_over_a_limit_gets_the_hint_and_a_real_leak_comes_first():
    def leader(cluster):
        for _ in range(4):
            take(cluster, b"/my-lock/a-scheduler")

    report = scanned(together(leader, incidents.a_leak), policy=LIMIT)
    leak, scheduler = report.key_findings

    assert leak.lock.lock.name == incidents.ORDERS
    assert "may be a leader" in finding_text(scheduler, report)
    assert classify_finding(scheduler) is Situation.OVER_LIMIT_OR_LEADER


@pytest.mark.parametrize(("scope", "is_offered"), [(Scope.NAME, False), (Scope.PREFIX, True)])
def test_lock_with_a_limit_in_its_own_table_is_not_offered_as_a_leader(scope, is_offered):
    table = ConfigTable(prefix=incidents.ORDERS, scope=scope, limits=Limits(max_hold_s=300.0))

    assert offers_a_leader(scanned(take, policy=Policy(tables=(table,)))) is is_offered


def blocked_tenants(cluster):
    for _ in range(2):
        tenants(cluster)


def test_leaks_of_one_family_share_their_commands():
    _, release = next_steps(scanned(blocked_tenants, prefix=b"/t/", policy=incidents.LIMIT))

    assert release.command == "lockdoctor revoke --prefix /t/"


def test_queue_of_dead_holders_is_not_blamed_on_open_sessions():
    advice, *_ = next_steps(scanned(incidents.a_dead_queue))

    assert "Unlock gets the key that Lock returned" in advice.text


def after_search(**replies):
    """Return the reference leak, after a search that saw these kinds of replies in one process."""
    report = sampled(incidents.reference_leak)
    leases = frozenset({report.lock_groups[0].lock.holder.lease_id})
    seen = SeenReplies(**dict.fromkeys(replies, leases))
    process = LocalProcess(pid=812, program="java", user="app", replies=seen)
    return replace(report, local_processes=(process,))


def test_holder_that_is_named_by_its_replies_leads_to_its_code_and_to_revoke():
    code, stacks, release, _ = next_steps(after_search(new=True))

    assert (code.command, code.note) == ("lockdoctor show /my-lock/ --source .", "in its source")
    assert stacks.command == "jcmd 812 Thread.print"
    assert release.is_revoke


def test_search_without_a_sign_of_the_holder_leads_to_the_other_hosts():
    assert next_steps(after_search())[0].command == "lockdoctor show /my-lock/ --local"


def test_unproven_holder_leads_to_a_capture_unless_tls_hides_it():
    report = after_search(unproven=True)
    with_tls = replace(report, user_flags=UserFlags(portable=("--cacert", "/ca.pem")))

    assert next_steps(report)[0].command == (
        "sudo tcpdump -i any -U -w - 'tcp dst port 2379'"
        " | lockdoctor show /my-lock/ --pcap - --window 31s"
    )
    assert next_steps(with_tls)[0].command == "lockdoctor help processes"


def test_commands_for_another_account_need_no_history_and_name_the_password():
    settings = ConnectionSettings(user="monitor", password="secret", cacert="ca.pem")
    user_flags = build_user_flags(ConnectionFlags(password_file="/etc/pw"), settings, {})
    user_flags = replace(user_flags, limits=("--max-hold", "5m")).for_other_machine()
    report = replace(scanned(incidents.a_leak, policy=LIMIT), user_flags=user_flags)
    (revoke,) = (shlex.split(step.command) for step in next_steps(report) if step.is_revoke)
    *_, needs = finding_lines(report.key_findings[0], report)

    assert "--max-hold" not in revoke
    assert revoke[revoke.index("--cacert") + 1].startswith("/")
    assert "monitor" in needs
    assert "--password-file /etc/pw" in needs


@pytest.mark.parametrize("details", [False, True])
def test_huge_lock_name_gives_a_short_report_that_selects_the_lease(details):
    report = sampled(lambda cluster: take(cluster, b"/x/" + b"n" * 100_000), b"/x/")
    (release,) = (step for step in next_steps(report) if step.is_revoke)

    assert len(page(scan_parts(report, View(details=details)))) < 3000
    assert int(release.command.split()[2], 16) == report.lock_groups[0].lock.holder.lease_id


@pytest.mark.parametrize(
    ("named", "limits"), [({b"/my-lock/a"}, ""), ((), " --max-hold 5m")], ids=["show", "scan"]
)
def test_limit_for_one_lock_is_not_carried_to_the_others_of_its_deadlock(named, limits):
    flags = UserFlags(limits=("--max-hold", "5m"), policy=Policy(named_locks=frozenset(named)))

    steps = next_steps(replace(a_deadlock(), user_flags=flags))

    assert [step.command for step in steps[1:]] == [
        f"lockdoctor revoke --prefix /my-lock/{limits}",
        f"lockdoctor init /my-lock/{limits}",
    ]


def test_flag_that_lost_to_a_table_is_left_out_when_a_deadlock_is_broken_by_name():
    job = ConfigTable(prefix=b"/my-lock/a", scope=Scope.NAME, limits=Limits(max_hold_s=3600.0))
    policy = Policy(tables=(job,), overrides=Limits(max_hold_s=300.0))
    flags = UserFlags(limits=("--max-hold", "5m"), policy=policy)

    report = replace(a_deadlock(is_shared=True), user_flags=flags)

    steps = Block.of_lock(report.flagged_locks[0], report).steps

    (command,) = (step.command for step in steps if "revoke /my-lock/a" in step.command)
    assert "--max-hold" not in command
