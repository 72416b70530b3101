"""Which process the Holder, Code and Fix lines name."""

import shlex

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodeDoubt, CodeUndecided, CreatorState, StillRunning
from lockdoctor.core.evidence.coverage import CoverageGap, Part, ProcessPart
from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import Frame, LocalProcess, SeenReplies, SessionState
from lockdoctor.core.evidence.processes import (
    KeptAliveBy,
    KeptAliveFrom,
    OpenerParked,
    WrittenFrom,
)
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.code_list import ListedPlace
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.holder import (
    count_waiters_in_holder_process,
    is_holder_known,
    list_lease_holders,
)
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.processes.awaited_replies import find_awaited_replies
from lockdoctor.processes.correlate import add_local_evidence, find_live_leases
from lockdoctor.processes.source_types import ProcessData
from tests.support.factories.processes import (
    a_process,
    goroutine_counts,
    leaking_code,
    with_code_lists,
)
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import (
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
)
from tests.support.output.screen import holder_lines

LOCK = a_leak()
HELD = LOCK.lock.holder.lease_id
KEYLESS = [(7 << 56) + number for number in range(5)]
REPORT = a_report(LOCK, sessions=tuple(map(a_session, KEYLESS)))


def process(pid, *leases, program="orders", **fields):
    return LocalProcess(pid=pid, program=program, user="app", leases=frozenset(leases), **fields)


def with_local(*processes, report=REPORT):
    return add_local_evidence(report, ProcessData(local=processes))


def with_evidence(*evidence, report=REPORT):
    lock = replace(LOCK, verdicts=(LOCK.verdict.with_evidence(*evidence),))
    return replace(report, lock_groups=(lock,))


def dropping(*leases):
    """Return a process that has dropped the sessions of these leases."""
    return process(3, *leases, sessions=frozendict.fromkeys(leases, SessionState.DROPPED))


def is_known(report):
    return is_holder_known(report.located_findings[0], report)


def lines(report):
    return [(line.label, line.text) for line in holder_lines(report)]


def test_no_lines_without_a_process_source():
    assert (lines(REPORT), is_known(REPORT)) == ([], False)


def test_names_the_holder_but_not_a_waiter_or_a_process_with_an_idle_session():
    waiting = LOCK.lock.waiters[0].lease_id
    holder = process(3, HELD, *KEYLESS[1:], container="3f9ba2af2190")
    report = with_local(process(1, waiting), process(2, KEYLESS[0]), holder)

    name = "orders (pid 3, user app, container 3f9ba2af2190)"
    assert lines(report) == [("Holder", name), ("Leases", f"{name} keeps 4 keyless leases alive.")]
    assert [client.name for client in list_lease_holders(report, waiting)] == ["orders (pid 1)"]
    assert {HELD, waiting, *KEYLESS} <= find_live_leases(report)
    assert [fact.pid for fact in report.findings[0].evidence if isinstance(fact, KeptAliveBy)] == [
        3
    ]


def test_names_the_holder_of_locks_that_are_a_finding_only_as_a_group():
    lock = replace(LOCK, verdicts=(replace(LOCK.verdict, severity=Severity.OK),))
    group = replace(LOCK.verdict, kind=VerdictKind.LOCK_PILE_UP, lock=None)

    report = with_local(process(3, HELD), report=a_report(lock, group_verdicts=(group,)))

    assert lines(report)[0] == ("Holder", "orders (pid 3, user app) keeps 1 lease alive.")
    assert report.group_verdicts[0].evidence[-1].pid == 3


def test_a_dump_and_a_process_that_share_a_lease_are_one_line():
    counts = goroutine_counts(goroutines=294, argument_values=frozenset({HELD}))
    dump = a_process(counts=counts, goroutines_before=218, watched_s=38.0)

    _, (_, text) = lines(
        with_local(process(4711, HELD, *KEYLESS), report=replace(REPORT, processes=(dump,)))
    )

    assert text.startswith("orders-7f (pid 4711")
    assert text.endswith("Goroutines: 218 -> 294 in 38s.")


def test_a_count_from_a_dump_is_a_lower_bound_and_one_from_memory_is_not():
    assert "at least 1 of these 30" in KeptAliveBy("app", 1, 30, saved=False).sentence()
    assert "cannot be canceled" in KeptAliveBy("app", 1, 30, saved=False).sentence()
    assert "at least" not in KeptAliveBy("app", 30, 30, saved=False).sentence()
    assert "at least" not in KeptAliveBy("app", 1, 30, saved=False, pid=7).sentence()


def with_replies(pid, new=(), unproven=(), **fields):
    replies = SeenReplies(new=frozenset(new), unproven=frozenset(unproven))
    return process(pid, replies=replies, **{"program": "java", **fields})


def test_replies_name_the_holder_but_change_no_verdict():
    report = with_local(with_replies(1, [HELD, *KEYLESS[1:]]), with_replies(2, unproven=[HELD]))

    assert [text for _, text in lines(report)] == [
        "java (pid 1, user app), which receives its keepalive replies",
        "java (pid 1, user app) receives the keepalive replies of at least 4 keyless leases.",
    ]
    assert report.findings == REPORT.findings


def test_after_a_keepalive_only_a_process_with_an_old_reply_is_a_candidate():
    waiter = with_replies(1)

    ((_, elsewhere),) = lines(with_local(waiter))
    report = with_local(waiter, with_replies(2, unproven=[HELD]))

    assert "another host" in elsewhere
    assert lines(report) == [
        (
            "Candidates",
            "java (pid 2, user app): has had a keepalive reply, but no new one was seen.",
        )
    ]
    assert not is_known(report)


def test_process_that_could_not_be_watched_is_not_called_searched():
    gap = CoverageGap(what=ProcessPart("java (pid 2)"), count=None, why="ran out of time")
    report = replace(with_local(process(2, program="java")), coverage_gaps=(gap,))

    assert lines(report) == [("Not read", "java (pid 2): ran out of time.")]


def test_known_proxy_that_receives_the_replies_is_not_the_holder():
    report = with_local(with_replies(1, [HELD], program="haproxy", is_proxy=True))

    assert lines(report)[0][1].startswith("a client of haproxy (pid 1)")
    assert not is_known(report)


def test_replies_are_awaited_only_for_a_holder_that_go_does_not_explain():
    def find(*processes):
        return find_awaited_replies(REPORT, ProcessData(local=processes))

    assert find(process(1)).holders == {HELD}
    assert find(process(1, HELD, is_proxy=True)).holders == {HELD}
    assert find(process(1, HELD)) is None


def test_waiters_of_an_unknown_holder_are_awaited_within_its_period():
    go_waiter, *others = (key.lease_id for key in LOCK.lock.waiters)
    unqueued = a_report(replace(LOCK, lock=replace(LOCK.lock, waiters=())))
    found = ProcessData(local=(process(1, go_waiter),))

    awaited = find_awaited_replies(REPORT, found)

    assert awaited.waiters == set(others)
    assert awaited.ttls == dict.fromkeys([HELD, *others], LOCK.holder_trace.granted_ttl_s)
    assert awaited.period_s == find_awaited_replies(unqueued, found).period_s


@pytest.mark.parametrize(("name", "is_awaited"), [(b"rx/manifest", True), (b"/services/a", False)])
def test_reply_is_awaited_for_a_key_of_unknown_kind_unless_it_is_a_registration(name, is_awaited):
    key = a_key(key=name, lease_id=0x77)
    lock = a_lock(
        name, holder=key, recipe=Recipe.SINGLE_KEY, kind=Kind.UNKNOWN, layout="single-key-empty"
    )
    report = a_report(LOCK, a_lock_report(lock, a_verdict(VerdictKind.UNDETERMINED, lock=lock)))

    awaited = find_awaited_replies(report, ProcessData(local=(process(1),)))

    assert awaited.holders - {HELD} == ({key.lease_id} if is_awaited else set())


@pytest.mark.parametrize(("positions", "expected"), [((0, 1, 2), 3), ((0, 2), 1), ((1, 2, 3), 0)])
def test_holder_line_counts_the_next_waiters_that_are_in_its_process(positions, expected):
    waiting = (LOCK.lock.waiters[position].lease_id for position in positions)
    report = with_local(process(1, HELD, *waiting))

    assert count_waiters_in_holder_process(LOCK, report) == expected
    assert ("the next" in lines(report)[0][1]) is (expected > 0)


def test_no_connection_is_claimed_only_if_every_process_was_visible():
    gap = CoverageGap(what=ProcessPart("pid 7"), count=None, why="permission denied. Run as root")
    other = CoverageGap(what=Part.HISTORY, count=None, why="locked")

    assert "no process on this host" in lines(with_local())[0][1]
    assert lines(replace(with_local(), coverage_gaps=(gap, other))) == [
        ("Not read", "pid 7: permission denied. Run as root.")
    ]


def test_code_and_fix_follow_the_holder_with_a_path_from_here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    parked = OpenerParked("orders", "select {}", "main.main", "main.go:128")
    code = leaking_code(file=str(tmp_path / "a" / "orders.go"))

    _, line, fix = lines(
        with_local(process(1, HELD), report=with_code_lists(with_evidence(parked, code)))
    )

    assert line == ("Code", "a/orders.go:31 request has returned without closing its session")
    assert fix[1].startswith("add `defer s.Close()` after line 34. `revoke` frees the lock")
    assert "Or restart orders, which" in fix[1]


@pytest.mark.parametrize(
    "answer", [StillRunning("a.go", 71, "withLock"), CodeUndecided(CodeDoubt.OTHER_SOURCE)]
)
def test_no_fix_and_no_request_for_source_once_the_source_has_answered(answer):
    report = with_local(process(1, HELD), report=with_code_lists(with_evidence(answer)))

    assert [label for label, _ in lines(report)] == ["Holder", "Code"]
    assert not any("--source" in step.command for step in next_steps(report))


@pytest.mark.parametrize(
    ("creator", "start"),
    [
        (CreatorState.RETURNED, "in request, add `defer"),
        (CreatorState.UNKNOWN, "if it leaked in request, add"),
    ],
)
def test_fix_beside_other_places_is_a_condition_unless_a_stack_confirms_it(creator, start):
    report = with_code_lists(with_evidence(leaking_code(creator=creator)))
    ((lock_id, listed),) = report.lock_code.items()
    listed = listed.with_places([*listed.places, ListedPlace("b.go", 7, "other")])
    report = replace(report, lock_code={lock_id: listed})

    *_, fix = Block(report.located_findings[0], report).code

    assert fix.text.startswith(start)


@pytest.mark.parametrize(("kept", "needs_restart"), [(2, True), (3, False)])
def test_fix_for_a_session_leak_asks_for_a_restart_only_if_no_step_ends_it(kept, needs_restart):
    leak = replace(LOCK.verdict, kind=VerdictKind.LEAKED_SESSION, lock=None, leases=(*KEYLESS[:2],))
    (code,) = with_code_lists(with_evidence(leaking_code())).lock_code.values()
    report = a_report(sessions=REPORT.sessions, session_verdicts=(leak,))
    report = replace(with_local(dropping(*KEYLESS[:kept]), report=report), session_code=code)

    assert ("restart" in dict(lines(report))["Fix"]) is needs_restart
    assert any("--sessions" in step.command for step in next_steps(report)) is not needs_restart


@pytest.mark.parametrize("has_stack", [True, False])
def test_hold_that_a_goroutine_still_has_gets_no_fix_for_a_leak(has_stack):
    report = with_local(process(1, HELD), report=with_code_lists(with_evidence(leaking_code())))
    state = HolderState(fact=HolderFact.RAN, stack=(Frame("main.merge", "orders.go:81"),))
    lock = replace(report.lock_groups[0], holder_state=state if has_stack else None)

    assert ("Fix" in dict(lines(replace(report, lock_groups=(lock,))))) is not has_stack


def test_an_address_is_never_the_program_to_restart():
    dump = a_process(name="127.0.0.1:6060", counts=goroutine_counts(argument_values={HELD}))

    fix = lines(replace(with_code_lists(with_evidence(leaking_code())), processes=(dump,)))[-1]

    assert "Or restart the process," in fix[1]


def test_grpc_proxy_is_never_the_holder():
    proxy = process(2, HELD, program="etcd", is_proxy=True)
    alone, with_client = with_local(proxy), with_local(process(1, HELD), proxy)

    assert (list_lease_holders(alone, HELD), is_known(alone)) == ([], False)
    assert "gRPC proxy (pid 2), or the proxy itself" in lines(alone)[0][1]
    assert [client.name for client in list_lease_holders(with_client, HELD)] == ["orders (pid 1)"]
    assert "proxy" not in str(lines(with_client))


@pytest.mark.parametrize("address", ["10.0.3.7:46730", "[fd00::7]:46730"])
def test_an_address_comes_with_its_ss_command(address):
    report = with_evidence(KeptAliveFrom(address, times=3, every_s=20.0, kept=1, of=1))

    command = holder_lines(report)[1]

    assert command.is_command
    assert shlex.split(command.text) == ["sudo", "ss", "-tnp", "src", address]


def test_hostile_names_are_escaped_and_never_become_a_command():
    report = with_evidence(WrittenFrom("$(reboot)\x1b:1", kept=1, of=1))
    named = with_local(process(1, HELD, program="a\x1b[2J\n", unit="b\u202e"))

    assert not any(line.is_command for line in holder_lines(report))
    assert all(text.isprintable() for _, text in lines(report) + lines(named))


@pytest.mark.parametrize(("dropped_count", "label"), [(2, "Candidates"), (3, "Holder")])
def test_only_a_process_that_dropped_three_is_the_holder_of_a_session_leak(dropped_count, label):
    leak = replace(
        LOCK.verdict, kind=VerdictKind.LEAKED_SESSION, lock=None, leases=tuple(KEYLESS[:2])
    )
    report = a_report(sessions=REPORT.sessions, session_verdicts=(leak,))

    searched = with_local(dropping(*KEYLESS[:dropped_count]), report=report)

    assert (lines(searched)[0][0], is_known(searched)) == (label, label == "Holder")
    assert not is_known(with_local(process(3, *KEYLESS[2:4]), report=report))
