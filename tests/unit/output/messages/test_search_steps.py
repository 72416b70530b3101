"""The steps that show what a holder's process is doing."""

import asyncio

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import Listener, LocalProcess, SeenReplies
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.holder import describe_source_gaps
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.pprof.pprof_source import PprofProcesses, parse_target
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.runtime.clock import SystemClock
from tests.support.factories.output import page
from tests.support.factories.processes import a_process, goroutine_counts
from tests.support.factories.report_examples import a_leak, leaked_sessions
from tests.support.factories.reports import a_report
from tests.support.processes.http_server import serving_paths

LOCAL = UserFlags(has_local=True, is_in_project=True)
ONE_PORT = (Listener(6060, "127.0.0.1"),)
WHY_UNREAD = "it was built with Go 1.28, which is not tested"


def a_lock(lease):
    leak = a_leak(b"/shop/%d" % lease)
    return replace(leak, lock=replace(leak.lock, holder=replace(leak.lock.holder, lease_id=lease)))


def go(lease, listeners=ONE_PORT):
    leases = frozenset({lease})
    return LocalProcess(
        pid=lease,
        program="shop",
        user="u",
        leases=leases,
        pprof_listeners=listeners,
        why_unread=WHY_UNREAD,
    )


def other(lease, program):
    replies = SeenReplies(new=frozenset({lease}))
    return LocalProcess(pid=lease, program=program, user="u", replies=replies)


def report_with(*processes, user_flags=LOCAL, **fields):
    locks = (a_lock(process.pid) for process in processes)
    return a_report(*locks, local_processes=processes, user_flags=user_flags, **fields)


def stack_steps(report):
    return [step for step in next_steps(report) if step.label.endswith(" stacks")]


@pytest.mark.parametrize(
    ("process", "commands"),
    [
        (other(7, "python3.11"), ["py-spy dump --nonblocking --pid 7"]),
        (other(7, "java"), ["jcmd 7 Thread.print"]),
        (other(7, "node"), []),
        (other(7, "pypy3"), []),
        (replace(other(7, "python3"), is_proxy=True), []),
        (go(7, listeners=()), []),
        (replace(go(7), why_unread=""), []),
    ],
)
def test_step_depends_on_the_holders_language(process, commands):
    assert [step.command for step in stack_steps(report_with(process))] == commands


@pytest.mark.parametrize(
    ("listeners", "addresses", "note"),
    [
        (ONE_PORT, ["127.0.0.1:6060"], ""),
        ((*ONE_PORT, Listener(8080, "10.0.0.7")), ["127.0.0.1:6060", "10.0.0.7:8080"], ""),
        ((Listener(6060),), ["HOST:6060"], "replace HOST"),
        (
            tuple(Listener(port, "[::1]") for port in range(1, 15)),
            [f"'[::1]:{port}'" for port in range(1, 13)],
            "",
        ),
    ],
)
def test_step_tries_up_to_twelve_ports(listeners, addresses, note):
    (step,) = stack_steps(report_with(go(7, listeners)))

    assert (step.command.split(" --pprof ")[1:], step.note) == (addresses, note)


def test_holders_share_one_step_that_names_each_port_once():
    """Processes can listen on the same port, and --pprof refuses one name twice."""
    processes = (go(pid, (*ONE_PORT, Listener(pid, "127.0.0.1"))) for pid in (7, 8, 9))

    (step,) = stack_steps(report_with(*processes))

    assert step.command.split(" --pprof ")[1:] == [f"127.0.0.1:{port}" for port in (6060, 7, 8, 9)]


def test_processes_that_could_not_be_read_share_one_line_for_each_cause():
    swapped = replace(go(9), why_unread="some of its memory is swapped out")
    found = ProcessData(local=(go(7), go(8), swapped, replace(go(10), why_unread="")))
    report = add_local_evidence(report_with(), found)

    first, second = describe_source_gaps(report)

    assert ("(pid 7)" in first, "(pid 8)" in first, WHY_UNREAD in first) == (True, True, True)
    assert ("(pid 9)" in second, "swapped" in second) == (True, True)


def test_py_spy_step_says_what_it_omits():
    (step,) = stack_steps(report_with(other(7, "python3")))

    assert ("asyncio tasks" in step.note, "green threads" in step.note) == (True, True)


def test_ports_without_pprof_share_one_line():
    with serving_paths({}) as first, serving_paths({}) as second:
        ports = (f"127.0.0.1:{first.port}", f"127.0.0.1:{second.port}")
        source = PprofProcesses(list(map(parse_target, ports)), None, SystemClock())
        gaps = asyncio.run(source.poll(is_last=True)).coverage_gaps
    report = report_with(user_flags=replace(LOCAL, pprof=ports), coverage_gaps=gaps)

    (line,) = describe_source_gaps(report)

    assert line.startswith(f"{ports[0]}, {ports[1]}: no pprof endpoint")


def test_step_keeps_the_users_flags():
    flags = UserFlags(lockdoctor=("--endpoints", "e:1"), pids=(7, 8), source="my repo")
    report = report_with(go(7), user_flags=flags)
    ending = "--pid 7 --pid 8 --source 'my repo' --pprof 127.0.0.1:6060 --endpoints e:1"

    assert stack_steps(report)[0].command.endswith(ending)
    assert f"lockdoctor show /shop/7 {ending}" in page(show_parts(report, 200), 200)


@pytest.mark.parametrize(
    ("source", "counts", "has_step"),
    [
        ("dump.txt", {"argument_values": {7}}, False),
        ("http://127.0.0.1:6060", {"argument_values": set(), "named_keepalives": 0}, False),
        ("http://127.0.0.1:6061", {"argument_values": set(), "named_keepalives": 0}, True),
        ("http://other:6060", {"argument_values": {8}}, True),
    ],
)
def test_process_whose_dump_the_run_has_gets_no_step(source, counts, has_step):
    dump = a_process(source=source, counts=goroutine_counts(**counts))

    assert bool(stack_steps(report_with(go(7), processes=(dump,)))) is has_step


def test_step_keeps_the_other_endpoints_that_answered():
    flags = replace(LOCAL, pprof=("a:1", "wrong:2", "billing=b:3"))
    dumps = (a_process(name="a:1"), a_process(name="billing"))

    (step,) = stack_steps(report_with(go(7), user_flags=flags, processes=dumps))

    assert step.command.split(" --pprof ")[1:] == ["a:1", "billing=b:3", "127.0.0.1:6060"]


@pytest.mark.parametrize(("ports", "addresses"), [([1], []), ([1, 2], ["127.0.0.1:2"])])
def test_port_that_served_no_dump_is_not_suggested_again(ports, addresses):
    process = go(7, tuple(Listener(port, "127.0.0.1") for port in ports))

    steps = stack_steps(report_with(process, user_flags=replace(LOCAL, pprof=("127.0.0.1:1",))))

    assert [step.command.partition(" --pprof ")[2] for step in steps] == addresses


def test_step_that_adds_the_source_keeps_the_dumps():
    report = report_with(go(7), user_flags=replace(LOCAL, pprof=("127.0.0.1:6060",)))

    (step,) = (step for step in next_steps(report) if step.label == "Find the code")

    assert "--source . --pprof 127.0.0.1:6060" in step.command


def test_only_the_worst_findings_process_is_dumped_and_before_the_revoke():
    steps = next_steps(report_with(*(other(pid, "java") for pid in range(1, 6))))

    commands = [step.command for step in steps if "jcmd" in step.command or step.is_revoke]
    assert commands[0] == "jcmd 1 Thread.print"
    assert [command.split()[1] for command in commands[1:]] == ["revoke"]


def test_process_that_holds_no_reported_lock_gets_no_step():
    report = a_report(a_lock(7), local_processes=(other(8, "java"), go(9)), user_flags=LOCAL)

    assert stack_steps(report) == []


@pytest.mark.parametrize(("process", "count"), [(go(7), 1), (other(7, "java"), 0)])
def test_session_leak_gets_a_step_only_in_go(process, count):
    leak = replace(leaked_sessions(), leases=(7,))
    report = a_report(session_verdicts=(leak,), local_processes=(process,), user_flags=LOCAL)

    assert len(stack_steps(report)) == count
