"""The scan summary: its messages, its suggested next steps and its size."""

import re
import shlex

import pytest
from msgspec.structs import replace

from lockdoctor.cli import main
from lockdoctor.core.evidence.holds import EarlierHolds, KeptOut
from lockdoctor.core.evidence.processes import KeptAliveFrom
from lockdoctor.core.evidence.queue import GaveUp
from lockdoctor.core.evidence.renewals import Renewed
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.model.verdict import Severity, UndeterminedReason, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.notes import EmptyPrefix, SharedName, SimilarPrefix
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.all_clear import state_all_clear
from lockdoctor.output.messages.findings import finding_text
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.terminal.summary import View, list_parts, scan_parts
from tests.golden.approved import incidents
from tests.support.factories.headlines import HEADLINES
from tests.support.factories.offers import a_hold
from tests.support.factories.output import page
from tests.support.factories.report_examples import (
    HOSTILE,
    a_deadlock,
    a_healthy_lock,
    a_leak,
    an_election,
    an_undetermined_lock,
    everything,
    leaked_sessions,
)
from tests.support.factories.reports import a_lock_report, a_report, a_session, a_verdict
from tests.support.output.screen import report_messages

REPORTS = {**HEADLINES, "everything": everything(), "hostile": a_deadlock(*HOSTILE[:2])}
USER_FLAGS = UserFlags(("--endpoints", "a:1"), limits=("--max-hold", "2m"), prefixes=("/my-lock/",))


def render(report, width=80, **view):
    return page(scan_parts(report, View(**view)), width).splitlines()


def labels(report):
    return [message.label for message in report_messages(report)]


def commands(report):
    return [step.command for step in next_steps(report) if step.command]


def suspect(*evidence):
    """Return the reference leak as a scan reports it, with more evidence."""
    report = incidents.sampled(incidents.reference_leak)
    (lock,) = report.lock_groups
    has_blocked = lock.verdict.has_blocked or any(isinstance(fact, GaveUp) for fact in evidence)
    verdict = replace(lock.verdict.with_evidence(*evidence), has_blocked=has_blocked)
    return replace(report, lock_groups=(replace(lock, verdicts=(verdict,)),))


@pytest.mark.parametrize("name", incidents.SCANS)
def test_typical_scan_fits_80x24_with_the_prompt(name):
    lines = incidents.SCANS[name](80).splitlines()

    assert len(lines) <= 23
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize("width", [40, 80, 160])
@pytest.mark.parametrize("name", REPORTS)
def test_commands_are_broken_only_with_backslashes(name, width):
    report = replace(REPORTS[name], user_flags=USER_FLAGS)

    screen = re.sub(r"\\\n *", "", "\n".join(render(report, width)))

    assert len(commands(report)) <= 4
    assert [command for command in commands(report) if command not in screen] == []


@pytest.mark.parametrize("name", [*HEADLINES, "everything"])
def test_commands_parse_as_printed(name):
    for command in commands(replace(REPORTS[name], user_flags=USER_FLAGS)):
        assert "<" not in command
        assert callable(main._parse(shlex.split(command)[1:]))


@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_names_are_escaped_and_bounded_in_length(name):
    for report in (a_report(a_leak(name)), a_report(a_healthy_lock(name)), a_deadlock(name, b"x")):
        lines = render(report)

        assert all(line.isprintable() for line in lines)
        assert len(lines) < (34 if report.cycles else 24)


def test_all_clear_needs_evidence_for_every_lock_that_it_covers():
    healthy, unknown = a_healthy_lock(), an_undetermined_lock()

    assert state_all_clear(a_report(healthy)) == "No problems in 1 lock."
    assert state_all_clear(a_report(healthy, unknown)) == ""
    assert labels(a_report(healthy, unknown)) == ["UNKNOWN"]
    assert state_all_clear(a_report(unknown)) == state_all_clear(a_report()) == ""


def test_suspect_below_the_warning_threshold_gets_a_note_instead_of_ok():
    (lock,) = suspect().lock_groups
    young = replace(lock, verdicts=(replace(lock.verdict, severity=Severity.OK),))
    (message,) = report_messages(a_report(young, a_healthy_lock()))

    assert message.label == "NOTE"
    assert message.text.startswith("/my-lock/ is suspect")


def test_a_leader_is_not_called_healthy():
    lock = an_election()
    lock = replace(lock, verdicts=(replace(lock.verdict, reason=Renewed(2, 42.0, 20.0)),))

    screen = " ".join(render(a_report(lock), 200))

    assert "`progress`" in screen
    assert "healthy" not in screen


def test_lock_with_previous_holds_is_not_called_never_released():
    earlier = EarlierHolds(5, 0, (), 7, 140, 200, None, 40.0, None)
    first, later = suspect(), suspect(earlier)

    assert "never released" in finding_text(first.located_findings[0], first)
    assert "never" not in finding_text(later.located_findings[0], later)


@pytest.mark.parametrize(("number", "is_noted"), [(1, False), (9, False), (10, True)])
def test_only_many_keyless_leases_get_a_note(number, is_noted):
    report = a_report(sessions=tuple(map(a_session, range(1, number + 1))))

    assert (labels(report) == ["NOTE"]) is is_noted


def test_race_on_one_of_several_busy_locks_gets_no_message():
    lock = an_undetermined_lock()
    race = replace(lock.verdict, reason=UndeterminedReason.NOT_FOLLOWED)
    lock = replace(lock, verdicts=(race,))

    assert labels(a_report(a_healthy_lock(), lock)) == []
    assert state_all_clear(a_report(a_healthy_lock(), lock)) == "No problems in 2 locks."
    assert labels(a_report(lock)) == ["UNKNOWN"]


def scan_of(set_up, prefix=b"/l/"):
    return incidents.sampled(set_up, prefix)


@pytest.mark.parametrize(
    "value", [b"", b"host-1", bytes.fromhex("c0ffee00c0de11ef8a5e0242ac120002")]
)
def test_name_that_is_held_in_two_layouts_gets_a_note(value):
    def set_up(cluster):
        cluster.put(b"/l/deploy", value, cluster.session(15))
        incidents.take(cluster, b"/l/deploy")

    report = scan_of(set_up)

    assert report.notes == (SharedName(b"/l/deploy"),)


@pytest.mark.parametrize("has_lease", [False, True])
def test_data_that_the_holder_guards_is_no_second_layout(has_lease):
    def set_up(cluster):
        lease_id = incidents.take(cluster, b"/l/state")
        cluster.put(b"/l/state", b"{}", lease_id if has_lease else NO_LEASE)

    assert scan_of(set_up).notes == ()


def test_scan_of_one_unrecognized_key_leads_with_the_key_and_its_lease():
    report = scan_of(lambda cluster: cluster.put(b"/l/job", b"", cluster.session(15)), b"/l/job")
    name, status, lease, *_ = render(report)[1].split()

    assert (name, status, int(lease, 16)) == ("/l/job", "unknown", incidents.FIRST_LEASE_ID)
    assert commands(report) == ["lockdoctor show /l/job --kind lock"]


def test_lease_on_the_screen_is_found_in_its_key_and_in_etcdctls_list():
    report = incidents.sampled(incidents.reference_leak)
    holder, lease = report.lock_groups[0].lock.holder, render(report)[1].split()[2]

    assert f"{holder.lease_id:016x}" == f"0{lease}"
    assert holder.key.endswith(lease.encode())


def test_advice_for_many_unrecognized_keys_names_only_the_oldest():
    def set_up(cluster):
        cluster.put(b"/l/config", b"{}")
        for number in range(60):
            cluster.put(b"/l/jobs/%d" % number, b"", cluster.session(15))

    assert commands(scan_of(set_up)) == ["lockdoctor show /l/jobs/0 --kind lock"]


def test_counts_after_a_gap_in_the_watch_are_lower_bounds():
    activity = QueueActivity(watched_s=9.0, releases=3, gave_up=3, has_gap=True)
    (lock,) = suspect(GaveUp(3, 9.0)).lock_groups
    stuck = replace(lock, activity=replace(activity, releases=0))

    assert "at least 3 waiters gave up" in next(report_messages(a_report(stuck))).text
    assert "at least 3 times" in render(a_report(replace(a_healthy_lock(), activity=activity)))[1]


@pytest.mark.parametrize("names", [(b"/l/a", b"/l/b"), (b"/l/revoke-cert-1", b"/l/revoke-cert-2")])
def test_steps_do_not_depend_on_the_lock_name(names):
    report = a_deadlock(*names)

    for step in next_steps(report):
        assert step.is_revoke == step.command.startswith("lockdoctor revoke ")
    assert sum(step.is_revoke for step in next_steps(report)) == 1


def test_find_the_holder_is_omitted_when_the_holder_is_known():
    address = KeptAliveFrom("10.0.0.7:41234", 2, 20.0, 1, 1)

    assert "Find the holder" in [step.label for step in next_steps(suspect())]
    assert "Find the holder" not in [step.label for step in next_steps(suspect(address))]


def test_long_blocked_queue_ends_with_init_for_the_active_config_file():
    (lock,) = suspect().lock_groups
    blocked = a_verdict(VerdictKind.BLOCKED_QUEUE, lock=lock.lock, evidence=(KeptOut(900),))
    lock = replace(lock, verdicts=(blocked, replace(lock.verdict, severity=Severity.OK)))
    user_flags = UserFlags(config="/etc/ld.toml")
    *_, release, here = next_steps(a_report(lock, user_flags=user_flags))
    *_, elsewhere = next_steps(a_report(lock, user_flags=user_flags.for_other_machine()))

    assert release.is_revoke
    assert here.command == "lockdoctor init /my-lock/"
    assert elsewhere.command == "lockdoctor init /my-lock/ --config /etc/ld.toml"


def test_suggested_scan_repeats_the_users_flags():
    assert commands(a_report(an_undetermined_lock(), user_flags=USER_FLAGS)) == [
        "lockdoctor scan /my-lock/ --max-hold 2m --window 602s --endpoints a:1"
    ]


def test_a_mistyped_prefix_is_corrected():
    note = SimilarPrefix(prefix=b"my-lock", similar=b"/my-lock/", keys=2)

    assert commands(a_report(notes=(note,))) == ["lockdoctor scan /my-lock/"]


@pytest.mark.parametrize("past_runs", [None, 3])
def test_hours_long_window_is_suggested_only_without_history(past_runs):
    (command,) = commands(a_report(an_undetermined_lock(1, needed_s=28803), past_runs=past_runs))

    assert ("--window" in command) is (past_runs is None)


def test_one_long_ttl_among_healthy_locks_suggests_no_longer_window():
    assert not commands(a_report(a_healthy_lock(), an_undetermined_lock(needed_s=28803)))


def test_a_session_leak_does_not_hide_that_a_prefix_is_empty():
    report = a_report(session_verdicts=(leaked_sessions(),), notes=(EmptyPrefix(b"/my-lokc/"),))

    assert "No key starts with '/my-lokc/'" in " ".join(render(report))


def test_many_findings_fit_the_screen_unless_all_is_set():
    report = a_report(*(a_hold(str(number), waiters=4) for number in range(60)))

    assert len(render(report)) < 24
    assert sum(line.startswith("/l/") for line in render(report, shows_all=True)) == 60


def test_a_second_finding_on_a_lock_is_not_hidden_by_the_first():
    kinds = (VerdictKind.LEAKED_LOCK, VerdictKind.LONG_TTL)

    (message,) = report_messages(a_report(a_lock_report(None, *map(a_verdict, kinds))))

    assert ["has a long TTL" in line.text for line in message.lines] == [True]


def test_locks_are_counted_without_comparing_them(monkeypatch):
    """Pairwise comparison would be far too slow for 100,000 locks."""
    report = a_report(an_undetermined_lock(), an_undetermined_lock())
    monkeypatch.setattr(LockReport, "__eq__", lambda *_: pytest.fail("two locks were compared"))

    assert labels(report) == ["UNKNOWN"]


def test_the_lease_table_has_holders_waiters_and_keyless_leases():
    report = a_report(a_leak(waiters=1), sessions=(a_session(),))
    _, *rows = page(list_parts(report, View(leases=True))).split("\n\n")[0].splitlines()

    assert [row.split()[:2] for row in rows] == [
        ["32698f1c0a1b2c3d", "holder"],
        ["a1", "waiter"],
        ["51", "keyless"],
    ]
