"""A process that only has a lease's ID is a candidate, and never the holder."""

import io

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import (
    MIN_KEYLESS_LEASES,
    LocalProcess,
    LogLocation,
    SeenReplies,
)
from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.leases_in_question import list_leases_in_question
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.json.report import write_document
from lockdoctor.output.messages.holder import is_holder_known
from lockdoctor.output.messages.holder_cells import list_holder_cells
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.source_types import ProcessData
from tests.support.factories.output import page
from tests.support.factories.report_examples import a_leak, leaked_sessions
from tests.support.factories.reports import NOON, a_lock_report, a_report, a_verdict
from tests.support.output.screen import holder_lines

LEASE = 7 << 56
LOCAL = UserFlags(has_local=True)
GO = LocalProcess(pid=1, program="orders", user="app", is_go=True)
JAVA = LocalProcess(pid=2, program="java", user="app")
ETCD = LocalProcess(pid=3, program="etcd", user="etcd", is_go=True, is_server=True)


def a_lock(lease=LEASE, *, has_queue=False):
    leak = a_leak(b"/pens/%d" % (lease - LEASE))
    holder = replace(leak.lock.holder, lease_id=lease)
    return replace(leak, lock=replace(leak.lock, holder=holder, has_queue=has_queue, waiters=()))


def python(pid, *leases):
    log = LogLocation((f"/var/log/{pid}.log",))
    return LocalProcess(
        pid=pid, program="python3", user="app", logs=(log,), int_leases=frozenset(leases)
    )


def report_with(*processes, locks=(), user_flags=LOCAL):
    report = a_report(*(locks or [a_lock()]), user_flags=user_flags)
    return add_local_evidence(report, ProcessData(local=processes))


def lines(report):
    return {line.label: line.text for line in holder_lines(report)}


def as_json(report):
    write_document(report, out := io.StringIO())
    return out.getvalue()


def commands(report):
    return {step.label: step.command for step in next_steps(report)}


def test_sole_candidate_gets_its_log_its_stack_and_the_step_for_its_code():
    report = report_with(python(8, LEASE), python(9), JAVA)

    assert list(lines(report)) == ["Candidates", "Log"]
    assert lines(report)["Candidates"].startswith("python3 (pid 8, user app): has this lease's ID")
    assert lines(report)["Log"] == "/var/log/8.log"
    for screen in (page(scan_parts(report), 200), page(show_parts(report, 200), 200)):
        assert "--source ." in screen
        assert "py-spy dump --nonblocking --pid 8" in screen


def test_several_candidates_get_no_log_and_no_stack_and_three_are_named():
    report = report_with(*(python(pid, LEASE) for pid in range(10, 15)))

    assert list(lines(report)) == ["Candidates"]
    assert "(pid 12, user app) and 2 more: each has" in lines(report)["Candidates"]
    assert not any("py-spy" in command for command in commands(report).values())


def test_process_with_an_old_reply_keeps_a_waiter_from_being_the_sole_candidate():
    former = replace(JAVA, replies=SeenReplies(unproven=frozenset({LEASE})))

    assert list(lines(report_with(python(8, LEASE), former))) == ["Candidates"]


def test_candidate_does_not_rule_out_a_worker_that_has_dropped_its_lock_object():
    tried, leaked = (replace(python(pid), script="vol.py") for pid in (8, 9))
    tried = replace(tried, int_leases=frozenset({LEASE}))

    text = lines(report_with(GO, JAVA, ETCD, python(7), tried, leaked))["Candidates"]

    assert text.endswith("or in python3 vol.py (pid 9), python3 (pid 7), java (pid 2) or 1 more.")


def test_candidate_is_not_named_again_as_another_possible_holder():
    text = lines(report_with(python(8, LEASE), ETCD))["Candidates"]

    assert text.endswith("or in another process.")


@pytest.mark.parametrize(("pid", "labels"), [(8, ["Holder", "Candidates", "Log"]), (9, ["Holder"])])
def test_holder_that_an_earlier_run_found_is_the_only_candidate(pid, labels):
    seen = SeenHolder(
        hold=a_lock().lock.holder.hold, process="python3 (pid 8)", host="", seen_at=NOON
    )
    report = replace(report_with(python(pid, LEASE)), seen_holders={LEASE: seen})

    assert list(lines(report)) == labels
    assert ("py-spy" in str(commands(report))) is (pid == 8)


@pytest.mark.parametrize("id_count", [1, MIN_KEYLESS_LEASES - 1, MIN_KEYLESS_LEASES])
def test_service_with_a_lease_or_two_of_its_own_is_no_candidate_for_a_session_leak(id_count):
    leases = tuple(range(LEASE, LEASE + 30))
    report = a_report(session_verdicts=(replace(leaked_sessions(), leases=leases),))

    found = lines(add_local_evidence(report, ProcessData(local=(python(8, *leases[:id_count]),))))

    assert ("Candidates" in found) is (id_count == MIN_KEYLESS_LEASES)
    assert "Candidates" not in found or "3 of these 30" in found["Candidates"]


def test_holder_replaces_the_candidates():
    holder = replace(JAVA, replies=SeenReplies(new=frozenset({LEASE})))
    report = report_with(python(8, LEASE), holder)

    assert list(lines(report)) == ["Holder"]
    assert "--pid 8" not in str(commands(report))


def test_candidate_is_marked_in_the_table_and_changes_no_verdict_or_json():
    report, without = report_with(python(8, LEASE)), report_with(python(8))

    assert report.lock_groups == without.lock_groups
    assert as_json(report) == as_json(without)
    (cell,) = list_holder_cells(report.flagged_locks, report)
    assert (cell.name, cell.pid) == ("python3 8?", "8?")
    assert not is_holder_known(report.located_findings[0], report)


def test_each_lock_names_its_candidate_and_the_caution_appears_once():
    leases = [LEASE, LEASE + 1, LEASE + 2]
    report = report_with(python(8, *leases), locks=list(map(a_lock, leases)))

    screen = page(scan_parts(report), 200)

    assert (screen.count("python3 8?"), screen.count("may only be waiting")) == (3, 1)


@pytest.mark.parametrize("process", [python(8, LEASE), replace(GO, leases=frozenset({LEASE}))])
def test_next_holder_of_a_lost_lock_gets_no_stack_step(process):
    lock = a_lock()
    lost = replace(lock, verdicts=(replace(lock.verdict, kind=VerdictKind.LOST_LOCK),))
    process = replace(process, program="python3")

    assert "py-spy" in str(commands(report_with(process, locks=[lock])))
    assert "py-spy" not in str(commands(report_with(process, locks=[lost])))


def test_undetermined_locks_are_searched_for_unless_there_is_a_finding():
    def an_undetermined(lease):
        lock = a_lock(lease).lock
        return a_lock_report(lock, a_verdict(VerdictKind.UNDETERMINED, lock=lock))

    def in_question(*locks):
        return set(list_leases_in_question(a_report(*locks), with_undetermined=True))

    undetermined = an_undetermined(LEASE + 1), an_undetermined(LEASE + 2)

    assert in_question(*undetermined) == {LEASE + 1, LEASE + 2}
    assert in_question(a_lock(), *undetermined) == {LEASE}


@pytest.mark.parametrize(
    ("has_queue", "processes", "ending"),
    [
        (
            True,
            [GO, ETCD],
            "not found in orders (pid 1). It may be on another host; see",
        ),
        (True, [GO, JAVA, ETCD], "on another host, or be java (pid 2)."),
        (False, [GO, JAVA, ETCD], "or be java (pid 2) or orders (pid 1)."),
        (True, [python(pid) for pid in range(5)], "(pid 1), python3 (pid 2) or 2 more."),
        (True, [ETCD], "no process on this host is connected to the cluster."),
    ],
)
def test_only_a_go_process_without_the_locks_session_is_ruled_out(has_queue, processes, ending):
    (text,) = lines(report_with(*processes, locks=[a_lock(has_queue=has_queue)])).values()

    assert ending in text
    assert "(pid 3)" not in text


@pytest.mark.parametrize(
    ("user_flags", "label"),
    [(LOCAL, "Search other hosts"), (UserFlags(pids=(2,)), "Find the holders")],
)
def test_step_is_for_the_other_hosts_once_this_one_has_no_more_to_show(user_flags, label):
    found = replace(GO, leases=frozenset({LEASE}))

    report = report_with(found, locks=[a_lock(), a_lock(LEASE + 1)], user_flags=user_flags)

    assert commands(replace(report, source_root="."))[label].endswith("--local")
