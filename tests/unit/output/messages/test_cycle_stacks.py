"""For a lock in a cycle, --pprof shows where its holder's process waits in Lock."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.report.code_list import CodeList, ListedPlace
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.cycle_stacks import HOW_TO_READ, MAX_WAITING_STACKS
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.support.factories.offers import with_lock
from tests.support.factories.output import page
from tests.support.factories.report_examples import a_deadlock
from tests.support.processes.dumps import CLIENT, goroutine, session, with_dumps

IN_LOCK = "".join(
    f"{CLIENT}/concurrency.{call}()\n\t/m.go:1 +0x1\n" for call in ("waitDeletes", "(*Mutex).Lock")
)
A, B, C = (0x694D_0000_0000_0000 + number for number in (1, 2, 3))
LEASES = {b"/my-lock/a": A, b"/my-lock/b": B, b"/my-lock/c": C}
ONE_PROCESS = session(A, creator=100) + session(B, creator=200) + session(C, creator=300)


def scan(dump):
    """Return a report on a cycle of /my-lock/a and /my-lock/b, with /my-lock/c behind it."""
    report = a_deadlock()
    locks = (
        with_lock(it, holder=replace(it.lock.holder, lease_id=LEASES[it.lock.name]))
        for it in report.lock_groups
    )
    return with_dumps(replace(report, lock_groups=tuple(locks)), dump)


def waiter(number, *frames, minutes=0):
    state = f"select, {minutes} minutes" if minutes else "select"
    return goroutine(number, IN_LOCK, *frames, state=state)


def stacks(report, name):
    (lock,) = (lock for lock in report.all_locks if lock.lock.name == name)
    return [line.text for line in Block.of_lock(lock, report).code if line.label == "Stack"]


def test_each_deadlocked_job_of_one_process_is_shown_for_its_own_lock():
    crew = waiter(100, ("(*Planner).vessel", 20), ("planCrew", 41), minutes=12)
    vessel = waiter(200, ("crew", 30), ("planVessel", 61))

    report = scan(ONE_PROCESS + crew + vessel)

    (text,) = stacks(report, b"/my-lock/a")
    assert text.splitlines() == [
        "Lock < vessel (main.go:20) < planCrew (main.go:41)",
        f"1 goroutine waits in Lock there, for 10m+. {HOW_TO_READ}",
    ]
    assert stacks(report, b"/my-lock/b")[0].startswith("Lock < crew (main.go:30) < planVessel")
    assert "waits in Lock < crew (main.go:30) < planVessel" in page(scan_parts(report, View()))


@pytest.mark.parametrize(("held_lines", "shown"), [(range(40, 50), 1), (range(0), 2)])
def test_source_narrows_the_stacks_to_those_under_the_lock(held_lines, shown):
    dump = ONE_PROCESS + waiter(7, ("lock", 5), ("plan", 41)) + waiter(8, ("handle", 90))
    report = scan(dump)
    places = (ListedPlace("cmd/main.go", 39, "plan", held_lines=held_lines),)
    report = replace(report, lock_code={report.all_locks[0].lock.id: CodeList(places=places)})

    texts = stacks(report, b"/my-lock/a")

    assert (len(texts), "plan (main.go:41)" in texts[0]) == (shown, True)


def test_requests_of_a_shared_session_are_grouped_and_the_longest_waits_come_first():
    requests = [waiter(10 + n, (f"handle{n}", n + 1), minutes=10 * n) for n in range(5)]
    again = waiter(20, ("handle4", 5))

    texts = stacks(scan(ONE_PROCESS + "".join(requests) + again), b"/my-lock/a")

    assert [text.split()[2] for text in texts] == ["handle4", "handle3", "handle2"]
    assert "2 goroutines wait in Lock there, one for 38m+." in texts[0]
    assert f"{5 - MAX_WAITING_STACKS} more stacks." in texts[-1]


def test_no_stack_is_shown_outside_a_cycle_or_from_another_process():
    report = scan(session(A) + session(C, 5) + waiter(9, ("plan", 41)))

    assert [bool(stacks(report, name)) for name in LEASES] == [True, False, False]
